//! Runs request reflexes before and after routing, and applies the rate limits they set.

use crate::request_path::operation_facts::message_of;
use crate::request_path::{Exchange, Interaction, Refusal};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_directory::Agent;
use kgents_ports::PolicyDecision;
use kgents_ports::Rule;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{InterceptedCall, LimitedCall, RouteOverride, RuleDenial, Verdict};
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

/// How many times a request waits for a lease renewal. Other requests may use up a renewal first.
pub(crate) const LEASE_ATTEMPTS: usize = 8;

impl Exchange {
    /// Runs the reflexes that see a request before it is routed. `model` is the model that it names.
    pub(super) fn check_request_reflexes(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        model: Option<&str>,
    ) -> Result<Verdict, Refusal> {
        let intercepted = InterceptedCall {
            model,
            ..self.intercepted(interaction, principal, call)
        };
        let mut verdict = self.interceptor.run_pre_route_rules(&intercepted);
        interaction.note_verdict(&mut verdict);
        let Some(denial) = verdict.refused else {
            return Ok(verdict);
        };
        // An agent hidden from the caller is reported as unknown, not as denied by a reflex.
        if matches!(call.target, Target::Agent(_)) {
            self.find_visible(interaction, principal, &call.target)?;
        }
        Err(denial.into())
    }

    /// Runs those reflexes for an operation that needs no admission, and records a denial.
    pub fn run_pre_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Verdict, Failure> {
        let checked = self.check_request_reflexes(interaction, principal, call, None);
        checked.map_err(|refusal| interaction.refuse(refusal))
    }

    /// Runs the reflexes that guard the interaction's target, however it was chosen, and returns the
    /// call if they changed it. Their route overrides are ignored, as they are when the caller names the
    /// agent.
    pub async fn check_target_reflexes(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Option<Box<Call>>, Refusal> {
        let target = interaction.context.action.target.clone();
        let skill = if self.interceptor.needs_skill(principal, call, &target) {
            Some(self.routed_skill(call, &target).await?)
        } else {
            None
        };
        let server = self.catalog.directory().agent(&target).cloned();
        let mut named = None;
        if let Some((server, message)) = server
            .filter(|it| it.card.is_server())
            .zip(message_of(call))
            && self.interceptor.needs_tool(principal, call, &target)
        {
            // Boxed, so that it does not enlarge the future of every message.
            let naming = self.name_tool(interaction, principal, &server, call, message);
            named = Some(Box::new(Box::pin(naming).await?));
        }
        let call = named.as_deref().unwrap_or(call);
        let changed = self.check_post_route_rules(interaction, principal, call, &target, skill)?;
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
        let catalog = Arc::clone(&self.catalog);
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
    pub(crate) fn check_post_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
        skill: Option<Option<String>>,
    ) -> Result<Option<Box<Call>>, RuleDenial> {
        let intercepted = InterceptedCall {
            is_skill_routed: skill.is_some(),
            ..self.intercepted(interaction, principal, call)
        };
        let mut verdict =
            (self.interceptor).run_post_route_rules(&intercepted, agent, skill.flatten());
        interaction.note_verdict(&mut verdict);
        verdict.refused.map_or(Ok(verdict.changed), Err)
    }

    /// Describes a call of an agent to the reflexes.
    pub(crate) fn intercepted<'a>(
        &'a self,
        interaction: &'a Interaction,
        principal: &'a Principal,
        call: &'a Call,
    ) -> InterceptedCall<'a> {
        InterceptedCall {
            who: principal,
            call,
            lineage: &interaction.context.caller.lineage,
            event: &interaction.context.event,
            model: None,
            task_tool: None,
            is_skill_routed: false,
            budget: &*self.budget,
            audit: &*self.audit,
            masks: interaction.masks.as_ref(),
        }
    }

    /// Fails with `RateLimited` if the call exceeds a limit that a reflex has set.
    pub(crate) async fn check_rate_limit(
        &self,
        principal: &Principal,
        target: LimitedCall<'_>,
    ) -> Result<(), Refusal> {
        let mut checked = self.interceptor.check_rate_limit(target, principal);
        for _ in 0..LEASE_ATTEMPTS {
            let throttled = checked.as_ref().err();
            let Some(replenishing) =
                throttled.and_then(|throttled| self.interceptor.replenish(throttled))
            else {
                break;
            };
            if !replenishing.await {
                break;
            }
            checked = self.interceptor.check_rate_limit(target, principal);
        }
        let Err(throttled) = checked else {
            return Ok(());
        };
        let seconds = throttled.wait.as_millis().div_ceil(1_000).max(1);
        let (LimitedCall::Message(target)
        | LimitedCall::Tool { agent: target, .. }
        | LimitedCall::Model(target)) = target;
        let message = format!(
            "the rule `{}` is rate-limiting requests to `{target}`",
            throttled.reflex
        );
        let failure = Failure::new(FailureKind::RateLimited, message)
            .hint(format!("try again in {seconds} s"))
            .fact(RETRY_AFTER_FACT, seconds.to_string());
        Err(Refusal::new(reflex_decision(&throttled.reflex), failure))
    }
}

/// Converts a reflex's route override to the router's input.
pub fn rule(route_override: &RouteOverride) -> Rule<'_> {
    Rule {
        name: &route_override.reflex,
        agent: &route_override.agent,
    }
}

/// Describes a call to the rate limits, once its target and its tool are known.
pub(super) fn limited<'a>(
    interaction: &'a Interaction,
    agent: Option<&'a Arc<Agent>>,
) -> LimitedCall<'a> {
    match (agent, &interaction.context.action.tool) {
        (None, _) => LimitedCall::Model(interaction.model().unwrap_or_default()),
        (Some(agent), None) => LimitedCall::Message(&agent.name),
        (Some(agent), Some(tool)) => LimitedCall::Tool {
            agent: &agent.name,
            tool,
        },
    }
}

impl Interaction {
    /// Moves the matches of a verdict to the audit event. The event names an MCP request's item, and so
    /// must name it as the reflexes changed it.
    fn note_verdict(&mut self, verdict: &mut Verdict) {
        // An approved call was changed before it was held, and runs as the approver saw it.
        verdict.changed.take_if(|_| self.is_resumed);
        self.masks = verdict.masks.take();
        self.context
            .processing
            .reflexes
            .append(&mut verdict.matches);
        if let Some(Operation::Mcp(request)) = verdict.changed.as_ref().map(|call| &call.operation)
        {
            Exchange::note_item(self, request);
        }
    }

    /// The model or alias that a model call is for, once it is resolved.
    pub(crate) fn model(&self) -> Option<&str> {
        let inference = self.context.processing.inference.as_ref()?;
        Some(inference.alias.as_ref().unwrap_or(&inference.model))
    }
}

impl From<RuleDenial> for Refusal {
    fn from(RuleDenial { reflex, reason }: RuleDenial) -> Self {
        let message = format!("the rule `{reflex}` denied the request: {reason}");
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
