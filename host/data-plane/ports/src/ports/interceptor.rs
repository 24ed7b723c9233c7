//! The port through which request reflexes see, redirect, deny and rate-limit calls.

use crate::lineage::Lineage;
use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_types::Call;
use std::sync::Arc;
use std::time::Duration;

/// A request that reflexes may see.
pub struct InterceptedCall<'a> {
    /// The caller.
    pub who: &'a Principal,
    /// The decoded request.
    pub call: &'a Call,
    /// The reflexes that led to it.
    pub lineage: &'a Lineage,
    /// Name of its audit event.
    pub event: &'a str,
}

/// The combined result of the pre-route reflexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The first route override.
    pub route_override: Option<RouteOverride>,
    /// The denial, if a reflex refused the request.
    pub refused: Option<RuleDenial>,
}

/// A reflex's choice of agent for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteOverride {
    /// The reflex.
    pub reflex: Arc<str>,
    /// The agent.
    pub agent: String,
}

/// A reflex's denial of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleDenial {
    /// The reflex.
    pub reflex: Arc<str>,
    /// The message for the caller.
    pub reason: String,
}

/// A request exceeded a reflex's rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Throttled {
    /// The reflex whose limit it is.
    pub reflex: Arc<str>,
    /// How long to wait.
    pub wait: Duration,
}

/// Runs request rules.
pub trait Interceptor: Send + Sync {
    /// Runs the rules that see a request before it is routed.
    fn run_pre_route_rules(&self, call: &InterceptedCall<'_>) -> Verdict;

    /// Runs the post-route rules: those that guard `agent`, and those that need the skill.
    fn run_post_route_rules(
        &self,
        call: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Option<RuleDenial>;

    /// Whether a rule needs to know which skill of `agent` the request is for.
    fn needs_skill(&self, principal: &Principal, call: &Call, agent: &str) -> bool;

    /// Counts a request against the rate limits that rules have set.
    ///
    /// # Errors
    /// The rule whose limit is exceeded, and how long to wait.
    fn check_rate_limit(&self, agent: &str, caller: &Principal) -> Result<(), Throttled>;

    /// Requests more permits after a request was throttled, if permits are leased. Resolves to
    /// whether a retry may succeed.
    fn replenish(&self, _throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        None
    }
}
