//! Finds the agent that a call names, or that the router picks, and checks that it can take the call.

use super::reflexes::rule;
use crate::request_path::operation_facts::message_of;
use crate::request_path::{Callee, Exchange, Interaction, Refusal};
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Action, PolicyDecision, PolicyRequest, Resource, Route, RouteOverride, RouteRequest, Verdict,
    bug,
};
use kgents_types::audit::RoutingMethod;
use kgents_types::{Call, Failure, FailureKind, Message, Operation, Target};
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
        interaction: &mut Interaction,
        verdict: &Verdict,
    ) -> Result<Arc<Agent>, Refusal> {
        let exchange = self.exchange;
        let principal = self.principal;
        let call = verdict.changed.as_deref().unwrap_or(self.call);
        let canary = exchange.canary(interaction, principal, call, verdict)?;
        if canary.is_some() {
            interaction
                .context
                .routing
                .choose(RoutingMethod::Rule, 1.0, false);
        }
        let (agent, route) = match (self.twin.clone().or(canary), message_of(call), &call.target) {
            (Some(chosen), ..) => (chosen, None),
            (_, Some(message), _) => {
                let route_override = verdict.route_override.as_ref();
                let routing =
                    exchange.route_message(interaction, principal, call, message, route_override);
                routing.await?
            }
            (_, None, Target::Agent(name)) => (exchange.router.by_name(name)?.0, None),
            (_, None, Target::Mesh) => return Err(bug().into()),
        };
        self.changed = route.as_ref().and_then(|_| verdict.changed.clone());
        self.route = route;
        interaction.set_target(&agent.name);
        Ok(agent)
    }

    fn authorize(
        &self,
        interaction: &Interaction,
        agent: &mut Arc<Agent>,
    ) -> Result<PolicyDecision, Refusal> {
        (self.exchange)
            .check_agent_policy(interaction, self.principal, agent, Action::Invoke)
            .map_err(Refusal::not_forwarded)
    }

    async fn reserve(
        &self,
        interaction: &mut Interaction,
        agent: &Arc<Agent>,
    ) -> Result<(), Refusal> {
        let reserving = self.exchange.reserve(interaction, self.principal, agent);
        reserving.await.map_err(Refusal::not_forwarded)
    }
}

impl Exchange {
    /// Picks the target: the named agent, else the task's agent, else the router's choice, which
    /// comes with its route.
    async fn route_message(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        message: &Message,
        route_override: Option<&RouteOverride>,
    ) -> Result<(Arc<Agent>, Option<Route>), Failure> {
        if let Target::Agent(name) = &call.target {
            let (agent, method, confidence) = self.router.by_name(name)?;
            interaction
                .context
                .routing
                .choose(method.into(), confidence, false);
            return Ok((agent, None));
        }
        if let Some(task) = &message.task_id {
            let agent = self.owner_of(principal, task)?;
            interaction
                .context
                .routing
                .choose(RoutingMethod::Exact, 1.0, false);
            return Ok((agent, None));
        }
        self.authorize(
            interaction,
            principal,
            PolicyRequest::new(Action::Ask, Resource::Mesh),
            "the mesh",
        )?;
        let request = RouteRequest {
            text: &message.text,
            context: message.context_id.as_deref(),
            rule: route_override.map(rule),
            explain: false,
            event: &interaction.context.event,
            without: None,
        };
        let started = tokio::time::Instant::now();
        let mut route = Arc::clone(&self.router).route(principal, &request).await?;
        if let Some(agent) = route.agent.clone()
            && self.is_routed_to_hidden(principal, &agent, message)?
        {
            let request = RouteRequest {
                without: Some(&agent.name),
                ..request
            };
            route = Arc::clone(&self.router).route(principal, &request).await?;
        }
        interaction.end_routing(started);
        self.decided(interaction, principal, &message.text, &route);
        if let Some(routing) = interaction.context.routing.chosen.as_mut() {
            let rule = route_override.filter(|_| route.method == "rule");
            routing.rule = rule.map(|rule| rule.reflex.to_string());
        }
        interaction
            .context
            .routing
            .deprecated
            .clone_from(&route.instead_of);
        match route.agent.clone() {
            Some(agent) => Ok((agent, Some(route))),
            None => {
                self.check_denied_name(interaction, principal, &route)?;
                Err(no_route(&route))
            }
        }
    }

    /// Returns the policy denial if the text is exactly the name of an agent that the caller may
    /// not use.
    fn check_denied_name(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        route: &Route,
    ) -> Result<(), Failure> {
        let directory = self.catalog.directory();
        let denied = route.denied.as_deref();
        let Some(agent) = denied.and_then(|name| directory.agent(name)) else {
            return Ok(());
        };
        interaction.set_target(&agent.name);
        self.authorize_agent(interaction, principal, agent, Action::Invoke)?;
        self.authorize_agent(interaction, principal, agent, Action::Route)
    }

