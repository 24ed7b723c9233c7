//! Applies the rules of delegation to a call that would set an agent, a tool or a model to work.
//! Lists and reads of tasks are exempt, so an agent can start up and clean up without a user.

use std::sync::Arc;

use kgents_a2a::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_types::{Failure, FailureKind};

use super::{Exchange, Interaction, bug};
use kgents_ports::delegation::{Amount, Callee, Flags, Hop, Role};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};

impl Exchange {
    /// Refuses a call with an invalid chain, of a stopped request, in a loop, or by an agent that may
    /// not act alone. Without `agent`, the target is a model.
    pub fn admit(
        &self,
        interaction: &mut Interaction,
        agent: Option<&Agent>,
    ) -> Result<(), Failure> {
        let hop = interaction.trace.hop.clone().ok_or_else(bug)?;
        let (settings, calls) = (&self.delegation.settings, &self.delegation.calls);
        let is_enforced = settings.is_enforced
            || hop.is_enforced
            || agent.is_some_and(|agent| enforces_delegation(&agent.card.labels));
        let presented = &interaction.presented;
        if presented.is_stopped || (hop.parent.is_some() && calls.is_stopped(&hop.request)) {
            return Err(interaction.refuse("request-stopped", stopped()));
        }
        let is_strict = presented.token.is_some_and(|token| token.flags().is_strict);
        if let Some(invalid) = presented.invalid.filter(|_| is_enforced || is_strict) {
            return Err(interaction.refuse("invalid-chain", invalid.failure()));
        }
        if let Some(origin) = hop.origin().filter(|_| hop.callers.len() > 1)
            && self.delegation.role == Role::Nucleus
            && self.check_api_key(origin).is_err()
        {
            let message = format!("the API key of `{}` is no longer valid", origin.name());
            let failure = Failure::new(FailureKind::Denied, message);
            return Err(interaction.refuse("invalid-chain", failure));
        }
        if is_enforced {
            self.check_lone_agent(interaction, &hop, agent)?;
        }
        let mut within_limits = agent.map_or(Ok(()), |agent| settings.check_chain(&hop, agent));
        if within_limits.is_ok() && hop.parent.is_some() {
            let count = calls.count_repeat(&hop, &interaction.target);
            within_limits = settings.check_repeats(&hop, &interaction.target, count);
        }
        within_limits.map_err(|failure| interaction.refuse("loop-limit", failure))
    }

    /// An agent that dropped its chain would otherwise begin a request with all its own rights.
    fn check_lone_agent(
        &self,
        interaction: &mut Interaction,
        hop: &Hop,
        target: Option<&Agent>,
    ) -> Result<(), Failure> {
        let is_decided_here = self.delegation.role != Role::Outbound || hop.callers.len() == 1;
        let Some(lone) = hop.lone_agent().filter(|_| is_decided_here) else {
            return Ok(());
        };
        let resource = target.map_or(Resource::Mesh, Resource::Agent);
        let request = PolicyRequest::new(Action::ActAlone, resource);
        let decision = self.evaluate_all(lone, &[request])?.pop();
        if decision.as_ref().is_some_and(|decision| decision.allowed) {
            return Ok(());
        }
        interaction.judgement = decision;
        let (name, target) = (lone.name(), &interaction.target);
        let message = format!("`{name}` may not use `{target}` without a caller to act for");
        Err(Failure::new(FailureKind::Denied, message).hint(format!(
            "have `{name}` pass on the `baggage` header of the call that it serves, or permit it \
             `act-alone` in a policy"
        )))
    }

    /// The caller whose account pays. Callers from other clusters have none here.
    pub fn payer<'a>(&self, principal: &'a Principal) -> &'a Principal {
        let origin = principal.origin();
        match self.delegation.settings.charges_origin && origin.home_cluster().is_none() {
            true => origin,
            false => principal,
        }
    }

    /// Reserves one call with these tokens and this cost under the request's cap, if it has one.
    pub fn reserve_under_cap(
        &self,
        interaction: &mut Interaction,
        tokens: u64,
        cost_micros: u64,
    ) -> Result<(), Failure> {
        interaction.release_cap();
        let hop = interaction.trace.hop.as_ref();
        let Some(account) = hop.and_then(|hop| hop.account.as_ref()) else {
            return Ok(());
        };
        let amount = Amount {
            calls: 1,
            tokens,
            cost_micros,
        };
        let reserved = account.reserve(amount);
        let reserved = reserved.map_err(|failure| interaction.refuse("request-cap", failure))?;
        interaction.under_cap = Some(reserved);
        Ok(())
    }

    /// Issues the token that `agent` gets with this call.
    pub(super) fn open_chain(&self, interaction: &mut Interaction, agent: &Agent) {
        let delegation = &self.delegation;
        let hop = interaction.trace.hop.clone();
        let Some(hop) = hop.filter(|_| delegation.role != Role::Outbound) else {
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
        let guard = (delegation.calls).open(token, hop, Callee::of(agent), interaction.began_ms);
        self.control.call_opened(&guard.call);
        interaction.trace.token = Some(token);
        interaction.open_call = Some(Arc::new(guard));
    }
}

impl Interaction {
    /// Names the rule that refuses the call in its audit event, in place of a policy.
    pub(super) fn refuse(&mut self, rule: &str, failure: Failure) -> Failure {
        self.judgement = Some(PolicyDecision {
            policy: rule.into(),
            ..PolicyDecision::none()
        });
        failure
    }
}

/// The failure of a call whose request was stopped.
pub(super) fn stopped() -> Failure {
    Failure::new(FailureKind::Denied, "this request has been stopped")
        .hint("the audit trail says who stopped it; do not retry")
        .fact("chain", "STOPPED")
}
