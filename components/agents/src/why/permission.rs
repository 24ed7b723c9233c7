//! Says what would permit a call that the policies denied. It never advises a grant that would lift
//! the condition of a policy.

use kgents_caller::{
    CallerRef, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, PrincipalKind, shell_word,
};

use super::advice;
use super::diagnosis::{conditional_permits, listed, principal_kind, principal_name};
use crate::bindings::explaining::{Advice, Call};
use crate::callers::is_address;
use crate::codes::PolicyAction;

/// The advice after a denial by the policies.
pub(super) fn advise(call: &Call, is_operator: bool) -> Advice {
    let mut next = repair(call);
    if !is_operator {
        next.text = format!("ask an operator to {}", next.text);
    }
    let is_unpermitted = call.policy == "default-deny" || !conditional_permits(call).is_empty();
    if call.denied_action() == PolicyAction::ActAlone && is_unpermitted {
        next.text = format!(
            "have `{}` pass on the `baggage` header of the call that it serves; for a background job, {}",
            principal_name(call),
            next.text
        );
    }
    next
}

/// What an operator can do.
fn repair(call: &Call) -> Advice {
    let mut groups = call.groups.iter().flatten();
    if groups.any(|group| group.ends_with("(unknown)")) {
        let text = format!(
            "have the issuer put the groups of `{}` into the token; while they are unknown, every \
             `forbid` of a group applies",
            principal_name(call)
        );
        return advice(text, None);
    }
    let permits = conditional_permits(call);
    if !permits.is_empty() {
        let text = format!(
            "edit {} only if this call should be allowed; a further permit would lift the condition",
            listed(&permits, "or")
        );
        return advice(text, None);
    }
    match call.policy.as_str() {
        "default-deny" => new_permit(call),
        "policy-error" => advice(
            "correct the policy, which must test an optional argument with `has`, then run",
            "kgents policy check".to_owned(),
        ),
        policy => advice(
            format!("narrow or remove `{policy}`, since no grant overrides a `forbid`"),
            None,
        ),
    }
}

/// The grant, or else the policy, that would permit the denied action.
fn new_permit(call: &Call) -> Advice {
    let name = principal_name(call);
    let action = call.denied_action.as_str();
    let (flag, entity) = match principal_kind(call) {
        Some(PrincipalKind::Agent) => ("--calling-agent", "Agent"),
        Some(PrincipalKind::Reflex) => {
            let command = format!("kgents access grant --reflex {}", shell_word(&name));
            return advice("grant the access", command);
        }
        _ => ("--user", "User"),
    };
    let principal = CallerRef::of(&call.principal);
    let Some(target) = granted_target(call) else {
        let cedar_id = principal.map_or(&*name, |principal| principal.name());
        let text = format!(
            "add a policy such as `permit (principal == {entity}::\"{cedar_id}\", action == Action::\"{action}\", resource);`"
        );
        return advice(text, None);
    };
    // A grant names only a cluster's own callers.
    if !call.decided_in.is_empty() {
        let cedar_id = &call.principal;
        let text = if principal.is_some_and(|principal| principal.name() != name) {
            format!("add a policy that permits {name} ({cedar_id}) to {action} it")
        } else {
            format!("add a policy that permits {cedar_id} to {action} it")
        };
        return advice(text, None);
    }
    let grantee = shell_word(&unambiguous(&name)).into_owned();
    let command = format!("kgents access grant {flag} {grantee} {target}");
    advice("grant the access", command)
}

/// The options of the narrowest grant that gives the denied action, if a grant does.
fn granted_target(call: &Call) -> Option<String> {
    use PolicyAction::{ActAlone, CancelTask, Infer, Invoke, List, ReadTask, Route};
    let agent = shell_word(&call.target);
    match (call.denied_action(), call.target.strip_prefix("model:")) {
        (Infer | ActAlone, Some(model)) => Some(format!("--model {}", shell_word(model))),
        (List | Invoke | ActAlone, None) if call.is_tool => Some(format!(
            "--agent {agent} --tools {}",
            shell_word(&call.item)
        )),
        (List | Invoke | Route | ReadTask | CancelTask | ActAlone, None)
            if call.target != "mesh" =>
        {
            Some(format!("--agent {agent}"))
        }
        _ => None,
    }
}

/// Writes a local user's email address as a path. With single sign-on, the address alone also stands
/// for the issuer's user.
fn unambiguous(name: &str) -> String {
    let has_issuer = name.starts_with(OAUTH_PREFIX_DEFAULT) || name.starts_with(KUBERNETES_PREFIX);
    if is_address(name) && !has_issuer {
        format!("{}/{name}", PrincipalKind::User.collection())
    } else {
        name.to_owned()
    }
}
