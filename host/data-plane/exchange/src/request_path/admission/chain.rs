//! Applies the rules of delegation to a call that would set an agent, a tool or a model to work.
//! Lists and reads of tasks are exempt, so an agent can start up and clean up without a user.

use super::policy::{Authorizer, Granted, grant_command};
use crate::request_path::arrival::follow_up;
use crate::request_path::{AuditContext, Presented, Refusal};
use kgents_codecs::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_ports::delegation::{CallGuard, Callee, Delegation, End, Flags, Hop, Invalid, Role};
use kgents_ports::{Action, DependsOn, PolicyDecision, PolicyRequest, Resource, bug};
use kgents_types::audit::ActionType;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Call, Failure, FailureKind};

/// A call's place in its chain of callers.
pub(super) struct Link<'a> {
    pub hop: &'a Hop,
    presented: &'a Presented,
    /// The target's name in the audit event.
    target: &'a str,
    /// The target, unless it is a model.
    agent: Option<&'a Agent>,
    /// The target's tool, if the call is for one.
    tool: Option<&'a str>,
    /// The decision that permits the call.
    permit: Option<&'a PolicyDecision>,
}

impl<'a> Link<'a> {
    /// The place of a call whose target is known.
    pub fn of(context: &'a AuditContext, agent: Option<&'a Agent>) -> Result<Self, Failure> {
        Ok(Self {
            hop: context.trace.hop.as_deref().ok_or_else(|| bug())?,
            presented: &context.caller.presented,
            target: &context.action.target,
            agent,
            tool: context.action.tool.as_deref(),
            permit: context.decision.judgement.as_ref(),
        })
    }

    fn is_enforced(&self, delegation: &Delegation) -> bool {
        delegation.settings.is_enforced
            || self.hop.is_enforced
            || self
                .agent
                .is_some_and(|agent| enforces_delegation(&agent.card.labels))
    }
}

/// Refuses a damaged chain. A sidecar also refuses work below a cancelled task, which the nucleus
/// could not tell from a relayed token.
pub(crate) fn check_arriving(role: Role, context: &AuditContext) -> Result<(), Refusal> {
    let presented = &context.caller.presented;
    if presented.invalid == Some(Invalid::Changed) {
        return Err(invalid_chain(Invalid::Changed));
    }
    let is_cancelled = presented
        .ended
        .as_ref()
        .is_some_and(|ended| ended.end == End::Cancelled);
    let is_work = matches!(context.action.kind, ActionType::Invoke | ActionType::Infer);
    if is_cancelled && is_work && role == Role::Outbound {
        Err(ended(End::Cancelled))
    } else {
        Ok(())
    }
}

/// Refuses a call with an invalid chain, of a stopped request, or below a cancelled task. Work that
/// outlives its chain passes if its agent may act alone.
pub(super) fn check(
    delegation: &Delegation,
    authorizer: Authorizer<'_>,
    link: &Link<'_>,
) -> Result<(), Refusal> {
    let hop = link.hop;
    if let Some(end) = delegation
        .calls
        .end_of(hop)
        .filter(|_| hop.parent.is_some())
    {
        return Err(ended(end));
    }
    let caller = hop.callers.last().filter(|caller| caller.is_identified());
    let is_user = caller.is_some_and(|caller| caller.kind() == PrincipalKind::User);
    if needs_act_alone(link.presented, link.is_enforced(delegation), is_user)? {
        check_lone_agent(authorizer, link).map_err(|lone| {
            let failure = Invalid::Ended.failure();
            let hints = [failure.hint.clone(), lone.failure.hint];
            let hint = hints
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(". Or ");
            Refusal::by_rule("invalid-chain", failure.hint(hint))
        })?;
    }
    Ok(())
}

/// Under enforcement, refuses an agent that calls for no user, unless a policy allows that.
pub(super) fn check_act_alone(
    delegation: &Delegation,
    authorizer: Authorizer<'_>,
    link: &Link<'_>,
) -> Result<(), Refusal> {
    if link.is_enforced(delegation) {
        check_lone_agent(authorizer, link)?;
    }
    Ok(())
}

