//! Authorization: evaluates policies for a request and turns a denial into a failure.

use crate::request_path::{AuditContext, Refusal};
use kgents_directory::{Agent, unknown};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Catalog, Policy, PolicyDecision, PolicyRequest, Resource, bug};
use kgents_types::caller::{PrincipalKind, shell_word};
use kgents_types::cause::ACTION;
use kgents_types::{Failure, FailureKind, Target};
use std::sync::Arc;

/// Evaluates the policies for a call. It records nothing but the time that this takes.
#[derive(Clone, Copy)]
pub struct Authorizer<'a>(pub(crate) &'a dyn Policy);

impl Authorizer<'_> {
    /// Returns the decision that allows `request`. `resource_name` appears in a denial.
    pub fn check(
        self,
        context: &AuditContext,
        principal: &Principal,
        request: PolicyRequest<'_>,
        resource_name: &str,
    ) -> Result<PolicyDecision, Refusal> {
        let action = request.action;
        let [decision] = self.evaluate(context, principal, [request])?;
        unless_denied(decision, principal, action, resource_name)
    }

    /// Returns the decision that allows `action` on `agent`. An agent that the caller may not list
    /// is reported as unknown.
    pub(crate) fn check_agent(
        self,
        context: &AuditContext,
        principal: &Principal,
        agent: &Agent,
        action: Action,
    ) -> Result<PolicyDecision, Refusal> {
        let requests =
            [Action::List, action].map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
        let [list, decision] = self.evaluate(context, principal, requests)?;
        if !list.allowed {
            return Err(unlisted(context, list, principal, &agent.name));
        }
        if decision.allowed {
            return Ok(decision);
        }
        let target = (agent.name.as_str(), context.action.tool.as_deref());
        let failure = denied_tool(principal, action, target, Some(&decision));
        Err(Refusal::new(decision, failure))
    }

    /// Returns the agent that `target` names, if the caller may list it.
    pub(crate) fn find_visible(
        self,
        catalog: &dyn Catalog,
        context: &AuditContext,
        principal: &Principal,
        target: &Target,
    ) -> Result<(Arc<Agent>, PolicyDecision), Refusal> {
        let Target::Agent(name) = target else {
            return Err(bug().into());
        };
        let directory = catalog.directory();
        let agent = directory.agent(name).ok_or_else(|| unknown(name))?;
        let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
        match self.evaluate(context, principal, [request])? {
            [decision] if decision.allowed => Ok((Arc::clone(agent), decision)),
            [decision] => Err(unlisted(context, decision, principal, name)),
        }
    }

    /// Evaluates policy requests in one batch, as a span of the call.
    pub(crate) fn evaluate<const N: usize>(
        self,
        context: &AuditContext,
        principal: &Principal,
        requests: [PolicyRequest<'_>; N],
    ) -> Result<[PolicyDecision; N], Failure> {
        let start = context.timing.start_step();
        let mut decisions = self.evaluate_all(principal, &requests)?.into_iter();
        context.timing.end_step("policy.evaluate", start);
        Ok(requests.map(|_| decisions.next().unwrap_or_else(PolicyDecision::none)))
    }

    /// Evaluates several policy requests in one batch.
    pub fn evaluate_all(
        self,
        principal: &Principal,
        requests: &[PolicyRequest<'_>],
    ) -> Result<Vec<PolicyDecision>, Failure> {
        let _span = tracing::debug_span!("policy.evaluate", asks = requests.len()).entered();
        self.0.judge(principal, requests)
    }

    /// Whether any policy reads a tool, prompt or resource.
    pub(crate) fn has_tool_rules(self) -> bool {
        self.0.has_tool_rules()
    }
}

/// Refuses a caller that may not list `agent`, which it then takes for unknown. An agent that is refused
/// only for its user knows the target, and learns the reason.
fn unlisted(
    context: &AuditContext,
    decision: PolicyDecision,
    principal: &Principal,
    agent: &str,
) -> Refusal {
    if !decision.denies_origin {
        return Refusal::hiding(decision, agent);
    }
    let target = (agent, context.action.tool.as_deref());
    let mut failure = denied_tool(principal, Action::List, target, Some(&decision));
    let user = denied_caller(principal, Some(&decision));
    failure.message = format!("{user} may not use `{agent}`");
    Refusal::new(decision, failure)
}

/// The kind of target that a grant opens.
#[derive(Clone, Copy)]
pub(crate) enum Granted<'a> {
    /// An agent, or only this tool of it.
    Agent(Option<&'a str>),
    Model,
}

/// The command that gives `caller` access to `target`.
pub(crate) fn grant_command(caller: &Principal, granted: Granted<'_>, target: &str) -> String {
    let caller = match (caller.home_cluster(), caller.kind()) {
        (Some(home), _) => format!("--group cluster.{}", home.name),
        (None, PrincipalKind::Agent) => format!("--calling-agent {}", shell_word(caller.name())),
        (None, _) => format!("--user {}", shell_word(&caller.display_name())),
    };
    let target = shell_word(target);
    let target = match granted {
        Granted::Agent(None) => format!("--agent {target}"),
        Granted::Agent(Some(tool)) => format!("--agent {target} --tools {}", shell_word(tool)),
        Granted::Model => format!("--model {target}"),
    };
    format!("kgents access grant {caller} {target}")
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
    denied_tool(principal, action, (resource_name, None), decision)
}

/// Like [`denied`]. If the call is for one tool of the resource, the hint advises a grant of only that.
fn denied_tool(
    principal: &Principal,
    action: Action,
    (resource_name, tool): (&str, Option<&str>),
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
    if let Some(hint) = decision.and_then(PolicyDecision::condition_hint) {
        return failure.hint(hint);
    }
    let granted = match action {
        Action::List | Action::Route | Action::Invoke => Granted::Agent(tool),
        Action::Infer => Granted::Model,
        _ => return failure.hint("add a policy in policies/ that permits it"),
    };
    let caller = subject_of(principal, decision);
    // A grant would lift the condition of a policy that is in scope.
    if caller.is_identified() && decision.is_some_and(|decision| decision.checked.is_empty()) {
        let command = grant_command(caller, granted, resource_name);
        failure.hint(format!(
            "no policy permits it; an operator can run `{command}`"
        ))
    } else {
        failure.hint(ASK_WHY)
    }
}

/// The hint of a denial whose remedy depends on the policies' conditions.
pub(crate) const ASK_WHY: &str =
    "no policy permits it; `kgents why` shows an operator which grant or condition is missing";

/// The caller that a decision denies: `principal`, or the one for whom it works.
fn subject_of<'a>(principal: &'a Principal, decision: Option<&PolicyDecision>) -> &'a Principal {
    match decision.filter(|decision| decision.denies_origin) {
        Some(decision) if decision.is_forbidden() => {
            principal.former_user().unwrap_or(principal.origin())
        }
        Some(_) => principal.origin(),
        None => principal,
    }
}