    /// Records a routing decision: in the metrics, for the audit event, and for later feedback.
    pub fn decided(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        text: &str,
        route: &Route,
    ) {
        self.metrics.count_decision(route.method);
        self.control
            .routed(&interaction.context.event, principal, text, route);
        interaction
            .context
            .routing
            .choose(route.method.into(), route.confidence, route.fallback);
        interaction
            .context
            .routing
            .encoder
            .clone_from(&route.encoder);
        interaction.context.routing.degraded = route.degraded;
    }
}

/// Fails for an MCP request to an agent that is not an MCP server.
pub(super) fn check_protocol(call: &Call, agent: Option<&Arc<Agent>>) -> Result<(), Failure> {
    match (&call.operation, &call.target) {
        (Operation::Mcp(_), Target::Agent(name))
            if !agent.is_some_and(|it| it.card.is_server()) =>
        {
            let message = format!("agent `{name}` is not an MCP server");
            Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its skills are available as tools at /mcp"))
        }
        _ => Ok(()),
    }
}

/// Refuses new work for a paused agent. Its tasks can be continued, and its tools listed.
pub(super) fn check_not_paused(call: &Call, agent: Option<&Arc<Agent>>) -> Result<(), Failure> {
    let is_new_work = || match &call.operation {
        Operation::Mcp(request) => matches!(
            &*request.method,
            "tools/call" | "prompts/get" | "resources/read"
        ),
        _ => message_of(call).is_some_and(|message| message.task_id.is_none()),
    };
    let Some(agent) = agent.filter(|agent| agent.is_paused() && is_new_work()) else {
        return Ok(());
    };
    let name = &agent.name;
    Err(
        Failure::new(FailureKind::Unavailable, format!("`{name}` is paused"))
            .hint(format!(
                "an operator can end the pause: kgents agents resume {name}"
            ))
            .caused_by(kgents_types::Cause::Paused)
            .undelivered(),
    )
}

/// Tells the sender of a message that its agent is deprecated.
pub(super) fn note_deprecation(
    interaction: &mut Interaction,
    call: &Call,
    agent: Option<&Arc<Agent>>,
) {
    if let Some(agent) =
        agent.filter(|it| message_of(call).is_some() && it.card.deprecated().is_some())
    {
        interaction.context.routing.deprecated = Some(agent.name.clone());
    }
}

/// Downgrades a routed streaming message to a unary one if the agent cannot stream, since the
/// mesh's own card promises streaming. A caller that names the agent gets an error instead.
/// Source: A2A 1.0.1 §3.3.4.
pub(super) fn without_stream(
    call: &Call,
    agent: Option<&Arc<Agent>>,
) -> Result<Option<Call>, Failure> {
    let (Operation::StreamMessage(message), Some(agent)) = (&call.operation, agent) else {
        return Ok(None);
    };
    if agent.card.streaming || agent.card.is_server() || agent.is_builtin() {
        return Ok(None);
    }
    if call.target != Target::Mesh {
        return Err(no_streams(agent).hint("send SendMessage"));
    }
    Ok(Some(Call {
        operation: Operation::SendMessage(message.clone()),
        ..call.clone()
    }))
}

/// The failure for a streaming call to an agent that does not support streaming.
pub(crate) fn no_streams(agent: &Agent) -> Failure {
    let message = format!(
        "`{}` does not support streaming, according to its card",
        agent.name
    );
    Failure::new(FailureKind::Unsupported, message)
}

fn no_route(route: &Route) -> Failure {
    let nearest: Vec<String> = route
        .alternatives
        .iter()
        .map(|(agent, confidence)| format!("{agent} {:.2}", hundredths(*confidence)))
        .collect();
    let mut failure = Failure::new(FailureKind::NobodyFound, route.reason.clone()).hint(
        "rephrase the request, name an agent, or set `fallback` to an agent that you may call",
    );
    if !nearest.is_empty() {
        failure = failure.fact("nearest", nearest.join(", "));
    }
    if !route.ambiguous.is_empty() {
        failure = failure.fact("ambiguous", route.ambiguous.join(", "));
    }
    failure
}

/// Rounds a confidence down to two digits, as the router's reasons do, so that it never appears
/// to reach a threshold that it is below.
fn hundredths(confidence: f32) -> f32 {
    // The small addend keeps 0.29 (stored as 0.28999999) from rounding down to 0.28.
    (confidence * 100.0 + 1e-3).floor() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confidences_are_rounded_down() {
        for (confidence, expected) in [(0.068, "0.06"), (0.29, "0.29"), (0.7999, "0.79")] {
            assert_eq!(format!("{:.2}", hundredths(confidence)), expected);
        }
    }
}