/// Refuses a chain that is too deep, or that visits or calls its target too often. Counts the call.
pub(super) fn check_loop(delegation: &Delegation, link: &Link<'_>) -> Result<(), Refusal> {
    let Delegation {
        settings, calls, ..
    } = delegation;
    let refusal = |failure| Refusal::by_rule("loop-limit", failure);
    if let Some(agent) = link.agent {
        settings.check_chain(link.hop, agent).map_err(refusal)?;
    }
    if link.hop.parent.is_some() {
        let count = calls.count_repeat(link.hop, link.target);
        settings
            .check_repeats(link.hop, link.target, count)
            .map_err(refusal)?;
    }
    Ok(())
}

/// An agent that dropped its chain would otherwise begin a request with all its own rights.
fn check_lone_agent(authorizer: Authorizer<'_>, link: &Link<'_>) -> Result<(), Refusal> {
    let Some(lone) = link.hop.lone_agent() else {
        return Ok(());
    };
    // A model call needs no permit of the earlier callers.
    if link.agent.is_none() && link.hop.callers.last() != Some(lone) {
        return Ok(());
    }
    let resource = link.agent.map_or(Resource::Mesh, Resource::Agent);
    let request = PolicyRequest::new(Action::ActAlone, resource);
    let decision = authorizer.evaluate_all(lone, &[request])?.pop();
    let decision = decision.unwrap_or_else(PolicyDecision::none);
    if decision.allowed {
        return Ok(());
    }
    let name = lone.display_name();
    let target = link.target;
    let message = format!("`{name}` may not use `{target}` without a caller to act for");
    // A grant would lift a policy's conditions on tools or on acting alone.
    let has_conditions = !decision.checked.is_empty()
        || !decision.conditional_permits.is_empty()
        || link
            .permit
            .is_some_and(|permit| permit.depends_on != DependsOn::Agent);
    let remedy = if has_conditions {
        "permit it `act-alone` in a policy".to_owned()
    } else {
        let command = match link.agent {
            Some(agent) => grant_command(lone, Granted::Agent(link.tool), &agent.name),
            None => grant_command(lone, Granted::Model, target.trim_start_matches("model:")),
        };
        format!("run `{command}`")
    };
    let failure = Failure::new(FailureKind::Denied, message).hint(format!(
        "have `{name}` pass on the `baggage` header of the call that it serves; for work of its own, \
         {remedy}"
    ));
    let failure = failure.fact(kgents_types::cause::ACTION, Action::ActAlone.name());
    Err(Refusal::new(decision, failure))
}

/// Issues the token that `agent` gets with this call. It is valid while the guard lives.
pub(crate) fn issue_token(
    delegation: &Delegation,
    context: &mut AuditContext,
    call: &Call,
    agent: &Agent,
) -> Option<CallGuard> {
    let Delegation {
        settings,
        role,
        calls,
    } = delegation;
    let hop = context.trace.hop.clone()?;
    let flags = Flags {
        is_strict: settings.is_enforced
            || settings.charges_origin
            || hop.is_enforced
            || hop.account.is_some(),
        is_from_nucleus: *role == Role::Nucleus,
        is_restricted: hop.is_restricted(),
        is_finished: false,
    };
    let token = calls.issue_for(&hop.request, flags);
    let guard = calls.open(token, hop, Callee::of(agent), context.timing.began_ms);
    if let Some(task) = follow_up::task_of(call) {
        guard.call.set_continued_task(task);
    }
    context.trace.token = Some(token);
    Some(guard)
}

