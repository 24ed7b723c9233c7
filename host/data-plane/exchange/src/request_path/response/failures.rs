//! Completes a failure for the caller: its event, its agent, and the name that was meant.

use crate::request_path::Interaction;
use crate::request_path::admission::policy::{Granted, grant_command};
use crate::request_path::audit_context::NO_NAME;
use kgents_ports::principal::{Principal, UNKNOWN_GROUPS_HINT};
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::audit::ActionType;
use kgents_types::caller::PrincipalKind;
use kgents_types::spelling::similar;
use kgents_types::{Failure, FailureKind};

impl Interaction {
    /// Names this call's event and agent in `failure`.
    pub(crate) fn identify(&self, mut failure: Failure) -> Failure {
        let context = &self.context;
        let is_target_known = match context.action.kind {
            // The target of a model call is set only if the model exists, which a denial must not reveal.
            ActionType::Infer => failure.kind != FailureKind::Denied,
            ActionType::Invoke | ActionType::HoldCall | ActionType::Describe => true,
            ActionType::GetTask | ActionType::CancelTask | ActionType::Subscribe => true,
            _ => false,
        };
        let is_unknown = context.decision.is_hidden || failure.kind == FailureKind::UnknownAgent;
        let target = Some(context.action.target.as_str()).filter(|target| {
            is_target_known
                && !is_unknown
                && context.caller.principal.is_some()
                && !["mesh", NO_NAME].contains(target)
        });
        // Also for an agent that is missing, which must look the same as a hidden one.
        let is_refusal = is_unknown
            || context
                .decision
                .judgement
                .as_ref()
                .is_some_and(|decision| !decision.allowed);
        let refused = context.caller.principal.as_ref().filter(|_| is_refusal);
        if refused.is_some_and(Principal::has_unknown_groups) {
            failure = failure.hint(UNKNOWN_GROUPS_HINT);
        } else if refused.is_some_and(|caller| caller.origin().has_public_account()) {
            failure = failure.hint(
                "anyone can get an account at this user's issuer, so she is not in `everyone`; grant \
                 her access by name, or set `oauth.required_claims` in mesh.yaml",
            );
        }
        failure.in_call(&context.event, context.action.agent.as_deref().or(target))
    }

    /// If the addressed agent is unknown or hidden, suggests a similar one that the caller may list.
    /// A calling agent also learns which grant it would need.
    pub(super) fn suggest_agent(&self, mut failure: Failure) -> Failure {
        let is_about_target = failure.kind == FailureKind::UnknownAgent
            && failure == kgents_directory::unknown(&self.context.action.target);
        let Some(principal) = self
            .context
            .caller
            .principal
            .as_ref()
            .filter(|_| is_about_target)
        else {
            return failure;
        };
        if principal.kind() == PrincipalKind::Agent && principal.home_cluster().is_none() {
            let granted = Granted::Agent(self.context.action.tool.as_deref());
            let command = grant_command(principal, granted, &self.context.action.target);
            failure = failure.hint(format!(
                "if that agent exists, the caller needs a grant: an operator can run `{command}`"
            ));
        }
        let directory = self.exchange.catalog.directory();
        let may_list = |name: &&str| {
            directory.agent(name).is_some_and(|agent| {
                let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
                let decisions = self.exchange.evaluate_all(principal, &[request]);
                decisions.is_ok_and(|all| all.iter().any(|decision| decision.allowed))
            })
        };
        let names = directory.agents().map(|agent| agent.name.as_str());
        failure.suggesting(
            similar(&self.context.action.target, names)
                .into_iter()
                .find(may_list),
        )
    }
}
