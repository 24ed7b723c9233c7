//! The report of a reflex replay.

use super::timeline::Woken;
use crate::replay::report::Open;
use kgents_audit::timestamp;
use kgents_engine::reflexes::{Action, Fault, worded};
use serde::{Serialize, Serializer};
use std::collections::HashMap;

/// Different reactions that are told apart; a rule may say another thing each time.
const CASES_MAX: usize = 1_000;

/// What a rule makes of something that happens.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Came {
    /// Its condition does not hold.
    Nothing,
    /// It wants this done.
    Did(#[serde(serialize_with = "in_words")] Vec<Action>),
    /// An expression has no value, or the rule does not answer.
    Fault(Fault),
}

fn in_words<S: Serializer>(actions: &Vec<Action>, serializer: S) -> Result<S::Ok, S::Error> {
    worded(actions).serialize(serializer)
}

/// What a rule would have done, and what the one in force does.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Difference {
    /// The one that is tried.
    pub would: Came,
    /// The one in force.
    pub does: Came,
}

/// Something that came about once or more.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Case<T> {
    /// What.
    pub came: T,
    /// How often.
    pub count: u64,
    /// The first time, RFC 3339.
    pub first: String,
    /// The last time.
    pub last: String,
    /// The audit event of the first, where a request woke it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
}

/// The version in force, on the same.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Beside {
    /// Its version.
    pub version: String,
    /// How often it fires.
    pub fired: u64,
    /// Where it makes something else of it; most first, at most a thousand sorts.
    pub differences: Vec<Case<Difference>>,
    /// How often it differs in yet other ways.
    pub others: u64,
}

/// What a rule would have done.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ReflexReplay {
    /// From when on, RFC 3339.
    pub since: String,
    /// The oldest moment that history reaches back to; null: it is empty.
    pub begins: Option<String>,
    /// How often there was something to look at.
    pub woken: u64,
    /// How often it would have done something.
    pub fired: u64,
    /// How often it would have had no value.
    pub faults: u64,
    /// What it would have done; most first, at most a thousand sorts.
    pub cases: Vec<Case<Came>>,
    /// How often something came of it that is in none of these.
    pub others: u64,
    /// The version in force; null where there is none, or one that other things wake.
    pub beside: Option<Beside>,
    /// Requests of which nobody can tell.
    pub untold: Vec<Open>,
    /// Notes that were left out of history when too much happened at once.
    pub left_out: u64,
    /// Lines of history that cannot be read.
    pub damaged: u64,
}

/// Counts what came about, by what it was.
pub(super) struct Cases<T> {
    sorts: HashMap<String, Case<T>>,
    /// How often something came that found no room there.
    pub(super) others: u64,
}

impl<T> Default for Cases<T> {
    fn default() -> Self {
        Self {
            sorts: HashMap::new(),
            others: 0,
        }
    }
}

impl<T: Serialize> Cases<T> {
    pub(super) fn add(&mut self, came: T, woken: &Woken<'_>) {
        // Every case has a JSON form, but for numbers that are none.
        let key = serde_json::to_string(&came).unwrap_or_default();
        let at = || timestamp(woken.at_ms);
        if let Some(case) = self.sorts.get_mut(&key) {
            case.count += 1;
            case.last = at();
        } else if self.sorts.len() < CASES_MAX {
            let case = Case {
                came,
                count: 1,
                first: at(),
                last: at(),
                event: woken.event.map(str::to_owned),
            };
            self.sorts.insert(key, case);
        } else {
            self.others += 1;
        }
    }

    /// Most first, and of those that came as often the one that came first.
    pub(super) fn all(self) -> Vec<Case<T>> {
        let mut all: Vec<Case<T>> = self.sorts.into_values().collect();
        all.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| a.first.cmp(&b.first)));
        all
    }
}
