//! A snapshot of the active pheromones of one type. It is taken once for all reflexes that
//! sense the type, and grouped once per grouping.

use super::rule::moment;
use kgents_engine::reflexes::{Cause, GroupBy, Pheromone, SENSED_MAX, Stimulus};
use kgents_exchange::lineage::Lineage;
use kgents_pheromone_store::{ActivePheromone, Pheromones};
use kgents_types::Failure;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// Pheromones of one type that are sensed for all groups together.
const GROUPED_MAX: u32 = 16_384;
/// Bytes of types, sources and targets that a run gets: a quarter of what its instance may
/// hold, as the rule needs room for what it makes of them. A thousand pheromones fit whose
/// names are labels; anybody who emits may use names of 2 KiB.
const NAMES_BYTES_MAX: usize = 256 * 1024;
/// A reflex that acts so long after it was woken is in no circle that has to be cut:
/// what led to older pheromones does not count.
const YOUNG_MS: u64 = 10_000;

/// What is sensed of one type.
pub(super) struct SignalSnapshot {
    kind: String,
    now_ms: u64,
    sensed: Vec<ActivePheromone>,
    all: OnceCell<Group>,
    by_target: OnceCell<Vec<Group>>,
    by_source: OnceCell<Vec<Group>>,
}

/// What one run gets.
pub(super) struct Group {
    pub stimulus: Stimulus,
    /// Under what a reflex remembers it. A target and a source of one name are two.
    pub remembered: String,
    /// Which reflexes led to the pheromones in it.
    led_by: Vec<Lineage>,
    pub seen: usize,
}

impl SignalSnapshot {
    /// Senses.
    ///
    /// # Errors
    /// `Unavailable` when the decider fails.
    pub fn sense(pheromones: &Pheromones, kind: &str, now_ms: u64) -> Result<Self, Failure> {
        let sensed = pheromones.air(kind, GROUPED_MAX, now_ms)?;
        Ok(Self::of(kind, sensed, now_ms))
    }

    /// Of what was sensed of one type, strongest first.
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

    /// What a reflex that groups so is run with: once in all, or once for each group.
    pub fn groups(&self, by: Option<GroupBy>) -> &[Group] {
        match by {
            None => std::slice::from_ref(self.all.get_or_init(|| self.group(None, &self.sensed))),
            Some(GroupBy::Target) => self
                .by_target
                .get_or_init(|| self.grouped("", |one| one.target.as_deref())),
            Some(GroupBy::Source) => self
                .by_source
                .get_or_init(|| self.grouped("\0", |one| Some(&one.source))),
        }
    }

    /// One group for each key; `mark` tells what is remembered of them from what is of others.
    fn grouped(&self, mark: &str, key: impl Fn(&ActivePheromone) -> Option<&str>) -> Vec<Group> {
        let mut groups: BTreeMap<&str, Vec<&ActivePheromone>> = BTreeMap::new();
        for one in &self.sensed {
            if let Some(name) = key(one) {
                groups.entry(name).or_default().push(one);
            }
        }
        let group = |(name, these): (&str, Vec<&ActivePheromone>)| Group {
            remembered: [mark, name].concat(),
            ..self.group(Some(name), these)
        };
        groups.into_iter().map(group).collect()
    }

    fn group<'a>(
        &self,
        name: Option<&str>,
        these: impl IntoIterator<Item = &'a ActivePheromone>,
    ) -> Group {
        let mut bytes = 0;
        let fits = |one: &&ActivePheromone| {
            let target = one.target.as_deref().unwrap_or_default();
            bytes += self.kind.len() + one.source.len() + target.len();
            bytes <= NAMES_BYTES_MAX
        };
        let strongest = these.into_iter().take(SENSED_MAX);
        let these: Vec<_> = strongest.take_while(fits).collect();
        let is_young = |one: &&&ActivePheromone| {
            !one.reflexes.is_empty() && self.now_ms.saturating_sub(one.emitted_at_ms) < YOUNG_MS
        };
        let led_by = these
            .iter()
            .filter(is_young)
            .map(|one| one.reflexes.clone());
        let pheromone = |one: &&ActivePheromone| Pheromone {
            kind: self.kind.clone(),
            source: one.source.clone(),
            target: one.target.clone(),
            intensity: one.intensity,
            emitted_at: moment(one.emitted_at_ms),
        };
        Group {
            remembered: String::new(),
            led_by: led_by.collect(),
            seen: these.len(),
            stimulus: Stimulus {
                now: moment(self.now_ms),
                group: name.map(str::to_owned),
                cause: Cause::Sense(these.iter().map(pheromone).collect()),
            },
        }
    }
}

impl Group {
    /// The reflexes that led to it, as far as they matter to this one.
    pub fn lineage(&self, reflex: &str) -> Lineage {
        Lineage::telling(self.led_by.iter(), reflex)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strongest_are_shown_whose_names_a_reflex_has_room_for() {
        for (name_bytes, shown) in [(63, SENSED_MAX), (2_048, 127)] {
            let one = |number: u32| ActivePheromone {
                source: "ada".into(),
                target: Some("x".repeat(name_bytes)),
                intensity: 1.0 / f64::from(number),
                emitted_at_ms: 0,
                reflexes: Lineage::default(),
            };
            let air = SignalSnapshot::of("WARNING", (1..2_000).map(one).collect(), 0);
            let [group] = air.groups(None) else {
                panic!("one group is expected")
            };
            assert_eq!(group.seen, shown, "{name_bytes} bytes");
            let Cause::Sense(sensed) = &group.stimulus.cause else {
                panic!("pheromones are expected")
            };
            assert_eq!(sensed.first().map(|one| one.intensity), Some(1.0));
        }
    }
}
