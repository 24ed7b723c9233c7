//! Checks actions against the manifest, and builds the policy requests that authorize them.

use super::length;
use crate::reflexes::deployed::{Activation, Refusal};
use crate::reflexes::matched::Matched;
use crate::reflexes::owner::Owner;
use crate::reflexes::permissions::how_to_permit;
use kgents_directory::{Agent, Directory};
use kgents_engine::reflexes::kubernetes::{self, Operation};
use kgents_engine::reflexes::{self as wit, Action, LimitTarget, Manifest, ReflexAction};
use kgents_ports::{Action as PolicyAction, PolicyRequest, Resource};
use std::sync::Arc;

/// Checks that the manifest declares every action and counter, and returns the kinds of action. A
/// guard may always deny, because the host does that for it when it fails.
pub(super) fn declared(manifest: &Manifest, actions: &[Action]) -> Result<Matched, Refusal> {
    let mut matched = Matched::default();
    for action in actions {
        let required_action = reflex_action(action);
        if required_action != ReflexAction::Deny || !manifest.is_guard() {
            check_declared(manifest, required_action)?;
        }
        matched.add_action(required_action);
        let Action::Count(count) = action else {
            continue;
        };
        if !manifest.counts.contains(&count.name) {
            return Err(Refusal::violation("undeclared counter"));
        }
    }
    Ok(matched)
}

pub(super) fn check_declared(manifest: &Manifest, action: ReflexAction) -> Result<(), Refusal> {
    if manifest.may.contains(&action) {
        Ok(())
    } else {
        Err(Refusal::violation(format!("undeclared action {action:?}")))
    }
}

fn reflex_action(action: &Action) -> ReflexAction {
    match action {
        Action::Emit(emission) => {
            kubernetes::reflex_action(&emission.kind).unwrap_or(ReflexAction::Emit)
        }
        Action::Call(_) => ReflexAction::Call,
        Action::Route(_) => ReflexAction::Route,
        Action::Allow => ReflexAction::Allow,
        Action::Deny(_) => ReflexAction::Deny,
        Action::Limit(_) => ReflexAction::Limit,
        Action::Mark(_) => ReflexAction::Mark,
        Action::Log(_) => ReflexAction::Log,
        Action::Count(_) => ReflexAction::Count,
    }
}

/// Appends the policy requests that authorize `action`.
pub(super) fn policy_requests<'a>(
    action: &'a Action,
    activation: &'a Activation<'_>,
    directory: &'a Directory,
    requests: &mut Vec<PolicyRequest<'a>>,
) -> Result<(), Refusal> {
    let agent = |name: &str| -> Result<Resource<'a>, Refusal> {
        let known: Option<&'a Arc<Agent>> = directory.agent(name);
        known
            .map(|agent| Resource::Agent(agent))
            .ok_or_else(|| Refusal::new(format!("no agent is named `{name}`")))
    };
    let wit::Cause::Request(request) = &activation.stimulus.cause else {
        if matches!(action, Action::Route(_) | Action::Allow | Action::Deny(_)) {
            return Err(Refusal::violation(
                "`route`, `allow` and `deny` require a request trigger",
            ));
        }
        return standalone_policy_requests(action, agent, requests);
    };
    match action {
        Action::Route(name) => requests.push(PolicyRequest::new(PolicyAction::Lead, agent(name)?)),
        Action::Allow | Action::Deny(_) => {
            // A request for an unknown agent can be denied too.
            let target = request.target.as_deref();
            let target = target.and_then(|name| directory.agent(name));
            let target = target.map_or(Resource::Mesh, |agent| Resource::Agent(agent));
            requests.push(PolicyRequest::new(PolicyAction::Screen, target));
        }
        _ => return standalone_policy_requests(action, agent, requests),
    }
    Ok(())
}

