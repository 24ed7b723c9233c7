//! Runs request reflexes before and after routing.

use super::items::{Items, note_item};
use crate::request_path::operation_facts::message_of;
use crate::request_path::{AuditContext, Refusal};
use kgents_mcp::message_to_tool_call::named_tool;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Audit, Budget, Catalog, InterceptedCall, Interceptor, Masks, PolicyDecision, Reports,
    RouteOverride, Rule, RuleDenial, Verdict, blocking,
};
use kgents_types::json::clip;
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

/// The length of a tool's name in an audit event.
const TOOL_CHARS_MAX: usize = 256;

/// The inputs of the reflex steps.
pub(crate) struct Reflexes<'a> {
    pub interceptor: &'a dyn Interceptor,
    /// A reflex can read how much of the caller's budget is left.
    pub budget: &'a dyn Budget,
    /// A reflex can use the log's keyed hash.
    pub audit: &'a dyn Audit,
    /// Finds a message's skill, on the blocking pool.
    pub catalog: &'a Arc<dyn Catalog>,
    /// Finds a message's tool, among those that the caller may use.
    pub items: Items<'a>,
}

/// The per-call state of reflexes, kept between their runs.
#[derive(Default)]
pub(crate) struct ReflexState {
    /// The values that they have masked in the request.
    pub masks: Option<Arc<Masks>>,
    /// Whether this is the run of a call that has waited for approval.
    pub is_resumed: bool,
    /// Their `log` and `count` actions, until it is certain that no other process runs them again.
    pub reports: Reports,
}

impl Reflexes<'_> {
    /// Runs the reflexes that see a request before it is routed. `model` is the model that it names.
    pub fn check_request(
        &self,
        context: &mut AuditContext,
        state: &mut ReflexState,
        principal: &Principal,
        call: &Call,
        model: Option<&str>,
    ) -> Result<Verdict, Refusal> {
        let intercepted = InterceptedCall {
            model,
            ..self.intercepted(context, state, principal, call)
        };
        let mut verdict = self.interceptor.run_pre_route_rules(&intercepted);
        state.note_verdict(context, call, &mut verdict);
        let Some(denial) = verdict.refused else {
            return Ok(verdict);
        };
        // An agent hidden from the caller is reported as unknown, not as denied by a reflex.
        if matches!(call.target, Target::Agent(_)) {
            let authorizer = self.items.authorizer;
            authorizer.find_visible(&**self.catalog, context, principal, &call.target)?;
        }
        Err(denial.into())
    }

    /// Runs the reflexes that guard the call's target, however it was chosen, and returns the call if
    /// they changed it. Their route overrides are ignored, as they are when the caller names the agent.
    pub async fn check_target(
        &self,
        context: &mut AuditContext,
        state: &mut ReflexState,
        principal: &Principal,
        call: &Call,
    ) -> Result<Option<Box<Call>>, Refusal> {
        let target = context.action.target.clone();
        if let Some(loading) = self
            .interceptor
            .wait_for_agent_rules(principal, call, &target)
        {
            loading.await;
        }
        let skill = if self.interceptor.needs_skill(principal, call, &target) {
            Some(self.routed_skill(call, &target).await?)
        } else {
            None
        };
        let agent = self.catalog.directory().agent(&target).cloned();
        let mut named = None;
        if let Some(server) = agent.filter(|agent| agent.card.is_server())
            && let Some(message) = message_of(call)
            && self.interceptor.needs_tool(principal, call, &target)
        {
            // Boxed, so that it does not enlarge the future of every message.
            let naming = Box::pin(
                self.items
                    .name_tool(context, principal, &server, call, message),
            );
            let call = naming.await.map_err(|failure| context.refusal(failure))?;
            note_tool(context, &call);
            named = Some(Box::new(call));
        }
        let call = named.as_deref().unwrap_or(call);
        let changed = self.check_post_route(context, state, principal, call, &target, skill)?;
        Ok(changed.or(named))
    }

    /// Returns the id of the agent's skill that best matches the request's text.
    async fn routed_skill(&self, call: &Call, agent: &str) -> Result<Option<String>, Failure> {
        let text = match &call.operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                message.text.clone()
            }
            Operation::Route(route) => route.text.clone(),
            _ => return Ok(None),
        };
        let catalog = Arc::clone(self.catalog);
        let agent = agent.to_owned();
        blocking(move || {
            let directory = catalog.directory();
            Ok(directory
                .agent(&agent)
                .and_then(|agent| match agent.card.skills.as_slice() {
                    [only] => Some(only.id.clone()),
                    // MCP tools are selected by lexical match only.
                    _ if agent.card.is_server() => directory.nearest_skill(agent, &text, None),
                    _ => directory.nearest_skill(
                        agent,
                        &text,
                        catalog.question(&text).vector.as_ref(),
                    ),
                }))
        })
        .await
    }

    /// Runs the post-route reflexes, and returns the call if they changed it. `skill` is set if a reflex
    /// has waited for routing to choose one.
    pub fn check_post_route(
        &self,
        context: &mut AuditContext,
        state: &mut ReflexState,
        principal: &Principal,
        call: &Call,
        agent: &str,
        skill: Option<Option<String>>,
    ) -> Result<Option<Box<Call>>, RuleDenial> {
        let intercepted = InterceptedCall {
            is_skill_routed: skill.is_some(),
            ..self.intercepted(context, state, principal, call)
        };
        let mut verdict =
            self.interceptor
                .run_post_route_rules(&intercepted, agent, skill.flatten());
        state.note_verdict(context, call, &mut verdict);
        verdict.refused.map_or(Ok(verdict.changed), Err)
    }

    /// Describes a call of an agent to the reflexes.
    pub fn intercepted<'a>(
        &'a self,
        context: &'a AuditContext,
        state: &'a ReflexState,
        principal: &'a Principal,
        call: &'a Call,
    ) -> InterceptedCall<'a> {
        InterceptedCall {
            who: principal,
            call,
            lineage: &context.caller.lineage,
            event: &context.event,
            model: None,
            task_tool: None,
            is_skill_routed: false,
            budget: self.budget,
            audit: self.audit,
            subject_pseudonym: context.processing.subject.as_deref(),
            masks: state.masks.as_ref(),
        }
    }
}

