//! The admission steps that are particular to a call of an agent, over the exchange's ports.

use crate::request_path::admission::target::Found;
use crate::request_path::{AuditContext, Callee, Exchange, Refusal, Reserver};
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, Route, Verdict};
use kgents_types::Call;
use std::sync::Arc;

/// An attempt at an A2A message or an MCP request.
pub(crate) struct AgentCall<'a> {
    exchange: &'a Exchange,
    pub principal: &'a Principal,
    pub call: &'a Call,
    /// The agent that takes over from one that could not be reached.
    twin: Option<Arc<Agent>>,
    /// Set once the router has picked the agent. A failover needs it also after a refusal.
    pub route: Option<Route>,
    /// Set with `route`, if a request reflex changed the call.
    pub changed: Option<Box<Call>>,
}

impl<'a> AgentCall<'a> {
    pub const fn new(
        exchange: &'a Exchange,
        principal: &'a Principal,
        call: &'a Call,
        twin: Option<Arc<Agent>>,
    ) -> Self {
        Self {
            exchange,
            principal,
            call,
            twin,
            route: None,
            changed: None,
        }
    }
}

impl Callee for AgentCall<'_> {
    type Target = Arc<Agent>;
    type Reserved = ();

    fn is_failover(&self) -> bool {
        self.twin.is_some()
    }

    fn agent(target: &Arc<Agent>) -> Option<&Arc<Agent>> {
        Some(target)
    }

    async fn resolve(
        &mut self,
        context: &mut AuditContext,
        verdict: &Verdict,
    ) -> Result<Arc<Agent>, Refusal> {
        let call = verdict.changed.as_deref().unwrap_or(self.call);
        let targets = self.exchange.targets();
        let finding = targets.find(context, self.principal, call, verdict, self.twin.as_ref());
        let Found { agent, route } = finding.await.map_err(|failure| context.refusal(failure))?;
        self.changed = route.as_ref().and_then(|_| verdict.changed.clone());
        self.route = route;
        Ok(agent)
    }

    fn authorize(
        &self,
        context: &AuditContext,
        agent: &mut Arc<Agent>,
    ) -> Result<PolicyDecision, Refusal> {
        self.exchange
            .authorizer()
            .check_agent(context, self.principal, agent, Action::Invoke)
            .map_err(Refusal::not_forwarded)
    }

    async fn reserve(&self, mut reserver: Reserver<'_>, agent: &Arc<Agent>) -> Result<(), Refusal> {
        let budget = &*self.exchange.budget;
        let tokens_max = agent.claim_tokens_max(self.exchange.limits.claim_tokens_max);
        reserver
            .reserve_for_agent(budget, tokens_max, self.principal, agent)
            .await
            .map_err(Refusal::not_forwarded)
    }
}
