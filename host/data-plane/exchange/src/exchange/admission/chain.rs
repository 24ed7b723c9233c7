//! Applies the rules of delegation to a call that would set an agent, a tool or a model to work.
//! Lists and reads of tasks are exempt, so an agent can start up and clean up without a user.

use super::exemptions::{Case, Step};
use crate::exchange::{Exchange, Interaction, Refusal};
use kgents_ports::bug;
use std::sync::Arc;

use kgents_a2a::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_types::{Failure, FailureKind};

use kgents_ports::delegation::{Callee, Flags, Hop, Role};
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};

impl Exchange {
    /// Refuses a call with an invalid chain, of a stopped request, in a loop, or by an agent that may
    /// not act alone. Without `agent`, the target is a model.
    pub(super) fn check_chain(
        &self,
        interaction: &Interaction,
        agent: Option<&Agent>,
        case: Case,
    ) -> Result<(), Refusal> {
        let context = &interaction.context;
        let (hop, target) = (
            context.trace.hop.as_deref().ok_or_else(bug)?,
            &context.target,
        );
        let (settings, calls) = (&self.delegation.settings, &self.delegation.calls);
        let is_enforced = settings.is_enforced
            || hop.is_enforced
            || agent.is_some_and(|agent| enforces_delegation(&agent.card.labels));
        let presented = &context.presented;
        if presented.is_stopped || (hop.parent.is_some() && calls.is_stopped(&hop.request)) {
            return Err(Refusal::by_rule("request-stopped", stopped()));
        }
        let is_strict = presented.token.is_some_and(|token| token.flags().is_strict);
        if let Some(invalid) = presented.invalid.filter(|_| is_enforced || is_strict) {
            return Err(Refusal::by_rule("invalid-chain", invalid.failure()));
        }
        if let Some(origin) = hop.origin().filter(|_| hop.callers.len() > 1)
            && case.needs(Step::OriginKey)
            && self.check_api_key(origin).is_err()
        {
            let message = format!("the API key of `{}` is no longer valid", origin.name());
            let failure = Failure::new(FailureKind::Denied, message);
            return Err(Refusal::by_rule("invalid-chain", failure));
        }
        if is_enforced && case.needs(Step::ActAlone) {
            self.check_lone_agent(hop, agent, target)?;
        }
        let mut within_limits = agent.map_or(Ok(()), |agent| settings.check_chain(hop, agent));
        if within_limits.is_ok() && hop.parent.is_some() {
            let count = calls.count_repeat(hop, target);
            within_limits = settings.check_repeats(hop, target, count);
        }
        within_limits.map_err(|failure| Refusal::by_rule("loop-limit", failure))
    }

    /// An agent that dropped its chain would otherwise begin a request with all its own rights.
    fn check_lone_agent(
        &self,
        hop: &Hop,
        agent: Option<&Agent>,
        target: &str,
    ) -> Result<(), Refusal> {
        let Some(lone) = hop.lone_agent() else {
            return Ok(());
        };
        let resource = agent.map_or(Resource::Mesh, Resource::Agent);
        let request = PolicyRequest::new(Action::ActAlone, resource);
        let decision = self.evaluate_all(lone, &[request])?.pop();
        let decision = decision.unwrap_or_else(PolicyDecision::none);
        if decision.allowed {
            return Ok(());
        }
        let name = lone.name();
        let message = format!("`{name}` may not use `{target}` without a caller to act for");
        let failure = Failure::new(FailureKind::Denied, message).hint(format!(
            "have `{name}` pass on the `baggage` header of the call that it serves, or permit it \
             `act-alone` in a policy"
        ));
        Err(Refusal::new(decision, failure))
    }

    /// Issues the token that `agent` gets with this call.
    pub(crate) fn open_chain(&self, interaction: &mut Interaction, agent: &Agent) {
        let delegation = &self.delegation;
        let Some(hop) = interaction.context.trace.hop.clone() else {
            return;
        };
        let settings = &delegation.settings;
        let token = delegation.calls.issue(Flags {
            is_strict: settings.is_enforced
                || settings.charges_origin
                || hop.is_enforced
                || hop.account.is_some(),
            is_from_nucleus: delegation.role == Role::Nucleus,
        });
        let guard =
            (delegation.calls).open(token, hop, Callee::of(agent), interaction.context.began_ms);
        self.control.call_opened(&guard.call);
        interaction.context.trace.token = Some(token);
        interaction.open_call = Some(Arc::new(guard));
    }
}

/// The failure of a call whose request was stopped.
pub(crate) fn stopped() -> Failure {
    Failure::new(FailureKind::Denied, "this request has been stopped")
        .hint("the audit trail says who stopped it; do not retry")
        .fact("chain", "STOPPED")
}