/// Like [`policy_requests`], for actions that do not need a request trigger.
fn standalone_policy_requests<'a>(
    action: &'a Action,
    agent: impl Fn(&str) -> Result<Resource<'a>, Refusal>,
    requests: &mut Vec<PolicyRequest<'a>>,
) -> Result<(), Refusal> {
    match action {
        // The exchange authorizes a proposal, based on the proposal's target.
        Action::Emit(emission) if emission.kind == kubernetes::PROPOSE => {}
        Action::Emit(emission) => {
            let target = emission.target.as_deref();
            let payload = emission.payload.as_deref().unwrap_or_default();
            requests.push(
                match Operation::decode(&emission.kind, payload.as_bytes()) {
                    Some(operation) => {
                        let operation = operation
                            .map_err(|error| Refusal::new(kgents_types::error_chain(&error)))?;
                        kubernetes_request(&operation, agent(target.unwrap_or_default())?)
                    }
                    None => PolicyRequest::emit(&emission.kind, target, emission.intensity),
                },
            );
        }
        Action::Call(message) => {
            requests.push(PolicyRequest::new(
                PolicyAction::List,
                agent(&message.agent)?,
            ));
            requests.push(PolicyRequest::new(
                PolicyAction::Invoke,
                agent(&message.agent)?,
            ));
        }
        Action::Limit(limit) => {
            length("limit.for", limit.lasts)?;
            let target = limit.agent.as_deref().map(LimitTarget::parse);
            let target = target.and_then(LimitTarget::agent).map(agent).transpose()?;
            requests.push(PolicyRequest::new(
                PolicyAction::Limit,
                target.unwrap_or(Resource::Mesh),
            ));
        }
        Action::Mark(mark) => {
            length("mark.for", mark.lasts)?;
            requests.push(PolicyRequest::new(PolicyAction::Mark, agent(&mark.agent)?));
        }
        Action::Log(_) | Action::Count(_) => {
            requests.push(PolicyRequest::new(PolicyAction::Report, Resource::Mesh));
        }
        Action::Route(_) | Action::Allow | Action::Deny(_) => {}
    }
    Ok(())
}

/// Refuses an action of a tenant's reflex that would affect anything but that tenant's agents,
/// even if policies permit it.
pub(super) fn check_tenant_scope(
    owner: &Owner,
    request: &PolicyRequest<'_>,
    directory: &Directory,
) -> Result<(), Refusal> {
    let Some(tenant) = owner.tenant() else {
        return Ok(());
    };
    let affected = match (request.action, &request.resource) {
        // A call is authorized like any other caller's, and a report affects only the reflex itself.
        (PolicyAction::List | PolicyAction::Invoke | PolicyAction::Report, _) => return Ok(()),
        (_, Resource::Agent(agent)) => Some(*agent),
        _ => request
            .target
            .and_then(|name| directory.agent(name))
            .map(|agent| &**agent),
    };
    if affected.is_some_and(|agent| owner.governs(agent)) {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "the action `{}` must name an agent of the namespace `{tenant}`",
        request.action.name()
    )))
}

/// The policy request that authorizes a Kubernetes action on an agent.
pub fn kubernetes_request<'a>(operation: &Operation, agent: Resource<'a>) -> PolicyRequest<'a> {
    match operation {
        Operation::Event { .. } => PolicyRequest::new(PolicyAction::RecordEvent, agent),
        Operation::Annotate { .. } => PolicyRequest::new(PolicyAction::Annotate, agent),
        Operation::Scale { replicas } => PolicyRequest {
            replicas: Some(*replicas),
            ..PolicyRequest::new(PolicyAction::Scale, agent)
        },
    }
}

/// Explains a denial, and suggests a policy that would permit the action.
pub(super) fn denial_message(reflex: &str, request: &PolicyRequest<'_>, policy: &str) -> String {
    let action = request.action.name();
    let resource = match &request.resource {
        Resource::Agent(agent) => format!("resource == Agent::\"{}\"", agent.name),
        Resource::Pheromone(kind) => format!("resource == Pheromone::\"{kind}\""),
        _ => "resource".to_owned(),
    };
    format!(
        "{policy} denies the action `{action}`; {}: permit (principal == Reflex::\"{reflex}\", \
         action == Action::\"{action}\", {resource});",
        how_to_permit(reflex)
    )
}
