//! Request and response bodies. `{"stimulus": {"now": …, "cause": …}, "memory": […]}` gets
//! `{"ok": {"fired": true, "actions": […]}}`, or `{"err": …}` if the rule fails to evaluate.

use serde::Deserialize;

pub use crate::bindings::kgents::reflex::react::{
    Action, Cause, Entry, Fault, Moment, Pheromone, Reaction, Stimulus, Value,
};

/// What is asked of a reflex.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Ask {
    /// What happened.
    pub stimulus: Stimulus,
    /// What it remembers.
    pub memory: Vec<Entry>,
}
