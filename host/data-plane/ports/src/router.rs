//! The port that picks the agent for a request.

use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_types::Failure;
use kgents_types::audit::RoutingMethod;
use std::sync::Arc;

/// The input of a routing decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteRequest<'a> {
    /// The text to route by.
    pub text: &'a str,
    /// The conversation that the text belongs to, if any.
    pub context: Option<&'a str>,
    /// A reflex's route override, if any.
    pub rule: Option<Rule<'a>>,
    /// Whether to report the result of every stage, not only of the one that decides.
    pub explain: bool,
    /// The audit event under which the routing history stores the decision; empty to skip that.
    pub event: &'a str,
    /// An agent to leave out. Such a decision is not cached.
    pub without: Option<&'a str>,
    /// The [media types](kgents_codecs::card::media_type::of_files) of the message's files. Only an agent
    /// that accepts them all is chosen.
    pub files: &'a [String],
}

/// A reflex's route override. Policy still decides whether the caller may use the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule<'a> {
    /// The rule's name.
    pub name: &'a str,
    /// The agent to route to.
    pub agent: &'a str,
}

/// The parts of a routing decision that the exchange uses.
#[derive(Clone, Debug)]
pub struct Route {
    /// The agent to call, if one was found.
    pub agent: Option<Arc<Agent>>,
    /// The routing stage that decided.
    pub method: RoutingMethod,
    /// The calibrated probability that the agent is right, 0 to 1.
    pub confidence: f32,
    /// Whether a name, rule or conversation chose the agent, so that no twin may replace it.
    pub is_pinned: bool,
    /// Whether no agent matched.
    pub fallback: bool,
    /// The router's explanation, in a sentence.
    pub reason: String,
    /// Other candidates with their probabilities, best first.
    pub alternatives: Vec<(String, f32)>,
    /// The deprecated agent whose successor was chosen.
    pub instead_of: Option<String>,
    /// Without an `agent`: one that the text names exactly, but that policy denies to the caller, or
    /// one that would be chosen if it were not paused or failing.
    pub denied: Option<String>,
    /// If no agent was accepted because several that do different things are close, those agents.
    pub ambiguous: Vec<String>,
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
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, RoutingMethod, f32), Failure>;

    /// Routes a request by its text, among the agents that `principal` may call.
    ///
    /// # Errors
    /// `ContentType` when the agent for the text does not accept a file, and no other one fits;
    /// `Unavailable` when a decider fails.
    fn route<'a>(
        self: Arc<Self>,
        principal: &'a Principal,
        request: &'a RouteRequest<'a>,
    ) -> BoxFuture<'a, Result<Route, Failure>>;
}

/// Rounds a confidence to four digits, so that widening to `f64` adds no spurious ones.
pub fn rounded(confidence: f32) -> f64 {
    (f64::from(confidence) * 10_000.0).round() / 10_000.0
}
