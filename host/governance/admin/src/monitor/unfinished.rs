//! Tracks the calls that have an intent in the trail but no outcome, so that `why` finds a call that a
//! crash has cut off by its trace. Pure.

use std::collections::HashMap;

use kgents_audit::event::read_timestamp;
use kgents_audit::{Intent, Record};
use kgents_types::audit::ActionType;
use smol_str::SmolStr;

#[derive(Default)]
pub(crate) struct Unfinished {
    /// The intents with a trace, by their event's name.
    intents: HashMap<SmolStr, Intent>,
    /// When a nucleus last found calls without an outcome at its start.
    recovered_ms: Option<u64>,
}

impl Unfinished {
    /// Takes the next record of the trail.
    pub fn note(&mut self, record: &Record) {
        match record {
            Record::Intent(intent) if intent.trace_id.is_some() => {
                let intent = Intent {
                    carried: None,
                    ..intent.clone()
                };
                self.intents.insert(intent.event.clone(), intent);
            }
            Record::Outcome(outcome) if outcome.event.metadata.recorded_by.is_none() => {
                let event = &outcome.event;
                self.intents.remove(&event.metadata.name);
                if event.spec.action.kind == ActionType::Recover {
                    self.recovered_ms = read_timestamp(&event.spec.timestamp);
                }
            }
            Record::Intent(_) | Record::Outcome(_) => {}
        }
    }

    /// Whether a nucleus has found calls without an outcome since this time.
    pub fn has_recovered_since(&self, start_ms: u64) -> bool {
        self.recovered_ms.is_some_and(|at_ms| at_ms >= start_ms)
    }

    /// The event of the first call of this trace that was cut off, among those that `is_visible`.
    pub fn cut_off(&self, trace: &str, is_visible: impl Fn(&Intent) -> bool) -> Option<SmolStr> {
        self.intents
            .values()
            .filter(|intent| intent.trace_id.as_deref() == Some(trace))
            .filter(|intent| self.has_recovered_since(intent.timestamp_ms) && is_visible(intent))
            .min_by_key(|intent| intent.timestamp_ms)
            .map(|intent| intent.event.clone())
    }
}
