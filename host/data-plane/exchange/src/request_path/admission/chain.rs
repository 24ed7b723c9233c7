//! Applies the rules of delegation to a call that would set an agent, a tool or a model to work.
//! Lists and reads of tasks are exempt, so an agent can start up and clean up without a user.

use super::exemptions::{Case, Step};
use crate::request_path::arrival::follow_up;
use crate::request_path::{AuditContext, Exchange, Interaction, Presented, Refusal};
use kgents_ports::bug;
use kgents_types::audit::ActionType;
use std::sync::Arc;

use kgents_codecs::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_types::{Call, Failure, FailureKind};

use kgents_ports::delegation::{Callee, End, Flags, Hop, Invalid, Role};
use kgents_ports::{Action, PolicyDecision, PolicyRequest, Resource};

impl Exchange {
    /// Refuses a damaged chain. A sidecar also refuses work below a cancelled task, which the nucleus
    /// could not tell from a relayed token.
    pub(crate) fn check_arriving_chain(&self, context: &AuditContext) -> Result<(), Refusal> {
        let presented = &context.caller.presented;
        if presented.invalid == Some(Invalid::Changed) {
            return Err(invalid_chain(Invalid::Changed));
        }
        let is_cancelled = presented
            .ended
            .as_ref()
            .is_some_and(|it| it.end == End::Cancelled);
        let is_work = matches!(context.action.kind, ActionType::Invoke | ActionType::Infer);
        if is_cancelled && is_work && self.delegation.role == Role::Outbound {
            Err(ended(End::Cancelled))
        } else {
            Ok(())
        }
    }

    /// Refuses a call with an invalid chain, of a stopped request, in a loop, or by an agent that may
    /// not act alone. Without `agent`, the target is a model.
    pub(super) fn check_chain(
        &self,
        interaction: &Interaction,
        agent: Option<&Agent>,
        case: Case,
    ) -> Result<(), Refusal> {
        let context = &interaction.context;
        let hop = context.trace.hop.as_deref().ok_or_else(|| bug())?;
        let target = &context.action.target;
        let settings = &self.delegation.settings;
        let calls = &self.delegation.calls;
        let is_enforced = settings.is_enforced
            || hop.is_enforced
            || agent.is_some_and(|agent| enforces_delegation(&agent.card.labels));
        let presented = &context.caller.presented;
        if let Some(end) = calls.end_of(hop).filter(|_| hop.parent.is_some()) {
            return Err(ended(end));
        }
        if needs_act_alone(presented, is_enforced)? {
            let checked = self.check_lone_agent(hop, agent, target);
            checked.map_err(|_| invalid_chain(Invalid::Ended))?;
        }
        let origin = hop.origin().filter(|_| hop.callers.len() > 1);
        if let Some(Err(removed)) = origin.map(|origin| self.check_user(origin)) {
            // The agent's own credential is valid, so it must not get 401.
            let failure = Failure::new(FailureKind::Denied, removed.message);
            return Err(Refusal::by_rule("invalid-chain", failure));
        }
        if let Some(origin) = origin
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
        let failure = failure.fact(kgents_types::cause::ACTION, Action::ActAlone.name());
        Err(Refusal::new(decision, failure))
    }

    /// Issues the token that `agent` gets with this call.
    pub(crate) fn open_chain(&self, interaction: &mut Interaction, call: &Call, agent: &Agent) {
        let delegation = &self.delegation;
        let Some(hop) = interaction.context.trace.hop.clone() else {
            return;
        };
        let settings = &delegation.settings;
        let token = delegation.calls.issue_for(
            &hop.request,
            Flags {
                is_strict: settings.is_enforced
                    || settings.charges_origin
                    || hop.is_enforced
                    || hop.account.is_some(),
                is_from_nucleus: delegation.role == Role::Nucleus,
                is_restricted: hop.is_restricted(),
                is_finished: false,
            },
        );
        let guard = (delegation.calls).open(
            token,
            hop,
            Callee::of(agent),
            interaction.context.timing.began_ms,
        );
        if let Some(task) = follow_up::task_of(call) {
            guard.call.set_continued_task(task);
        }
        self.control.call_opened(&guard.call);
        interaction.context.trace.token = Some(token);
        interaction.open_call = Some(Arc::new(guard));
    }
}

/// Decides about a chain that was not accepted. Returns whether the call is background work, which
/// runs as the agent's own only with `act-alone`.
fn needs_act_alone(presented: &Presented, is_enforced: bool) -> Result<bool, Refusal> {
    let end = presented.ended.as_ref().map(|it| it.end);
    if let Some(end @ (End::Stopped | End::Cancelled)) = end {
        return Err(ended(end));
    }
    let Some(invalid) = presented.invalid else {
        return Ok(false);
    };
    let flags = presented.token.map(|token| token.flags());
    // The call would escape restrictions that this process no longer knows.
    if end.is_none() && flags.is_some_and(|it| it.is_restricted) {
        return Err(invalid_chain(invalid));
    }
    if !is_enforced && !flags.is_some_and(|it| it.is_strict) {
        return Ok(false);
    }
    // An unknown token may be that of a cancelled task.
    let is_finished = end.map_or(flags.is_some_and(|it| it.is_finished), |end| {
        end == End::Finished
    });
    if invalid == Invalid::Ended && is_finished {
        Ok(true)
    } else {
        Err(invalid_chain(invalid))
    }
}

fn invalid_chain(invalid: Invalid) -> Refusal {
    Refusal::by_rule("invalid-chain", invalid.failure())
}

/// The refusal of a call whose request was stopped, or that a cancelled task has caused.
pub(crate) fn ended(end: End) -> Refusal {
    let (rule, message, fact) = match end {
        End::Cancelled => (
            "task-cancelled",
            "the task that caused this call has been cancelled",
            "CANCELLED",
        ),
        _ => (
            "request-stopped",
            "this request has been stopped",
            "STOPPED",
        ),
    };
    let failure = Failure::new(FailureKind::Denied, message)
        .hint(format!(
            "the audit trail says who {} it; do not retry",
            fact.to_lowercase()
        ))
        .fact("chain", fact);
    Refusal::by_rule(rule, failure)
}
