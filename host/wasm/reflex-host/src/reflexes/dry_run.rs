//! Replays a rule against history. It runs and updates its memory as it would in the mesh, but
//! its actions are not executed.

use super::memory::Memory;
use super::rule::Rule;
use super::signal_snapshot::SignalSnapshot;
use kgents_engine::Pheromones as Decider;
use kgents_engine::deciders::pheromone::{Filter, Pheromone};
use kgents_engine::reflexes::{Error, Fault, GroupBy, Manifest, Reaction, Stimulus};
use kgents_exchange::lineage::Lineage;
use kgents_pheromone_store::ActivePheromone;
use std::collections::VecDeque;
use std::sync::Arc;

/// A rule with a memory of its own, which is empty at first.
pub struct DryRun {
    rule: Arc<dyn Rule>,
    memory: Memory,
}

impl DryRun {
    /// Begins.
    pub fn new(rule: Arc<dyn Rule>) -> Self {
        let memory = Memory::of(&rule.manifest().memory, std::iter::empty());
        Self { rule, memory }
    }

    /// What the rule says of itself.
    pub fn manifest(&self) -> &Manifest {
        self.rule.manifest()
    }

    /// What it would have done; it remembers what it wants to.
    ///
    /// # Errors
    /// As [`Rule::react`].
    pub fn react(&mut self, stimulus: &Stimulus) -> Result<Result<Reaction, Fault>, Error> {
        let group = stimulus.group.as_deref().unwrap_or_default();
        let mut reaction = match self.rule.react(stimulus, self.memory.recall(group))? {
            Ok(reaction) => reaction,
            fault => return Ok(fault),
        };
        if let Some(entries) = reaction.memory.take() {
            if let Err(invalid) = self.memory.check(&entries) {
                return Ok(Err(Fault {
                    place: "then".to_owned(),
                    reason: invalid.to_string(),
                }));
            }
            self.memory.remember(group, entries);
        }
        Ok(Ok(reaction))
    }
}

/// What was in the air of one type, from one moment to later ones.
pub struct PheromoneReplay {
    decider: Decider,
    kind: String,
    /// Not emitted yet; the first comes first.
    later: VecDeque<Pheromone>,
    there: Vec<Pheromone>,
}

impl PheromoneReplay {
    /// All pheromones of this type that matter, in any order.
    pub fn new(decider: Decider, kind: &str, mut signals: Vec<Pheromone>) -> Self {
        signals.sort_by_key(|signal| signal.emitted_at_ms);
        Self {
            decider,
            kind: kind.to_owned(),
            later: signals.into(),
            there: Vec::new(),
        }
    }

    /// When something is in the air again, if nothing is now.
    pub fn silent_until(&self) -> Option<u64> {
        let next = || self.later.front().map_or(u64::MAX, |one| one.emitted_at_ms);
        self.there.is_empty().then(next)
    }

    /// What a rule that groups so is woken with at this moment, which is none before the
    /// last one.
    ///
    /// # Errors
    /// When the decider fails.
    pub fn at(
        &mut self,
        now_ms: u64,
        by: Option<GroupBy>,
    ) -> Result<Vec<Stimulus>, kgents_engine::Error> {
        while let Some(next) = self.later.pop_front_if(|one| one.emitted_at_ms <= now_ms) {
            self.there.push(next);
        }
        let all = Filter {
            kind: None,
            target: None,
            min_intensity: 0.0,
            limit: 0,
        };
        let sensed = self.decider.sense(&self.there, &all, now_ms)?;
        let active = |(place, intensity): (u32, f64)| {
            let signal = self.there.get(place as usize)?;
            Some(ActivePheromone {
                source: signal.source.clone(),
                target: signal.target.clone(),
                intensity,
                emitted_at_ms: signal.emitted_at_ms,
                reflexes: Lineage::default(),
            })
        };
        let found = sensed.iter().map(|one| (one.index, one.intensity));
        let snapshot = SignalSnapshot::of(&self.kind, found.filter_map(active).collect(), now_ms);
        if sensed.len() < self.there.len() {
            let mut alive: Vec<u32> = sensed.iter().map(|one| one.index).collect();
            alive.sort_unstable();
            let mut place = 0..;
            self.there.retain(|_| {
                let place = place.next();
                place.is_some_and(|place: u32| alive.binary_search(&place).is_ok())
            });
        }
        let groups = snapshot.groups(by).iter();
        Ok(groups.map(|group| group.stimulus.clone()).collect())
    }
}
