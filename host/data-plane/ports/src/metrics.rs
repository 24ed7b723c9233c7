//! Metrics of the exchange. Labels come from closed sets.

use kgents_types::audit::RoutingMethod;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::exemplar::HistogramWithExemplars;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::exponential_buckets;
use prometheus_client::registry::Registry;

/// One interaction.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Interaction {
    /// The operation's name.
    pub method: &'static str,
    /// ALLOWED, DENIED or FAILED.
    pub outcome: &'static str,
}

/// One routing decision.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Decision {
    /// The routing stage that decided.
    pub method: &'static str,
}

/// One request that never became an interaction.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Refused {
    /// The failure's code.
    pub code: &'static str,
}

/// The mesh's metrics.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Interactions, each audited once.
    pub interactions: Family<Interaction, Counter>,
    /// From arrival to outcome.
    pub duration: HistogramWithExemplars<[(&'static str, String); 1]>,
    /// Routing decisions by stage.
    pub decisions: Family<Decision, Counter>,
    /// Requests that are not audited: undecodable ones, and unauthenticated ones above the rate.
    pub refused: Family<Refused, Counter>,
    /// Tokens that agents reported.
    pub tokens: Counter,
    /// Interactions in flight.
    pub active: Gauge,
    /// Registered agents, including the built-in ones.
    pub agents: Gauge,
}

impl Metrics {
    /// Creates the metrics and adds them to `registry`.
    pub fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            interactions: Family::default(),
            duration: HistogramWithExemplars::new(exponential_buckets(0.000_1, 2.5, 14)),
            decisions: Family::default(),
            refused: Family::default(),
            tokens: Counter::default(),
            active: Gauge::default(),
            agents: Gauge::default(),
        };
        let m = &metrics;
        registry.register(
            "kgents_interactions",
            "Requests recorded in the audit log, by operation (method) and outcome: ALLOWED, \
             DENIED or FAILED",
            m.interactions.clone(),
        );
        registry.register(
            "kgents_interaction_duration_seconds",
            "Time from a request's arrival until its outcome is recorded",
            m.duration.clone(),
        );
        registry.register(
            "kgents_routing_decisions",
            "Routing decisions by the stage that decided",
            m.decisions.clone(),
        );
        registry.register(
            "kgents_requests_refused",
            "Refused requests that get no audit event, by error code: malformed requests, and \
             unauthenticated requests above a rate limit",
            m.refused.clone(),
        );
        registry.register(
            "kgents_agent_tokens",
            "Token usage that agents reported",
            m.tokens.clone(),
        );
        registry.register(
            "kgents_interactions_active",
            "Requests in flight",
            m.active.clone(),
        );
        registry.register(
            "kgents_agents",
            "Registered agents, including the built-in ones",
            m.agents.clone(),
        );
        metrics
    }

    /// Counts a routing decision by the stage that made it.
    pub fn count_decision(&self, method: &RoutingMethod) {
        let method = method.label();
        self.decisions.get_or_create(&Decision { method }).inc();
    }

    /// Sets the number of registered agents.
    pub fn count_agents(&self, count: usize) {
        self.agents.set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}
