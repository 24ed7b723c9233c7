//! Finds the agent that a call names, or that the router picks.

use super::items::Items;
use super::reflexes::rule;
use super::{canary, owner};
use crate::request_path::operation_facts::message_of;
use crate::request_path::{AuditContext, ControlPlane};
use kgents_codecs::card::media_type;
use kgents_directory::Agent;
use kgents_ports::metrics::Metrics;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Action, PolicyRequest, Resource, Route, RouteOverride, RouteRequest, Router, Verdict, bug,
};
use kgents_types::audit::RoutingMethod;
use kgents_types::{Call, Failure, FailureKind, Message, Target};
use std::sync::Arc;
use tracing::debug;

/// The inputs of the target step.
pub(crate) struct Targets<'a> {
    pub router: &'a Arc<dyn Router>,
    /// Has the catalog and the policies, and knows which tools are hidden from a caller.
    pub items: Items<'a>,
    /// Remembers routing decisions for feedback.
    pub control: &'a dyn ControlPlane,
    pub metrics: &'a Metrics,
}

/// The target of a call.
pub(crate) struct Found {
    pub agent: Arc<Agent>,
    /// Set if the router has picked the agent.
    pub route: Option<Route>,
}

impl Targets<'_> {
    /// Picks the target, and names it in the audit event. That is `twin` in a failover, else a canary,
    /// else the named agent, else the task's agent, else the router's choice.
    pub async fn find(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        call: &Call,
        verdict: &Verdict,
        twin: Option<&Arc<Agent>>,
    ) -> Result<Found, Failure> {
        let Items {
            catalog,
            authorizer,
            ..
        } = self.items;
        let canary = canary::find(
            catalog,
            authorizer,
            &context.event,
            principal,
            call,
            verdict,
        )?;
        if canary.is_some() {
            context.routing.choose(RoutingMethod::Rule, 1.0, false);
        }
        let mut route = None;
        let agent = match (twin.cloned().or(canary), &call.target, message_of(call)) {
            (Some(chosen), ..) => chosen,
            (None, Target::Agent(name), message) => {
                let (agent, method, confidence) = self.router.by_name(name)?;
                if message.is_some() {
                    context.routing.choose(method, confidence, false);
                }
                agent
            }
            (
                None,
                Target::Mesh,
                Some(Message {
                    task_id: Some(task),
                    ..
                }),
            ) => {
                let agent = owner::owner_of(catalog, principal, task)?;
                context.routing.choose(RoutingMethod::Exact, 1.0, false);
                agent
            }
            (None, Target::Mesh, Some(message)) => {
                let routing =
                    self.route(context, principal, message, verdict.route_override.as_ref());
                let route = route.insert(routing.await?);
                self.agent_of(context, principal, route)?
            }
            (None, Target::Mesh, None) => return Err(bug()),
        };
        context.set_target(&agent.name);
        debug!(
            agent = agent.name,
            stage = context
                .routing
                .chosen
                .as_ref()
                .map(|chosen| chosen.method.as_str()),
            confidence = context
                .routing
                .chosen
                .as_ref()
                .map(|chosen| chosen.confidence),
            "routed a call"
        );
        Ok(Found { agent, route })
    }

    /// Asks the router, and records its decision.
    async fn route(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        message: &Message,
        route_override: Option<&RouteOverride>,
    ) -> Result<Route, Failure> {
        let ask = PolicyRequest::new(Action::Ask, Resource::Mesh);
        context.record(
            self.items
                .authorizer
                .check(context, principal, ask, "the mesh"),
        )?;
        let files = media_type::of_files(message);
        let request = RouteRequest {
            text: &message.text,
            context: message.context_id.as_deref(),
            rule: route_override.map(rule),
            explain: false,
            event: &context.event,
            without: None,
            files: &files,
        };
        let started = tokio::time::Instant::now();
        let mut route = Arc::clone(self.router).route(principal, &request).await?;
        if let Some(agent) = route.agent.clone()
            && self.items.is_routed_to_hidden(principal, &agent, message)?
        {
            debug!(
                agent = agent.name,
                "routing again without a server whose best tool is hidden from the caller"
            );
            let request = RouteRequest {
                without: Some(&agent.name),
                ..request
            };
            route = Arc::clone(self.router).route(principal, &request).await?;
        }
        context.end_routing(started);
        self.record_route(context, principal, &message.text, &route);
        if let Some(chosen) = &mut context.routing.chosen
            && chosen.method == RoutingMethod::Rule
        {
            chosen.rule = route_override.map(|rule| rule.reflex.to_string());
        }
        context.routing.deprecated.clone_from(&route.instead_of);
        Ok(route)
    }

    /// Returns the route's agent. Without one, it returns the policy denial if the text is exactly the
    /// name of an agent that the caller may not use, or says that the right agent is unavailable.
    fn agent_of(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        route: &Route,
    ) -> Result<Arc<Agent>, Failure> {
        if let Some(agent) = &route.agent {
            return Ok(Arc::clone(agent));
        }
        let directory = self.items.catalog.directory();
        if let Some(agent) = route
            .denied
            .as_deref()
            .and_then(|name| directory.agent(name))
        {
            context.set_target(&agent.name);
            for action in [Action::Invoke, Action::Route] {
                context.record(
                    self.items
                        .authorizer
                        .check_agent(context, principal, agent, action),
                )?;
            }
            return Err(no_available_route(route, agent));
        }
        Err(no_route(route))
    }

    /// Records a routing decision: in the metrics, for the audit event, and for later feedback.
    pub fn record_route(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        text: &str,
        route: &Route,
    ) {
        self.metrics.count_decision(&route.method);
        self.control.routed(&context.event, principal, text, route);
        context
            .routing
            .choose(route.method.clone(), route.confidence, route.fallback);
        context.routing.encoder.clone_from(&route.encoder);
        context.routing.degraded = route.degraded;
    }
}

