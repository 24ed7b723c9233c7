//! Authorization: evaluates policies for a request and turns a denial into a failure.

use super::Exchange;
use super::audit_context::AuditContext;
use super::bug;
use super::interaction::Interaction;
use crate::ports::{Action, PolicyDecision, PolicyRequest, Resource};
use crate::principal::Principal;
use kgents_directory::Agent;
use kgents_directory::unknown;
use kgents_types::{Failure, FailureKind, Target};
use std::sync::Arc;

impl Exchange {
    /// The agent a path names, if the caller may see it.
    pub fn visible(
        &self,
        it: &mut Interaction,
        who: &Principal,
        target: &Target,
    ) -> Result<Arc<Agent>, Failure> {
        let Target::Agent(name) = target else {
            return Err(bug());
        };
        let directory = self.evidence.directory();
        let agent = directory.agent(name).ok_or_else(|| unknown(name))?;
        let ask = PolicyRequest::new(Action::List, Resource::Agent(agent));
        if self.judge(it, who, ask)? {
            Ok(Arc::clone(agent))
        } else {
            it.hidden = true;
            Err(unknown(name))
        }
    }

    /// Asks the policies one thing, and notes their answer for the trail.
    pub fn judge(
        &self,
        case: &mut AuditContext,
        who: &Principal,
        ask: PolicyRequest<'_>,
    ) -> Result<bool, Failure> {
        let start = case.start_step();
        let mut judged = self.evaluate_all(who, &[ask])?;
        case.end_step("policy.evaluate", start);
        let judgement = judged.pop().unwrap_or_else(PolicyDecision::none);
        let allowed = judgement.allowed;
        case.judgement = Some(judgement);
        Ok(allowed)
    }

    /// Evaluates several policy requests in one batch, without recording them.
    pub fn evaluate_all(
        &self,
        who: &Principal,
        asks: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let _span = tracing::debug_span!("policy.evaluate", asks = asks.len()).entered();
        self.policy.judge(who, asks)
    }

    /// Fails unless the caller may do this; `what` is what they are told of it.
    pub fn authorize(
        &self,
        case: &mut AuditContext,
        who: &Principal,
        ask: PolicyRequest<'_>,
        what: &str,
    ) -> Result<(), Failure> {
        let action = ask.action;
        if self.judge(case, who, ask)? {
            Ok(())
        } else {
            Err(denied(who, action, what, case.judgement.as_ref()))
        }
    }

    /// Whether the caller may do this to that agent. Who may not even see it
    /// is told there is none.
    pub fn authorize_agent(
        &self,
        case: &mut AuditContext,
        who: &Principal,
        agent: &Agent,
        action: Action,
    ) -> Result<(), Failure> {
        let asks = [
            PolicyRequest::new(Action::List, Resource::Agent(agent)),
            PolicyRequest::new(action, Resource::Agent(agent)),
        ];
        let start = case.start_step();
        let mut answers = self.evaluate_all(who, &asks)?.into_iter();
        case.end_step("policy.evaluate", start);
        let list = answers.next().unwrap_or_else(PolicyDecision::none);
        let wanted = answers.next().unwrap_or_else(PolicyDecision::none);
        if !list.allowed {
            case.judgement = Some(list);
            case.hidden = true;
            return Err(unknown(&agent.name));
        }
        let allowed = wanted.allowed;
        case.judgement = Some(wanted);
        if allowed {
            Ok(())
        } else {
            Err(denied(who, action, &agent.name, case.judgement.as_ref()))
        }
    }
}

/// The answer to who may not.
pub fn denied(
    who: &Principal,
    action: Action,
    what: &str,
    decision: Option<&PolicyDecision>,
) -> Failure {
    let message = format!("`{}` may not {} `{what}`", who.name(), action.name());
    let failure = Failure::new(FailureKind::Denied, message);
    if let Some(decision) = decision.filter(|decision| decision.is_forbidden()) {
        return failure.hint(format!(
            "the policy `{}` forbids it, and no `permit` overrides a `forbid`",
            decision.policy
        ));
    }
    match action {
        Action::List | Action::Route | Action::Invoke => failure.hint(
            "add a policy in policies/ that permits it; kgents agents add --allow writes one",
        ),
        _ => failure.hint("add a policy in policies/ that permits it"),
    }
}