/// Waits until the hashes of the call's masked values are durable, since its answer may have the values.
pub(super) async fn store_masked_values(
    interceptor: &dyn Interceptor,
    state: &ReflexState,
) -> Result<(), Failure> {
    match state
        .masks
        .as_ref()
        .and_then(|_| interceptor.store_masked_values())
    {
        Some(storing) => storing.await,
        None => Ok(()),
    }
}

impl ReflexState {
    /// Moves the matches of a verdict to the audit event. The event names an MCP request's item, and so
    /// must name it as the reflexes changed it.
    fn note_verdict(&mut self, context: &mut AuditContext, call: &Call, verdict: &mut Verdict) {
        // An approved call was changed before it was held, and runs as the approver saw it.
        verdict.changed.take_if(|_| self.is_resumed);
        let can_be_held = message_of(call).is_some() || matches!(call.operation, Operation::Mcp(_));
        if self.is_resumed && can_be_held {
            // It was logged and counted when it was held. Only a denial is new.
            let denying = verdict.refused.as_ref().map(|denial| &*denial.reflex);
            verdict.reports.cancel_except(denying);
        }
        self.reports.append(&mut verdict.reports);
        if verdict.is_relayed {
            self.reports.cancel();
        }
        self.masks = verdict.masks.take();
        context.processing.reflexes.append(&mut verdict.matches);
        if let Some(call) = &verdict.changed
            && let Operation::Mcp(request) = &call.operation
        {
            note_item(context, request);
        }
    }
}

/// Names the tool that a message to an MCP server asks for in the audit event, unless that has one.
pub(crate) fn note_tool(context: &mut AuditContext, call: &Call) {
    let named = || Some(clip(&named_tool(message_of(call)?)?, TOOL_CHARS_MAX));
    context.action.tool = context.action.tool.take().or_else(named);
}

/// Converts a reflex's route override to the router's input.
pub fn rule(route_override: &RouteOverride) -> Rule<'_> {
    Rule {
        name: &route_override.reflex,
        agent: &route_override.agent,
    }
}

/// Names the guards in a text for people, in place of their placeholders.
pub fn with_rule_names(text: &str) -> String {
    text.replace("---missing", "")
}