/// Other words would not help, nor would the agents that are merely close.
fn no_available_route(route: &Route, agent: &Agent) -> Failure {
    let name = &agent.name;
    let failure = Failure::new(FailureKind::NobodyFound, route.reason.clone());
    if agent.is_paused_here() {
        failure.hint(format!(
            "an operator can end the pause: kgents agents resume {name}"
        ))
    } else if agent.is_paused_at_home() {
        failure.hint(format!(
            "an operator of `{}` can end the pause with `kgents agents resume`",
            agent.cluster
        ))
    } else {
        failure.hint(format!(
            "try again later, or see: kgents agents show {name}"
        ))
    }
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
    use crate::request_path::admission::fakes::*;

    #[test]
    fn confidences_are_rounded_down() {
        for (confidence, expected) in [(0.068, "0.06"), (0.29, "0.29"), (0.7999, "0.79")] {
            assert_eq!(format!("{:.2}", hundredths(confidence)), expected);
        }
    }

    /// The stage that has chosen the agent for a message to `target`.
    async fn check(
        target: Target,
        finds_nobody: bool,
        forbidden: Option<Action>,
    ) -> Result<RoutingMethod, FailureKind> {
        let ports = ItemPorts {
            policy: FakePolicy(forbidden),
            ..ItemPorts::default()
        };
        let router: Arc<dyn Router> = Arc::new(FakeRouter { finds_nobody });
        let targets = Targets {
            router: &router,
            items: ports.items(),
            control: &FakeControl,
            metrics: &Metrics::new(&mut prometheus_client::registry::Registry::default()),
        };
        let call = Call {
            target,
            ..send(message())
        };
        let mut context = context(&call, &[ada()]);
        let found = targets
            .find(&mut context, &ada(), &call, &Verdict::default(), None)
            .await
            .map_err(|failure| failure.kind)?;
        assert_eq!(found.route.is_some(), call.target == Target::Mesh);
        assert_eq!(context.action.target, AGENT);
        Ok(context.routing.chosen.unwrap().method)
    }

    #[tokio::test]
    async fn a_named_agent_must_exist() {
        let named = |name: &str| check(Target::Agent(name.to_owned()), false, None);
        assert_eq!(named(AGENT).await, Ok(RoutingMethod::Exact));
        assert_eq!(named("nobody").await, Err(FailureKind::UnknownAgent));
    }

    #[tokio::test]
    async fn a_message_to_the_mesh_needs_a_route_and_the_right_to_ask() {
        assert_eq!(
            check(Target::Mesh, false, None).await,
            Ok(RoutingMethod::Search)
        );
        assert_eq!(
            check(Target::Mesh, true, None).await,
            Err(FailureKind::NobodyFound)
        );
        assert_eq!(
            check(Target::Mesh, false, Some(Action::Ask)).await,
            Err(FailureKind::Denied)
        );
    }
}
