//! Replays a rule against history. It runs and updates its memory as it would in the mesh, but
//! its actions are not executed.

use super::memory::Memory;
use super::rule::Rule;
use super::signal_snapshot::SignalSnapshot;
use kgents_engine::Pheromones as Decider;
use kgents_engine::deciders::pheromone::{Filter, Pheromone};
use kgents_engine::reflexes::{Error, Fault, GroupBy, Manifest, Reaction, Stimulus};
use kgents_pheromone_store::ActivePheromone;
use kgents_ports::lineage::Lineage;
use std::collections::VecDeque;
use std::sync::Arc;

/// A rule with a private memory.
pub struct DryRun {
    rule: Arc<dyn Rule>,
    memory: Memory,
}

impl DryRun {
    /// Starts a dry run with an empty memory.
    pub fn new(rule: Arc<dyn Rule>) -> Self {
        let memory = Memory::of(&rule.manifest().memory, std::iter::empty());
        Self { rule, memory }
    }

    /// Returns the rule's manifest.
    pub fn manifest(&self) -> &Manifest {
        self.rule.manifest()
    }

    /// Returns the reaction that the rule would have had, and updates its memory.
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

/// Replays the recorded pheromones of one type, moving forward in time.
pub struct PheromoneReplay {
    decider: Decider,
    kind: String,
    /// Pheromones not yet emitted, earliest first.
    pending: VecDeque<Pheromone>,
    emitted: Vec<Pheromone>,
}

impl PheromoneReplay {
    /// Starts a replay of `signals`, which have the type `kind` and may be in any order.
    pub fn new(decider: Decider, kind: &str, mut signals: Vec<Pheromone>) -> Self {
        signals.sort_by_key(|signal| signal.emitted_at_ms);
        Self {
            decider,
            kind: kind.to_owned(),
            pending: signals.into(),
            emitted: Vec::new(),
        }
    }

    /// Returns the time of the next emission, if no pheromone is active now.
    pub fn silent_until(&self) -> Option<u64> {
        let next = || {
            self.pending
                .front()
                .map_or(u64::MAX, |one| one.emitted_at_ms)
        };
        self.emitted.is_empty().then(next)
    }

    /// Returns the stimuli at `now_ms` for a rule with this grouping. `now_ms` must not decrease
    /// between calls.
    ///
    /// # Errors
    /// When the decider fails.
    pub fn at(
        &mut self,
        now_ms: u64,
        by: Option<GroupBy>,
    ) -> Result<Vec<Stimulus>, kgents_engine::Error> {
        while let Some(next) = self.pending.pop_front_if(|one| one.emitted_at_ms <= now_ms) {
            self.emitted.push(next);
        }
        let all = Filter {
            kind: None,
            target: None,
            min_intensity: 0.0,
            limit: 0,
        };
        let sensed = self.decider.sense(&self.emitted, &all, now_ms)?;
        let active = |(index, intensity): (u32, f64)| {
            let signal = self.emitted.get(index as usize)?;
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
        if sensed.len() < self.emitted.len() {
            let mut alive: Vec<u32> = sensed.iter().map(|one| one.index).collect();
            alive.sort_unstable();
            let mut index = 0..;
            self.emitted.retain(|_| {
                let index = index.next();
                index.is_some_and(|index: u32| alive.binary_search(&index).is_ok())
            });
        }
        let groups = snapshot.groups(by).iter();
        Ok(groups.map(|group| group.stimulus.clone()).collect())
    }
}
