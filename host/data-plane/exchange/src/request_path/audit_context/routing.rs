//! How a request's agent was chosen.

use kgents_audit::Routing;
use kgents_types::audit::RoutingMethod;
use std::sync::Arc;

/// The facts about a request's routing.
#[derive(Default)]
pub struct RoutingFacts {
    /// The stage that chose the agent, and its confidence.
    pub(crate) chosen: Option<Routing>,
    /// The encoder that routing used.
    pub(crate) encoder: Option<Arc<str>>,
    /// Why routing used less evidence than usual.
    pub(crate) degraded: Option<&'static str>,
    /// The deprecated agent that the message was meant for.
    pub(crate) deprecated: Option<String>,
    /// The time that the router took, in microseconds.
    pub(crate) latency_us: Option<u64>,
}

impl RoutingFacts {
    /// Records how the target was chosen.
    pub(crate) fn choose(&mut self, method: RoutingMethod, confidence: f32, fallback: bool) {
        self.chosen = Some(Routing {
            method,
            confidence: kgents_ports::rounded(confidence),
            fallback,
            latency_us: self.latency_us,
            rule: None,
        });
    }
}
