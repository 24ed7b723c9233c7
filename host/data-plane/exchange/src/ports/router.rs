//! The port that picks the agent for a request.

use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_types::Failure;
use std::sync::Arc;

/// What somebody wants to know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteRequest<'a> {
    /// Their words.
    pub text: &'a str,
    /// The conversation that the words belong to, if any.
    pub context: Option<&'a str>,
    /// Where a rule leads the request, if one does.
    pub rule: Option<Rule<'a>>,
    /// Whether to tell what every rung says, and not the first that decides alone.
    pub explain: bool,
    /// Name of the audit event under which history keeps it; empty: it does not.
    pub event: &'a str,
    /// An agent to leave out. Such a decision is not cached.
    pub without: Option<&'a str>,
}

/// A rule that leads a request to an agent; whether the caller may go there is asked
/// like of any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule<'a> {
    /// The rule's name.
    pub name: &'a str,
    /// The agent's.
    pub agent: &'a str,
}

/// What the exchange needs of a routing decision.
#[derive(Clone, Debug)]
pub struct Route {
    /// The agent to call, if one was found.
    pub agent: Option<Arc<Agent>>,
    /// The routing stage that decided, as audit events and metrics name it.
    pub method: &'static str,
    /// The calibrated probability that the agent is right, 0 to 1.
    pub confidence: f32,
    /// Whether no agent matched.
    pub fallback: bool,
    /// The router's explanation, in a sentence.
    pub reason: String,
    /// Other candidates with their probabilities, best first.
    pub alternatives: Vec<(String, f32)>,
    /// The deprecated agent whose successor was chosen.
    pub instead_of: Option<String>,
    /// An agent that the text names exactly, but that policy denies to the caller.
    pub denied: Option<String>,
    /// Whether the request left its conversation.
    pub ends_conversation: bool,
    /// The encoder that the decision used.
    pub encoder: Option<Arc<str>>,
    /// Why the decision used less evidence than usual.
    pub degraded: Option<&'static str>,
}

/// Picks the agent for a request.
pub trait Router: Send + Sync {
    /// The agent called `name`, with the routing method and confidence to record.
    ///
    /// # Errors
    /// `UnknownAgent`; `Unavailable` when the decider fails.
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, &'static str, f32), Failure>;

    /// Routes a request by its text, among the agents that `who` may call.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    fn route<'a>(
        self: Arc<Self>,
        who: &'a Principal,
        asking: &'a RouteRequest<'a>,
    ) -> BoxFuture<'a, Result<Route, Failure>>;
}

/// A confidence to four digits: what is beyond means nothing, and a number of
/// 32 bits written with 64 shows digits that nobody computed.
pub fn rounded(confidence: f32) -> f64 {
    (f64::from(confidence) * 10_000.0).round() / 10_000.0
}
