//! Authorization: evaluates policies for a request and turns a denial into a failure.

use crate::request_path::{Exchange, Interaction, Refusal};
use kgents_directory::Agent;
use kgents_directory::unknown;
use kgents_ports::bug;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};
use kgents_types::cause::ACTION;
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
        let found = self.find_visible(interaction, principal, target);
        let (agent, decision) = found.map_err(|refusal| interaction.refuse(refusal))?;
        interaction.set_decision(decision);
        Ok(agent)
    }

    pub(super) fn find_visible(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        target: &Target,
    ) -> Result<(Arc<Agent>, PolicyDecision), Refusal> {
        let Target::Agent(name) = target else {
            return Err(bug().into());
        };
        let directory = self.catalog.directory();
        let agent = directory.agent(name).ok_or_else(|| unknown(name))?;
        let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
        match self.evaluate(interaction, principal, [request])? {
            [decision] if decision.allowed => Ok((Arc::clone(agent), decision)),
            [decision] => Err(Refusal::hiding(decision, name)),
        }
    }

    /// Evaluates one policy request and keeps the decision for the audit event.
    pub fn judge(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: PolicyRequest<'_>,
    ) -> Result<bool, Failure> {
        let [decision] = self.evaluate(interaction, principal, [request])?;
        let allowed = decision.allowed;
        interaction.set_decision(decision);
        Ok(allowed)
    }

    /// Evaluates policy requests in one batch, as a span of the interaction.
    fn evaluate<const N: usize>(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        requests: [PolicyRequest<'_>; N],
    ) -> Result<[PolicyDecision; N], Failure> {
        let start = interaction.context.timing.start_step();
        let mut decisions = self.evaluate_all(principal, &requests)?.into_iter();
        interaction
            .context
            .timing
            .end_step("policy.evaluate", start);
        Ok(requests.map(|_| decisions.next().unwrap_or_else(PolicyDecision::none)))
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

    /// Returns the decision that allows `request`. `resource_name` appears in a denial.
    pub fn check_policy(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        request: PolicyRequest<'_>,
        resource_name: &str,
    ) -> Result<PolicyDecision, Refusal> {
        let action = request.action;
        let [decision] = self.evaluate(interaction, principal, [request])?;
        unless_denied(decision, principal, action, resource_name)
    }

    /// Like [`Self::check_policy`], and keeps the decision for the audit event.
    pub fn authorize(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: PolicyRequest<'_>,
        resource_name: &str,
    ) -> Result<(), Failure> {
        interaction.record(self.check_policy(interaction, principal, request, resource_name))
    }

    /// Returns the decision that allows `action` on `agent`.
    pub(super) fn check_agent_policy(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        agent: &Agent,
        action: Action,
    ) -> Result<PolicyDecision, Refusal> {
        let requests =
            [Action::List, action].map(|it| PolicyRequest::new(it, Resource::Agent(agent)));
        let [list, decision] = self.evaluate(interaction, principal, requests)?;
        if !list.allowed {
            return Err(Refusal::hiding(list, &agent.name));
        }
        unless_denied(decision, principal, action, &agent.name)
    }

    /// Fails unless the caller may perform `action` on `agent`, and keeps the decision for the audit
    /// event. An agent that the caller may not list is reported as unknown.
    pub fn authorize_agent(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
        action: Action,
    ) -> Result<(), Failure> {
        interaction.record(self.check_agent_policy(interaction, principal, agent, action))
    }
}

/// Returns a decision that allows, and turns any other into a refusal.
pub(crate) fn unless_denied(
    decision: PolicyDecision,
    principal: &Principal,
    action: Action,
    resource_name: &str,
) -> Result<PolicyDecision, Refusal> {
    if decision.allowed {
        return Ok(decision);
    }
    let failure = denied(principal, action, resource_name, Some(&decision));
    Err(Refusal::new(decision, failure))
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
    let failure = Failure::new(FailureKind::Denied, message).fact(ACTION, action.name());
    if let Some(decision) = decision.filter(|decision| decision.is_forbidden()) {
        return failure.hint(format!(
            "the policy `{}` forbids it, and no `permit` overrides a `forbid`",
            decision.policy
        ));
    }
    match action {
        Action::List | Action::Route | Action::Invoke | Action::Infer => failure
            .hint("add a policy in policies/ that permits it; kgents access grant writes one"),
        _ => failure.hint("add a policy in policies/ that permits it"),
    }
}

/// Names the caller that a decision denies, as the subject of a sentence.
pub(crate) fn denied_caller(principal: &Principal, decision: Option<&PolicyDecision>) -> String {
    let name = principal.name();
    let origin = principal.origin().name();
    if decision.is_some_and(|decision| decision.denies_origin) {
        format!("`{origin}`, on whose behalf `{name}` calls,")
    } else {
        format!("`{name}`")
    }
}
