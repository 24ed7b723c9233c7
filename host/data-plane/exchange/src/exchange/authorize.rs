//! Authorization: evaluates policies for a request and turns a denial into a failure.

use super::Exchange;
use super::audit_context::AuditContext;
use super::bug;
use super::interaction::Interaction;
use kgents_directory::Agent;
use kgents_directory::unknown;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::{Failure, FailureKind, Target};
use std::sync::Arc;

impl Exchange {
    /// Returns the agent that `target` names, if the caller may list it.
    pub fn visible(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        target: &Target,
    ) -> Result<Arc<Agent>, Failure> {
        let Target::Agent(name) = target else {
            return Err(bug());
        };
        let directory = self.catalog.directory();
        let agent = directory.agent(name).ok_or_else(|| unknown(name))?;
        let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
        if self.judge(interaction, principal, request)? {
            Ok(Arc::clone(agent))
        } else {
            interaction.hidden = true;
            Err(unknown(name))
        }
    }

    /// Evaluates one policy request and keeps the decision for the audit event.
    pub fn judge(
        &self,
        audit_context: &mut AuditContext,
        principal: &Principal,
        request: PolicyRequest<'_>,
    ) -> Result<bool, Failure> {
        let start = audit_context.start_step();
        let mut decisions = self.evaluate_all(principal, &[request])?;
        audit_context.end_step("policy.evaluate", start);
        let judgement = decisions.pop().unwrap_or_else(PolicyDecision::none);
        let allowed = judgement.allowed;
        audit_context.judgement = Some(judgement);
        Ok(allowed)
    }

    /// Evaluates several policy requests in one batch, without recording them.
    pub fn evaluate_all(
        &self,
        principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let _span = tracing::debug_span!("policy.evaluate", asks = requests.len()).entered();
        self.policy.judge(principal, requests)
    }

    /// Fails unless policy allows `request`. `resource_name` appears in the denial.
    pub fn authorize(
        &self,
        audit_context: &mut AuditContext,
        principal: &Principal,
        request: PolicyRequest<'_>,
        resource_name: &str,
    ) -> Result<(), Failure> {
        let action = request.action;
        if self.judge(audit_context, principal, request)? {
            Ok(())
        } else {
            Err(denied(
                principal,
                action,
                resource_name,
                audit_context.judgement.as_ref(),
            ))
        }
    }

    /// Fails unless the caller may perform `action` on `agent`. An agent that the caller may not
    /// list is reported as unknown.
    pub fn authorize_agent(
        &self,
        audit_context: &mut AuditContext,
        principal: &Principal,
        agent: &Agent,
        action: Action,
    ) -> Result<(), Failure> {
        let requests = [
            PolicyRequest::new(Action::List, Resource::Agent(agent)),
            PolicyRequest::new(action, Resource::Agent(agent)),
        ];
        let start = audit_context.start_step();
        let mut decisions = self.evaluate_all(principal, &requests)?.into_iter();
        audit_context.end_step("policy.evaluate", start);
        let list = decisions.next().unwrap_or_else(PolicyDecision::none);
        let decision = decisions.next().unwrap_or_else(PolicyDecision::none);
        if !list.allowed {
            audit_context.judgement = Some(list);
            audit_context.hidden = true;
            return Err(unknown(&agent.name));
        }
        let allowed = decision.allowed;
        audit_context.judgement = Some(decision);
        if allowed {
            Ok(())
        } else {
            Err(denied(
                principal,
                action,
                &agent.name,
                audit_context.judgement.as_ref(),
            ))
        }
    }
}

/// Builds the failure for a policy denial, with a hint on how to permit the action.
pub fn denied(
    principal: &Principal,
    action: Action,
    resource_name: &str,
    decision: Option<&PolicyDecision>,
) -> Failure {
    let message = format!(
        "{} may not {} `{resource_name}`",
        denied_caller(principal, decision),
        action.name()
    );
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

/// Names the caller that a decision denies, as the subject of a sentence.
pub(super) fn denied_caller(principal: &Principal, decision: Option<&PolicyDecision>) -> String {
    let (name, origin) = (principal.name(), principal.origin().name());
    match decision.is_some_and(|decision| decision.denies_origin) {
        true => format!("`{origin}`, on whose behalf `{name}` calls,"),
        false => format!("`{name}`"),
    }
}
