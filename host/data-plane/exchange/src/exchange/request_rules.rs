//! Runs request reflexes before and after routing, and applies the rate limits they set.

use super::Exchange;
use super::interaction::Interaction;
use super::shutdown::blocking;
use crate::ports::PolicyDecision;
use crate::ports::Rule;
use crate::ports::{InterceptedCall, RouteOverride, RuleDenial};
use crate::principal::Principal;
use kgents_a2a::reply::RETRY_AFTER_FACT;
use kgents_directory::Agent;
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;

/// How often a request waits for a lease. Others may take what arrives first.
pub(super) const LEASE_ATTEMPTS: usize = 8;

impl Exchange {
    /// Lets the reflexes see a request before it is routed; tells where one leads it.
    pub fn run_pre_route_rules(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
    ) -> Result<Option<RouteOverride>, Failure> {
        let verdict = self.interceptor.run_pre_route_rules(&InterceptedCall {
            who,
            call,
            lineage: &it.lineage,
            event: &it.event,
        });
        let Some(refused) = verdict.refused else {
            return Ok(verdict.led);
        };
        // Who may not see the agent is told what it would be told without the reflex.
        if matches!(call.target, Target::Agent(_)) {
            self.visible(it, who, &call.target)?;
        }
        Err(refusal(it, &refused))
    }

    /// Lets the reflexes that guard an agent see a request that was led there, by whatever
    /// way. Where one leads it on is not followed, as where the caller names the agent.
    pub async fn run_post_route_rules(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        agent: &str,
    ) -> Result<(), Failure> {
        let skill = match self.interceptor.needs_skill(who, call, agent) {
            true => self.routed_skill(call, agent).await?,
            false => None,
        };
        self.screen_at(it, who, call, (agent, skill))
    }

    /// The same once the skill is known, or where there is none.
    pub(super) fn screen_at(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        to: (&str, Option<String>),
    ) -> Result<(), Failure> {
        match self.refused_at(it, who, call, to) {
            Some(refused) => Err(refusal(it, &refused)),
            None => Ok(()),
        }
    }

    /// The id of the agent's skill that is nearest to the words of a request.
    async fn routed_skill(&self, call: &Call, agent: &str) -> Result<Option<String>, Failure> {
        let text = match &call.operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                message.text.clone()
            }
            Operation::Route(route) => route.text.clone(),
            _ => return Ok(None),
        };
        let (evidence, agent) = (Arc::clone(&self.evidence), agent.to_owned());
        blocking(move || {
            let directory = evidence.directory();
            Ok(directory
                .agent(&agent)
                .and_then(|agent| match agent.card.skills.as_slice() {
                    [only] => Some(only.id.clone()),
                    // The tool that will run is chosen by words alone.
                    _ if agent.card.is_server() => directory.nearest_skill(agent, &text, None),
                    _ => directory.nearest_skill(
                        agent,
                        &text,
                        evidence.question(&text).vector.as_ref(),
                    ),
                }))
        })
        .await
    }

    /// Which reflex keeps a request from an agent that the caller did not name, or from its skill.
    pub(super) fn refused_at(
        &self,
        it: &Interaction,
        who: &Principal,
        call: &Call,
        (agent, skill): (&str, Option<String>),
    ) -> Option<RuleDenial> {
        let seen = InterceptedCall {
            who,
            call,
            lineage: &it.lineage,
            event: &it.event,
        };
        self.interceptor.run_post_route_rules(&seen, agent, skill)
    }

    /// Holds a message back where a reflex has put a limit in force.
    pub(super) async fn check_rate_limit(
        &self,
        it: &mut Interaction,
        who: &Principal,
        agent: &Agent,
    ) -> Result<(), Failure> {
        let mut checked = self.interceptor.check_rate_limit(&agent.name, who);
        for _ in 0..LEASE_ATTEMPTS {
            let held = checked.as_ref().err();
            let Some(asking) = held.and_then(|held| self.interceptor.replenish(held)) else {
                break;
            };
            if !asking.await {
                break;
            }
            checked = self.interceptor.check_rate_limit(&agent.name, who);
        }
        let Err(held) = checked else {
            return Ok(());
        };
        it.judgement = Some(by_reflex(&held.reflex));
        let seconds = held.wait.as_millis().div_ceil(1_000).max(1);
        let message = format!(
            "the rule `{}` is rate-limiting requests to `{}`",
            held.reflex, agent.name
        );
        Err(Failure::new(FailureKind::RateLimited, message)
            .hint(format!("try again in {seconds} s"))
            .fact(RETRY_AFTER_FACT, seconds.to_string()))
    }
}

/// Where a reflex leads a request, as the router is told.
pub fn rule(led: &RouteOverride) -> Rule<'_> {
    Rule {
        name: &led.reflex,
        agent: &led.agent,
    }
}

/// Notes for the trail which reflex refuses a request; what the caller is told.
fn refusal(it: &mut Interaction, refused: &RuleDenial) -> Failure {
    it.judgement = Some(by_reflex(&refused.reflex));
    let message = format!(
        "the rule `{}` denied the request: {}",
        refused.reflex, refused.reason
    );
    Failure::new(FailureKind::Denied, message)
}

/// What the trail calls what decided where a reflex did.
fn by_reflex(reflex: &str) -> PolicyDecision {
    let policy: Arc<str> = format!("reflex:{reflex}").into();
    PolicyDecision {
        audit_required: false,
        shadow: None,
        allowed: false,
        checked: Arc::new([Arc::clone(&policy)]),
        policy,
    }
}
