//! The report of a reflex replay.

use super::timeline::TriggerEvent;
use crate::replay::report::Open;
use kgents_audit::timestamp;
use kgents_engine::reflexes::{Action, Fault, to_wire_json};
use serde::{Serialize, Serializer};
use std::collections::HashMap;

/// Maximum number of distinct reactions in a report; a rule may react differently every time.
const CASES_MAX: usize = 1_000;

/// A rule's reaction to one event.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RuleOutcome {
    /// The rule's condition was false.
    Nothing,
    /// It fired with these actions.
    Did(#[serde(serialize_with = "serialize_actions")] Vec<Action>),
    /// An expression has no value, or the rule failed to run.
    Fault(Fault),
}

fn serialize_actions<S: Serializer>(
    actions: &Vec<Action>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    to_wire_json(actions).serialize(serializer)
}

/// An event on which the candidate and the deployed version react differently.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    /// The candidate's reaction.
    pub would: RuleOutcome,
    /// The deployed version's reaction.
    pub does: RuleOutcome,
}

/// A distinct outcome, with how often it occurred.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Case<T> {
    /// The outcome.
    pub came: T,
    /// How often.
    pub count: u64,
    /// The first time, RFC 3339.
    pub first: String,
    /// The last time.
    pub last: String,
    /// The audit event of the first occurrence, if a request triggered it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
}

/// The deployed version's results on the same events.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DeployedResults {
    /// Its version.
    pub version: String,
    /// How often it fires.
    pub fired: u64,
    /// Where it reacts differently; most frequent first, at most 1,000 distinct cases.
    pub differences: Vec<Case<Difference>>,
    /// The number of further differences.
    pub others: u64,
}

/// The result of replaying history through a rule.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ReflexReplay {
    /// Start of the period, RFC 3339.
    pub since: String,
    /// Time of the oldest history record; null if the history is empty.
    pub begins: Option<String>,
    /// How often the rule was triggered.
    pub woken: u64,
    /// How often it would have fired.
    pub fired: u64,
    /// How often it would have faulted.
    pub faults: u64,
    /// Its reactions; most frequent first, at most 1,000 distinct cases.
    pub cases: Vec<Case<RuleOutcome>>,
    /// The number of further reactions.
    pub others: u64,
    /// The deployed version; null if there is none, or it has another trigger.
    pub beside: Option<DeployedResults>,
    /// Requests whose outcome cannot be determined.
    pub untold: Vec<Open>,
    /// Records that the history dropped under load.
    pub left_out: u64,
    /// Lines of history that cannot be read.
    pub damaged: u64,
}

/// Counts outcomes by their JSON form.
pub(super) struct Cases<T> {
    distinct: HashMap<String, Case<T>>,
    /// Outcomes beyond the first [`CASES_MAX`] distinct ones.
    pub(super) others: u64,
}

impl<T> Default for Cases<T> {
    fn default() -> Self {
        Self {
            distinct: HashMap::new(),
            others: 0,
        }
    }
}

impl<T: Serialize> Cases<T> {
    pub(super) fn add(&mut self, came: T, woken: &TriggerEvent<'_>) {
        // Only a NaN can fail to serialize.
        let key = serde_json::to_string(&came).unwrap_or_default();
        let at = || timestamp(woken.at_ms);
        if let Some(case) = self.distinct.get_mut(&key) {
            case.count += 1;
            case.last = at();
        } else if self.distinct.len() < CASES_MAX {
            let case = Case {
                came,
                count: 1,
                first: at(),
                last: at(),
                event: woken.event.map(str::to_owned),
            };
            self.distinct.insert(key, case);
        } else {
            self.others += 1;
        }
    }

    /// Returns the cases, most frequent first, ties by first occurrence.
    pub(super) fn all(self) -> Vec<Case<T>> {
        let mut all: Vec<Case<T>> = self.distinct.into_values().collect();
        all.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.first.cmp(&b.first)));
        all
    }
}