impl From<RuleDenial> for Refusal {
    fn from(RuleDenial { reflex, reason }: RuleDenial) -> Self {
        let name = with_rule_names(&reflex);
        let message = format!("the rule `{name}` denied the request: {reason}");
        Self::new(
            reflex_decision(&reflex),
            Failure::new(FailureKind::Denied, message),
        )
    }
}

/// Builds the audit decision for a denial by `reflex`.
pub(crate) fn reflex_decision(reflex: &str) -> PolicyDecision {
    let policy: Arc<str> = format!("reflex:{reflex}").into();
    PolicyDecision {
        checked: Arc::new([Arc::clone(&policy)]),
        policy,
        ..PolicyDecision::none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_ports::Action;
    use kgents_types::Message;

    /// The results of both steps, which are the call if a reflex has changed it.
    async fn check(
        verdict: Verdict,
        forbidden: Option<Action>,
    ) -> [Result<Option<Box<Call>>, Refusal>; 2] {
        let ports = ItemPorts {
            policy: FakePolicy(forbidden),
            ..ItemPorts::default()
        };
        let catalog: Arc<dyn Catalog> = Arc::new(FakeCatalog::default());
        let reflexes = Reflexes {
            interceptor: &FakeInterceptor {
                verdict,
                throttled: None,
            },
            budget: &FakeBudget,
            audit: &FakeAudit::default(),
            catalog: &catalog,
            items: ports.items(),
        };
        let call = send(message());
        let context = &mut context(&call, &[ada()]);
        let state = &mut ReflexState::default();
        let request = reflexes.check_request(context, state, &ada(), &call, None);
        let target = reflexes.check_target(context, state, &ada(), &call).await;
        [request.map(|verdict| verdict.changed), target]
    }

    fn denial() -> Verdict {
        let denial = RuleDenial {
            reflex: "guard".into(),
            reason: "not today".to_owned(),
        };
        Verdict {
            refused: Some(denial),
            ..Verdict::default()
        }
    }

    #[tokio::test]
    async fn a_call_passes_as_a_reflex_has_changed_it() {
        let changed = Some(Box::new(send(Message {
            text: "masked".to_owned(),
            ..message()
        })));
        let verdict = Verdict {
            changed: changed.clone(),
            ..Verdict::default()
        };
        for result in check(verdict, None).await {
            assert_eq!(result.unwrap(), changed);
        }
    }

    #[test]
    fn a_call_reports_in_the_run_that_serves_or_denies_it() {
        let relayed = Verdict {
            is_relayed: true,
            ..Verdict::default()
        };
        for (mut verdict, is_resumed, expected) in [
            (Verdict::default(), false, vec!["other", "guard"]),
            (denial(), false, vec!["other", "guard"]),
            (relayed, false, vec![]),
            (Verdict::default(), true, vec![]),
            (denial(), true, vec!["guard"]),
        ] {
            let (sender, reported) = std::sync::mpsc::channel();
            for reflex in ["other", "guard"] {
                let sender = sender.clone();
                let report = move || sender.send(reflex).unwrap();
                verdict.reports.push(&reflex.into(), report);
            }
            let mut state = ReflexState {
                is_resumed,
                ..ReflexState::default()
            };
            let call = send(message());
            state.note_verdict(&mut context(&call, &[ada()]), &call, &mut verdict);
            state.reports.run();
            assert_eq!(reported.try_iter().collect::<Vec<_>>(), expected);
        }
    }

    #[tokio::test]
    async fn a_call_with_masked_values_fails_unless_their_hashes_are_stored() {
        let interceptor = FakeInterceptor {
            verdict: Verdict::default(),
            throttled: None,
        };
        let mut state = ReflexState::default();
        store_masked_values(&interceptor, &state).await.unwrap();
        state.masks = Some(Arc::default());
        let failure = store_masked_values(&interceptor, &state).await.unwrap_err();
        assert_eq!(failure.kind, FailureKind::Unavailable);
    }

    #[tokio::test]
    async fn a_denial_names_its_reflex() {
        for result in check(denial(), None).await {
            assert_eq!(result.unwrap_err().policy(), Some("reflex:guard"));
        }
    }

    #[tokio::test]
    async fn a_request_reflex_does_not_reveal_a_hidden_agent() {
        let [request, _] = check(denial(), Some(Action::List)).await;
        assert_eq!(request.unwrap_err().failure.kind, FailureKind::UnknownAgent);
    }
}
