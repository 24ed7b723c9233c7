//! The port to status, compliance, policy tools and proposals.

use super::Admin;
use futures_util::future::BoxFuture;
use kgents_admin::governance::NameService;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_engine::deciders::agents::{Inquiry, Search};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_types::{AdminCall, Failure, FailureKind, Payload};
use std::sync::Arc;

/// Selects audit events.
pub struct EventQuery {
    /// Their target; any if `None`.
    pub target: Option<String>,
    /// Their outcome; any if `None`.
    pub outcome: Option<DecisionOutcome>,
    /// Their action types; any if empty.
    pub actions: Vec<String>,
    /// Their caller, tool and time.
    pub search: Search,
}

/// Authorizes and performs the operations of [`kgents_types::AdminOperation`].
pub trait Governance: Send + Sync {
    /// Performs an operation and returns its JSON response.
    fn perform<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        call: &'a AdminCall,
    ) -> BoxFuture<'a, Result<Payload, Failure>>;

    /// Sums up the recent calls of an agent, if it has had any.
    fn calls_of(&self, agent: &str) -> Option<kgents_status::AgentCalls>;

    /// Returns the service that ends the access of removed agents.
    fn names(&self) -> Arc<NameService>;

    /// Answers a question to n-gent or t-gent, as text and as data.
    fn answer<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        inquiry: Inquiry,
    ) -> BoxFuture<'a, Result<(String, serde_json::Value), Failure>>;

    /// Finds the latest events, oldest first, and tells whether they are all that match. Without
    /// `audit`, a caller gets only its own.
    fn recent_events<'a>(
        self: Arc<Self>,
        principal: &'a Principal,
        query: EventQuery,
    ) -> BoxFuture<'a, Result<(Vec<AgentAuditEvent>, bool), Failure>>;

    /// Returns the prefixes that the mesh's issuers put before their users' names.
    fn user_prefixes(&self) -> &[String];
}

impl Admin {
    pub(super) fn governance(&self) -> Result<Arc<dyn Governance>, Failure> {
        let missing = || Failure::new(FailureKind::Unavailable, "governance is not available");
        self.services
            .extensions
            .governance
            .clone()
            .ok_or_else(missing)
    }
}
