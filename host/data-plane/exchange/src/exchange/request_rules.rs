//! Runs request reflexes before and after routing, and applies the rate limits they set.

use super::Exchange;
use super::interaction::Interaction;
use kgents_a2a::reply::RETRY_AFTER_FACT;
use kgents_directory::Agent;
use kgents_ports::PolicyDecision;
use kgents_ports::Rule;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{InterceptedCall, RouteOverride, RuleDenial};
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

/// How many times a request waits for a lease renewal. Other requests may use up a renewal first.
pub(super) const LEASE_ATTEMPTS: usize = 8;

impl Exchange {
    /// Runs the pre-route reflexes. Returns the route override that one of them set, if any.
    pub fn run_pre_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) -> Result<Option<RouteOverride>, Failure> {
        let verdict = self.interceptor.run_pre_route_rules(&InterceptedCall {
            who: principal,
            call,
            lineage: &interaction.lineage,
            event: &interaction.event,
        });
        let Some(refused) = verdict.refused else {
            return Ok(verdict.route_override);
        };
        // An agent hidden from the caller is reported as unknown, not as denied by a reflex.
        if matches!(call.target, Target::Agent(_)) {
            self.visible(interaction, principal, &call.target)?;
        }
        Err(refusal(interaction, &refused))
    }

    /// Runs the reflexes that guard `agent`, however it was chosen. Their route overrides are
    /// ignored, as they are when the caller names the agent.
    pub async fn run_post_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
    ) -> Result<(), Failure> {
        let skill = match self.interceptor.needs_skill(principal, call, agent) {
            true => self.routed_skill(call, agent).await?,
            false => None,
        };
        self.check_post_route_rules(interaction, principal, call, agent, skill)
    }

    /// Fails if a post-route reflex denies the request to `agent` and `skill`.
    pub(super) fn check_post_route_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
        skill: Option<String>,
    ) -> Result<(), Failure> {
        match self.post_route_denial(interaction, principal, call, agent, skill) {
            Some(refused) => Err(refusal(interaction, &refused)),
            None => Ok(()),
        }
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
    pub(super) fn post_route_denial(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
        skill: Option<String>,
    ) -> Option<RuleDenial> {
        let intercepted = InterceptedCall {
            who: principal,
            call,
            lineage: &interaction.lineage,
            event: &interaction.event,
        };
        self.interceptor
            .run_post_route_rules(&intercepted, agent, skill)
    }

    /// Fails with `RateLimited` if the message exceeds a limit that a reflex has set.
    pub(super) async fn check_rate_limit(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<(), Failure> {
        let mut checked = self.interceptor.check_rate_limit(&agent.name, principal);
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
            checked = self.interceptor.check_rate_limit(&agent.name, principal);
        }
        let Err(throttled) = checked else {
            return Ok(());
        };
        interaction.judgement = Some(reflex_decision(&throttled.reflex));
        let seconds = throttled.wait.as_millis().div_ceil(1_000).max(1);
        let message = format!(
            "the rule `{}` is rate-limiting requests to `{}`",
            throttled.reflex, agent.name
        );
        Err(Failure::new(FailureKind::RateLimited, message)
            .hint(format!("try again in {seconds} s"))
            .fact(RETRY_AFTER_FACT, seconds.to_string()))
    }
}

/// Converts a reflex's route override to the router's input.
pub fn rule(route_override: &RouteOverride) -> Rule<'_> {
    Rule {
        name: &route_override.reflex,
        agent: &route_override.agent,
    }
}

/// Records the reflex's denial for the audit event, and returns the caller's failure.
fn refusal(interaction: &mut Interaction, denial: &RuleDenial) -> Failure {
    interaction.judgement = Some(reflex_decision(&denial.reflex));
    let message = format!(
        "the rule `{}` denied the request: {}",
        denial.reflex, denial.reason
    );
    Failure::new(FailureKind::Denied, message)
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