/// Names the caller that a decision denies, as the subject of a sentence.
pub(crate) fn denied_caller(principal: &Principal, decision: Option<&PolicyDecision>) -> String {
    let name = principal.display_name();
    let origin = subject_of(principal, decision).display_name();
    if decision.is_some_and(|decision| decision.denies_origin) {
        format!("`{origin}`, on whose behalf `{name}` calls,")
    } else {
        format!("`{name}`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;

    fn check(forbidden: Option<Action>) -> Result<PolicyDecision, Refusal> {
        let context = context(&send(message()), &[ada()]);
        Authorizer(&FakePolicy(forbidden)).check_agent(&context, &ada(), &agent(), Action::Invoke)
    }

    #[test]
    fn a_permitted_call_passes_with_its_policy() {
        assert_eq!(&*check(None).unwrap().policy, "yes");
    }

    #[test]
    fn a_denial_names_the_caller_as_people_know_her() {
        let refusal = check(Some(Action::Invoke)).unwrap_err();
        assert_eq!(refusal.policy(), Some("no"));
        assert_eq!(
            refusal.failure.message,
            "`ada@example.com` may not invoke `helper`"
        );
    }

    #[test]
    fn the_refusal_of_a_tool_advises_a_grant_of_only_that_tool() {
        let user = Principal::parse("spiffe://home/users/fay_40example.com", "home").unwrap();
        let target = ("notes", Some("read"));
        let failure = denied_tool(&user, Action::List, target, Some(&PolicyDecision::none()));
        let command = "`kgents access grant --user fay@example.com --agent notes --tools read`";
        assert!(
            failure.hint.as_ref().unwrap().ends_with(command),
            "{failure:?}"
        );
    }

    #[test]
    fn an_agent_that_may_not_be_listed_is_unknown() {
        assert_eq!(
            check(Some(Action::List)).unwrap_err().failure,
            unknown(AGENT)
        );
    }
}
