//! Reflex metrics. Only a bounded number of reflex names become labels, because a mesh may have
//! 50,000 reflexes.

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::HashSet;
use std::sync::Arc;

/// Counters of reflexes that have a label of their own.
const NAMED_MAX: usize = 1_000;
/// What the others are counted as.
const OTHERS: &str = "(others)";

/// Something that a reflex counts.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct CounterLabels {
    /// The reflex.
    pub reflex: String,
    /// Its counter.
    pub name: String,
}

/// What woke reflexes.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct TriggerLabels {
    /// `sense`, `request`, `schedule` or `health`.
    pub trigger: &'static str,
}

/// What came of a reaction.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct OutcomeLabels {
    /// `done`, `fault`, `refused`, `stopped`, `failed` or `rolled-back`.
    pub outcome: &'static str,
}

/// The reflexes' metrics.
#[derive(Clone, Debug, Default)]
pub struct ReflexMetrics {
    counts: Family<CounterLabels, Counter>,
    named: Arc<Mutex<HashSet<CounterLabels>>>,
    runs: Family<TriggerLabels, Counter>,
    reactions: Family<OutcomeLabels, Counter>,
    forgotten: Counter,
    deployed: Gauge,
}

impl ReflexMetrics {
    /// Registers them.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "kgents_reflex_counts",
            "Counters defined by reflexes, by reflex and counter name",
            self.counts.clone(),
        );
        registry.register(
            "kgents_reflex_runs",
            "Reflex runs, by trigger",
            self.runs.clone(),
        );
        registry.register(
            "kgents_reflex_reactions",
            "Reflex runs that fired or failed, by outcome",
            self.reactions.clone(),
        );
        registry.register(
            "kgents_reflex_groups_forgotten",
            "Groups evicted from reflex memory because of the group limit",
            self.forgotten.clone(),
        );
        registry.register(
            "kgents_reflexes",
            "Deployed reflexes",
            self.deployed.clone(),
        );
    }

    /// A reflex counts.
    pub fn count(&self, reflex: &str, name: &str, by: u64) {
        let mut counted = CounterLabels {
            reflex: reflex.to_owned(),
            name: name.to_owned(),
        };
        let mut named = self.named.lock();
        if !named.contains(&counted) {
            if named.len() < NAMED_MAX {
                named.insert(counted.clone());
            } else {
                counted = CounterLabels {
                    reflex: OTHERS.to_owned(),
                    name: OTHERS.to_owned(),
                };
            }
        }
        // One at a time, as `named` is locked.
        let counter = self.counts.get_or_create(&counted);
        counter.inc_by(by.min(u64::MAX - counter.get()));
    }

    /// A reflex is gone, and its counters with it.
    pub fn forget(&self, reflex: &str) {
        self.named.lock().retain(|counted| {
            let stays = counted.reflex != reflex;
            if !stays {
                self.counts.remove(counted);
            }
            stays
        });
    }

    /// So many ran, woken by this.
    pub fn ran(&self, trigger: &'static str, count: usize) {
        let labels = TriggerLabels { trigger };
        self.runs.get_or_create(&labels).inc_by(count as u64);
    }

    /// Something came of a run.
    pub fn came(&self, outcome: &'static str) {
        self.reactions
            .get_or_create(&OutcomeLabels { outcome })
            .inc();
    }

    /// A reflex forgot a group for a new one.
    pub fn forgot(&self) {
        self.forgotten.inc();
    }

    /// Tells how many are deployed now.
    pub fn count_deployed(&self, count: usize) {
        self.deployed.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// What a reflex has counted under a name.
    pub fn counted(&self, reflex: &str, name: &str) -> u64 {
        let counted = CounterLabels {
            reflex: reflex.to_owned(),
            name: name.to_owned(),
        };
        self.counts.get_or_create(&counted).get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded_and_go_with_their_reflex() {
        let metrics = ReflexMetrics::default();
        for number in 0..NAMED_MAX + 5 {
            metrics.count(&format!("r{number}"), "seen", 2);
        }
        assert_eq!(metrics.counted("r0", "seen"), 2);
        assert_eq!(metrics.counted(OTHERS, OTHERS), 10);
        metrics.forget("r0");
        metrics.count("new", "seen", 1);
        assert_eq!(metrics.counted("new", "seen"), 1);
        assert_eq!(metrics.counted("r0", "seen"), 0);
        metrics.count("new", "seen", u64::MAX);
        assert_eq!(
            metrics.counted("new", "seen"),
            u64::MAX,
            "it does not go round"
        );
    }
}
