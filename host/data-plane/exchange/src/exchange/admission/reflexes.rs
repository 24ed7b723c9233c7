//! Runs request reflexes before and after routing, and applies the rate limits they set.

use crate::exchange::{Exchange, Interaction, Refusal};
use kgents_a2a::reply::RETRY_AFTER_FACT;
use kgents_ports::PolicyDecision;
use kgents_ports::Rule;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{InterceptedCall, RouteOverride, RuleDenial};
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

/// How many times a request waits for a lease renewal. Other requests may use up a renewal first.
pub(crate) const LEASE_ATTEMPTS: usize = 8;

impl Exchange {
    /// Runs the reflexes that see a request before it is routed. Returns the route override that one
    /// of them set, if any.
    pub(super) fn check_request_reflexes(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Option<RouteOverride>, Refusal> {
        let intercepted = intercepted(interaction, principal, call);
        let verdict = self.interceptor.run_pre_route_rules(&intercepted);
        let Some(denial) = verdict.refused else {
            return Ok(verdict.route_override);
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
    ) -> Result<Option<RouteOverride>, Failure> {
        let checked = self.check_request_reflexes(interaction, principal, call);
        checked.map_err(|refusal| interaction.refuse(refusal))
    }

    /// Runs the reflexes that guard the interaction's target, however it was chosen. Their route
    /// overrides are ignored, as they are when the caller names the agent.
    pub async fn check_target_reflexes(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<(), Refusal> {
        let target = &interaction.context.target;
        let skill = match self.interceptor.needs_skill(principal, call, target) {
            true => self.routed_skill(call, target).await?,
            false => None,
        };
        let denial = self.post_route_denial(interaction, principal, call, target, skill);
        denial.map_or(Ok(()), |denial| Err(denial.into()))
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
        let (catalog, agent) = (Arc::clone(&self.catalog), agent.to_owned());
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

    /// Returns the denial of the first post-route reflex that refuses the request.
    pub(crate) fn post_route_denial(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
        skill: Option<String>,
    ) -> Option<RuleDenial> {
        let intercepted = intercepted(interaction, principal, call);
        self.interceptor
            .run_post_route_rules(&intercepted, agent, skill)
    }

    /// Fails with `RateLimited` if the call exceeds a limit that a reflex has set.
    pub(crate) async fn check_rate_limit(
        &self,
        principal: &Principal,
        target: &str,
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

fn intercepted<'a>(
    interaction: &'a Interaction,
    principal: &'a Principal,
    call: &'a Call,
) -> InterceptedCall<'a> {
    InterceptedCall {
        who: principal,
        call,
        lineage: &interaction.context.lineage,
        event: &interaction.context.event,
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
fn reflex_decision(reflex: &str) -> PolicyDecision {
    let policy: Arc<str> = format!("reflex:{reflex}").into();
    PolicyDecision {
        checked: Arc::new([Arc::clone(&policy)]),
        policy,
        ..PolicyDecision::none()
    }
}
