//! A snapshot of the active pheromones of one type. It is taken once for all reflexes that
//! sense the type, and grouped once per grouping.

use super::rule::moment;
use kgents_engine::reflexes::{Cause, GroupBy, Pheromone, SENSED_MAX, Stimulus};
use kgents_pheromone_store::{ActivePheromone, Pheromones};
use kgents_ports::audience::Audience;
use kgents_ports::lineage::Lineage;
use kgents_types::Failure;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// Maximum number of pheromones in a snapshot, across all groups.
const GROUPED_MAX: u32 = 16_384;
/// Maximum bytes of types, sources and targets in one stimulus: a quarter of an instance's
/// memory, which leaves the rule room to work. A thousand pheromones with 63-byte names fit, but
/// emitters may use names of 2 KiB.
const NAMES_BYTES_MAX: usize = 256 * 1024;
/// Cycle detection ignores the lineage of older pheromones, since such a slow cycle is harmless.
const LINEAGE_AGE_MS_MAX: u64 = 10_000;

/// The active pheromones of one type.
pub(super) struct SignalSnapshot {
    kind: String,
    now_ms: u64,
    sensed: Vec<ActivePheromone>,
    all: OnceCell<Group>,
    by_target: OnceCell<Vec<Group>>,
    by_source: OnceCell<Vec<Group>>,
}

/// The pheromones that one run receives.
pub(super) struct Group {
    pub stimulus: Stimulus,
    /// The key of the group's memory. A target and a source with the same name have different keys.
    pub memory_key: String,
    /// The lineages of the group's recent pheromones.
    lineages: Vec<Lineage>,
    /// The callers that a reaction to these pheromones may steer.
    audience: Audience,
    pub seen: usize,
}

impl SignalSnapshot {
    /// Takes a snapshot of the pheromones of type `kind`.
    ///
    /// # Errors
    /// `Unavailable` when the decider fails.
    pub fn sense(pheromones: &Pheromones, kind: &str, now_ms: u64) -> Result<Self, Failure> {
        let sensed = pheromones.strongest_of_type(kind, GROUPED_MAX, now_ms)?;
        Ok(Self::of(kind, sensed, now_ms))
    }

    /// Builds a snapshot from `sensed`, which is sorted strongest first.
    pub fn of(kind: &str, mut sensed: Vec<ActivePheromone>, now_ms: u64) -> Self {
        sensed.truncate(GROUPED_MAX as usize);
        Self {
            kind: kind.to_owned(),
            now_ms,
            sensed,
            all: OnceCell::new(),
            by_target: OnceCell::new(),
            by_source: OnceCell::new(),
        }
    }

    /// Returns the groups for this grouping; a single group for `None`.
    pub fn groups(&self, by: Option<GroupBy>) -> &[Group] {
        match by {
            None => std::slice::from_ref(self.all.get_or_init(|| self.group(None, &self.sensed))),
            Some(GroupBy::Target) => self
                .by_target
                .get_or_init(|| self.grouped("", |active| active.target.as_deref())),
            Some(GroupBy::Source) => self
                .by_source
                .get_or_init(|| self.grouped("\0", |active| Some(&active.source))),
        }
    }

    /// Groups the pheromones by `key`. `prefix` is the prefix of the groups' memory keys.
    fn grouped(&self, prefix: &str, key: impl Fn(&ActivePheromone) -> Option<&str>) -> Vec<Group> {
        let mut groups: BTreeMap<&str, Vec<&ActivePheromone>> = BTreeMap::new();
        for active in &self.sensed {
            if let Some(name) = key(active) {
                groups.entry(name).or_default().push(active);
            }
        }
        let group = |(name, members): (&str, Vec<&ActivePheromone>)| Group {
            memory_key: [prefix, name].concat(),
            ..self.group(Some(name), members)
        };
        groups.into_iter().map(group).collect()
    }

    fn group<'a>(
        &self,
        name: Option<&str>,
        members: impl IntoIterator<Item = &'a ActivePheromone>,
    ) -> Group {
        let mut bytes = 0;
        let fits = |active: &&ActivePheromone| {
            let target = active.target.as_deref().unwrap_or_default();
            bytes += self.kind.len() + active.source.len() + target.len();
            bytes <= NAMES_BYTES_MAX
        };
        let strongest = members.into_iter().take(SENSED_MAX);
        let members: Vec<_> = strongest.take_while(fits).collect();
        let has_recent_lineage = |active: &&&ActivePheromone| {
            !active.reflexes.is_empty()
                && self.now_ms.saturating_sub(active.emitted_at_ms) < LINEAGE_AGE_MS_MAX
        };
        let lineages = members
            .iter()
            .filter(has_recent_lineage)
            .map(|active| active.reflexes.clone());
        let pheromone = |active: &&ActivePheromone| Pheromone {
            kind: self.kind.clone(),
            source: active.source.clone(),
            target: active.target.clone(),
            intensity: active.intensity,
            emitted_at: moment(active.emitted_at_ms),
        };
        Group {
            memory_key: String::new(),
            lineages: lineages.collect(),
            audience: members.iter().fold(Audience::Everyone, |all, one| {
                all.and(one.reflexes.audience())
            }),
            seen: members.len(),
            stimulus: Stimulus {
                now: moment(self.now_ms),
                group: name.map(str::to_owned),
                cause: Cause::Sense(members.iter().map(pheromone).collect()),
            },
        }
    }
}

impl Group {
    /// Returns the lineage that matters for the cycle check of `reflex`.
    pub fn lineage(&self, reflex: &str) -> Lineage {
        Lineage::longest_through(self.lineages.iter(), reflex).steering(self.audience.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strongest_pheromones_are_kept_up_to_the_name_limit() {
        for (name_bytes, shown) in [(63, SENSED_MAX), (2_048, 127)] {
            let active = |number: u32| ActivePheromone {
                source: "ada".into(),
                target: Some("x".repeat(name_bytes)),
                intensity: 1.0 / f64::from(number),
                emitted_at_ms: 0,
                reflexes: Lineage::default(),
            };
            let snapshot = SignalSnapshot::of("WARNING", (1..2_000).map(active).collect(), 0);
            let [group] = snapshot.groups(None) else {
                panic!("one group is expected")
            };
            assert_eq!(group.seen, shown, "{name_bytes} bytes");
            let Cause::Sense(sensed) = &group.stimulus.cause else {
                panic!("pheromones are expected")
            };
            assert_eq!(sensed.first().map(|active| active.intensity), Some(1.0));
        }
    }
}
