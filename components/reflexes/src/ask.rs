//! Request and response bodies. `{"stimulus": {"now": …, "cause": …}, "memory": […]}` gets
//! `{"ok": {"fired": true, "actions": […]}}`, or `{"err": …}` if the rule fails to evaluate.
//! A reflex whose manifest has `calls` takes `call` in place of `stimulus`.

use serde::Deserialize;

pub use crate::bindings::kgents::call_reflex::inspect as call;
pub use crate::bindings::kgents::reflex::react::{
    Action, Cause, Entry, Fault, Moment, Pheromone, Reaction, Stimulus, Value, react,
};

/// The request body: the inputs of one reflex run.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Ask {
    /// The triggering event.
    pub stimulus: Stimulus,
    /// The reflex's memory from earlier runs.
    pub memory: Vec<Entry>,
}

/// The request body for a reflex whose manifest has `calls`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct AskAboutCall {
    /// The request or response.
    pub call: call::Call,
    /// The reflex's memory from earlier runs.
    pub memory: Vec<call::Entry>,
}