/// Decides about a chain that was not accepted. Returns whether the call is background work, which
/// runs as the agent's own only with `act-alone`.
fn needs_act_alone(
    presented: &Presented,
    is_enforced: bool,
    is_user: bool,
) -> Result<bool, Refusal> {
    let end = presented.ended.as_ref().map(|ended| ended.end);
    if let Some(end @ (End::Stopped | End::Cancelled)) = end {
        return Err(ended(end));
    }
    let Some(invalid) = presented.invalid else {
        return Ok(false);
    };
    let flags = presented.token.map(|token| token.flags());
    // The call would escape restrictions that this process no longer knows.
    if end.is_none() && flags.is_some_and(|flags| flags.is_restricted) {
        return Err(invalid_chain(invalid));
    }
    // The user's request is still open, so the call would escape her limit.
    let has_user_limit = presented
        .ended
        .as_ref()
        .is_some_and(|ended| ended.has_user_limit);
    if has_user_limit && invalid != Invalid::Ended {
        return Err(invalid_chain(invalid));
    }
    // Only agents get chains, so a user's unknown one is another mesh's. Her call begins a request.
    if is_user && invalid == Invalid::Ended && end.is_none() {
        return Ok(false);
    }
    if !is_enforced && !flags.is_some_and(|flags| flags.is_strict) {
        return Ok(false);
    }
    // An unknown token may be that of a cancelled task.
    let is_finished = end.map_or(flags.is_some_and(|flags| flags.is_finished), |end| {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_ports::delegation::Settings;

    fn delegation(settings: Settings) -> Delegation {
        Delegation::of_nucleus(settings).unwrap()
    }

    #[test]
    fn a_call_of_a_stopped_request_is_refused() {
        let delegation = delegation(Settings::default());
        let context = context(&send(message()), &[ada(), planner()]);
        let link = Link::of(&context, None).unwrap();
        let check = || check(&delegation, Authorizer(&FakePolicy(None)), &link);
        check().unwrap();
        assert!(delegation.calls.stop(REQUEST, None, 0));
        assert_eq!(check().unwrap_err().policy(), Some("request-stopped"));
    }

    #[test]
    fn an_invalid_chain_is_refused_only_under_enforcement() {
        let mut context = context(&send(message()), &[planner()]);
        context.caller.presented.invalid = Some(Invalid::Foreign);
        let link = Link::of(&context, None).unwrap();
        let check = |is_enforced| {
            let delegation = delegation(Settings {
                is_enforced,
                ..Settings::default()
            });
            check(&delegation, Authorizer(&FakePolicy(None)), &link)
        };
        check(false).unwrap();
        assert_eq!(check(true).unwrap_err().policy(), Some("invalid-chain"));
    }

    #[test]
    fn under_enforcement_an_agent_needs_a_user_or_a_policy() {
        let delegation = delegation(Settings {
            is_enforced: true,
            ..Settings::default()
        });
        let check = |callers: &[_], forbidden| {
            let context = context(&send(message()), callers);
            let link = Link::of(&context, None).unwrap();
            check_act_alone(&delegation, Authorizer(&FakePolicy(forbidden)), &link)
        };
        check(&[ada(), planner()], Some(Action::ActAlone)).unwrap();
        check(&[planner()], None).unwrap();
        assert_eq!(
            check(&[planner()], Some(Action::ActAlone))
                .unwrap_err()
                .policy(),
            Some("no")
        );
    }

    #[test]
    fn a_call_that_is_repeated_too_often_is_a_loop() {
        let delegation = delegation(Settings {
            repeats_max: 1,
            ..Settings::default()
        });
        let context = context(&send(message()), &[ada(), planner()]);
        let agent = agent();
        let link = Link::of(&context, Some(&agent)).unwrap();
        check_loop(&delegation, &link).unwrap();
        assert_eq!(
            check_loop(&delegation, &link).unwrap_err().policy(),
            Some("loop-limit")
        );
    }

    #[test]
    fn a_token_is_valid_while_its_guard_lives() {
        let delegation = delegation(Settings::default());
        let call = send(message());
        let mut context = context(&call, &[ada()]);
        let guard = issue_token(&delegation, &mut context, &call, &agent());
        let token = context.trace.token.unwrap();
        assert!(delegation.calls.get(token).is_some());
        drop(guard);
        assert!(delegation.calls.get(token).is_none());
    }
}
