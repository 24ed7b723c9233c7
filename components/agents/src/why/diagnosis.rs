//! Names the step that decided a failed call, and says what happened in it.

use crate::bindings::explaining::{Call, Ending};

/// The step of the request path that decided a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Authentication,
    Routing,
    Policy,
    Reflex,
    RateLimit,
    Budget,
    Delegation,
    Approval,
    Login,
    Connection,
    Target,
    Timeout,
    Caller,
    Request,
    Mesh,
}

impl Step {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Authentication => "authentication",
            Self::Routing => "routing",
            Self::Policy => "policy",
            Self::Reflex => "reflex",
            Self::RateLimit => "rate-limit",
            Self::Budget => "budget",
            Self::Delegation => "delegation",
            Self::Approval => "approval",
            Self::Login => "login",
            Self::Connection => "connection",
            Self::Target => "target",
            Self::Timeout => "timeout",
            Self::Caller => "caller",
            Self::Request => "request",
            Self::Mesh => "mesh",
        }
    }
}

pub(super) struct Diagnosis {
    pub step: Step,
    /// The policy, reflex, limit, account or approval that decided; empty if none did.
    pub name: String,
    pub message: String,
}

/// The mesh's own rules, which an event names in place of a policy.
#[rustfmt::skip]
const MESH_RULES: [(&str, Step, &str); 7] = [
    ("invalid-chain", Step::Delegation, "its chain of callers was changed, had ended or was not its own"),
    ("stale-chain", Step::Delegation, "its MCP session may have carried another user's chain"),
    ("request-stopped", Step::Delegation, "its request had been stopped"),
    ("task-cancelled", Step::Delegation, "the task that caused it had been cancelled"),
    ("loop-limit", Step::Delegation, "its request reached a loop limit of `delegation` in mesh.yaml"),
    ("request-cap", Step::Budget, "its request had used up its cap"),
    ("not-connected", Step::Login, "its user had not logged in at that server"),
];

/// Each code of a cause, with what it says about the target.
#[rustfmt::skip]
const CAUSES: [(&str, Step, &str); 22] = [
    ("NAME_NOT_RESOLVED", Step::Connection, "has a host name that DNS does not know"),
    ("CONNECTION_REFUSED", Step::Connection, "refused the connection: nothing listens on its port"),
    ("NO_ROUTE", Step::Connection, "is on a host that does not answer"),
    ("CONNECTION_CLOSED", Step::Connection, "closed the connection before it had answered"),
    ("ADDRESS_NOT_ALLOWED", Step::Connection, "has an address that the egress allowlist denies"),
    ("PROXY_FAILED", Step::Connection, "could not be reached through the proxy"),
    ("CERTIFICATE_UNTRUSTED", Step::Connection, "presented a certificate that no trusted CA has signed"),
    ("CERTIFICATE_EXPIRED", Step::Connection, "presented a certificate that has expired or is not valid yet"),
    ("CERTIFICATE_WRONG_NAME", Step::Connection, "presented a certificate for another host"),
    ("CA_FILE_UNUSABLE", Step::Connection, "has a `caFile` that cannot be used"),
    ("TLS_NOT_SERVED", Step::Connection, "serves plain HTTP, but its URL says https"),
    ("TLS_REQUIRED", Step::Connection, "serves TLS, but its URL says http"),
    ("TLS_FAILED", Step::Connection, "failed the TLS handshake"),
    ("WRONG_PATH", Step::Connection, "serves nothing at the path of its URL"),
    ("WRONG_PROTOCOL", Step::Target, "did not answer in the protocol of its card"),
    ("CREDENTIALS_REJECTED", Step::Connection, "rejected the mesh's credentials"),
    ("AUTHORIZATION_SERVER_FAILED", Step::Connection, "needs a token that its authorization server did not give"),
    ("SECRET_MISSING", Step::Connection, "needs a secret that the mesh does not have"),
    ("PROGRAM_NOT_STARTED", Step::Connection, "is a program that could not be started"),
    ("PROGRAM_EXITED", Step::Target, "is a program that exited"),
    ("PAUSED", Step::Mesh, "was paused by an operator"),
    ("PANIC", Step::Mesh, "was not served because the mesh panicked"),
];

pub(super) fn diagnose(call: &Call) -> Diagnosis {
    let (step, name, mut sentences) = match decision(call) {
        Some((step, name, text)) => {
            // The caller of a hidden agent is told that it does not exist.
            let is_new = step != Step::Policy || call.reason == "DENIED" && !call.item.is_empty();
            let told = Some(sentence(&call.message)).filter(|it| is_new && !it.is_empty());
            (step, name, [text].into_iter().chain(told).collect())
        }
        None => {
            let (step, text) = failure(call);
            (step, String::new(), vec![text])
        }
    };
    if !call.decided_in.is_empty() {
        sentences.push(format!(
            "This happened in the cluster `{}`.",
            call.decided_in
        ));
    }
    let message = sentences.join(" ");
    Diagnosis {
        step,
        name,
        message,
    }
}

/// The last segment of the SPIFFE ID that the policies judged.
pub(super) fn principal_name(call: &Call) -> &str {
    let name = call.principal.rsplit('/').next();
    name.filter(|name| !name.is_empty()).unwrap_or("anonymous")
}

/// The step, name and sentence for a call that the mesh refused.
fn decision(call: &Call) -> Option<(Step, String, String)> {
    let policy = &call.policy;
    let account = &call.account;
    let approval = &call.approval;
    if call.ending != Ending::Denied {
        return None;
    }
    let (step, name, text) = if let Some(reflex) = policy.strip_prefix("reflex:") {
        let step = match call.reason.as_str() {
            "RATE_LIMITED" => Step::RateLimit,
            _ => Step::Reflex,
        };
        let part = if call.was_sent { "response" } else { "call" };
        let text = format!("The rule `{reflex}` refused the {part}.");
        // The rule's own message names it, and has its reason.
        let is_told = call.message.contains(reflex);
        (
            step,
            reflex,
            if is_told {
                "No policy refused it.".to_owned()
            } else {
                text
            },
        )
    } else if let Some((rule, step, text)) = MESH_RULES.iter().find(|(rule, ..)| rule == policy) {
        (*step, *rule, format!("No policy refused it: {text}."))
    } else if !call.denied_action.is_empty() {
        (Step::Policy, policy.as_str(), policy_denial(call))
    } else if !account.is_empty() {
        let text = format!("The budget of `{account}` did not cover the call.");
        (Step::Budget, account.as_str(), text)
    } else if !approval.is_empty() {
        let text = format!("The approval `{approval}` was not granted.");
        (Step::Approval, approval.as_str(), text)
    } else {
        return None;
    };
    Some((step, name.to_owned(), text))
}

fn policy_denial(call: &Call) -> String {
    let name = principal_name(call);
    let caller = &call.caller;
    let action = &call.denied_action;
    let who = if name == caller || call.principal.is_empty() {
        format!("`{name}`")
    } else {
        format!("`{name}`, on whose behalf `{caller}` called,")
    };
    let target = call.target.strip_prefix("model:").unwrap_or(&call.target);
    let what = match (action.as_str(), call.item.as_str()) {
        ("act-alone", _) => format!("use `{target}` without a caller to act for (`act-alone`)"),
        ("infer", _) if call.target == "mesh" => "use a model that no provider serves".to_owned(),
        ("infer", _) => format!("use the model `{target}`"),
        ("invoke", item) if !item.is_empty() => format!("use `{item}` of `{target}`"),
        ("list" | "invoke" | "route", _) => format!("{action} `{target}`"),
        _ => format!("perform the action `{action}`"),
    };
    let groups = match call.groups.as_deref() {
        Some([]) if call.principal.contains("/users/") => format!(" `{name}` was in no group."),
        Some([]) | None => String::new(),
        Some(groups) => format!(" The groups of `{name}` were: {}.", groups.join(", ")),
    };
    let text = match call.policy.as_str() {
        "default-deny" => format!("No policy permitted {who} to {what}.{groups}"),
        "policy-error" => format!("A policy failed to evaluate, so {who} could not {what}."),
        policy => format!("The policy `{policy}` forbade {who} to {what}."),
    };
    match call.reason.as_str() {
        "UNKNOWN_AGENT" => format!("{text} The caller was told that the agent does not exist."),
        _ => text,
    }
}

/// The step and sentence for any other failure. The error's own message is the most exact, and the
/// recorded codes stand in once the mesh has forgotten it.
fn failure(call: &Call) -> (Step, String) {
    let target = format!("`{}`", call.target);
    let status = call.status.filter(|status| *status >= 300);
    let status = status.map_or_else(String::new, |it| format!(", with the HTTP status {it}"));
    let cause = CAUSES.iter().find(|(code, ..)| *code == call.cause);
    let seconds = super::tree::seconds(call.duration_ms.unwrap_or(0));
    let (step, recorded) = match (cause, call.reason.as_str()) {
        (Some((_, step, text)), _) => (*step, format!("{target} {text}{status}")),
        _ if !matches!(call.ending, Ending::Denied | Ending::Failed) => (
            Step::Timeout,
            format!("{target} took most of the time that its caller had"),
        ),
        (_, "UNREACHABLE") => (
            Step::Connection,
            format!("{target} could not be reached{status}"),
        ),
        (_, "TIMED_OUT") => (
            Step::Timeout,
            format!("{target} did not answer within {seconds}"),
        ),
        (_, "CANCELLED") if call.depth > 0 => (
            Step::Timeout,
            format!("{target} had not answered after {seconds}, when its caller left"),
        ),
        (_, "CANCELLED") => (
            Step::Caller,
            format!("the caller disconnected after {seconds}"),
        ),
        (_, "TASK_FAILED") => (
            Step::Target,
            format!("{target} reported that its task failed"),
        ),
        (_, "TOOL_ERROR") => (
            Step::Target,
            format!("a tool of {target} returned an error"),
        ),
        (_, "INVALID_AGENT_RESPONSE") => (
            Step::Target,
            format!("{target} sent an invalid response{status}"),
        ),
        (_, "UNAUTHENTICATED") => (
            Step::Authentication,
            "the caller's token or key was missing or invalid".to_owned(),
        ),
        (_, "UNKNOWN_AGENT") => (
            Step::Routing,
            "the caller named an unknown agent".to_owned(),
        ),
        (_, "NOBODY_FOUND") => (Step::Routing, "no agent matched the message".to_owned()),
        (_, "BUDGET_EXHAUSTED") => (Step::Budget, "a budget did not cover the call".to_owned()),
        (_, "UNAVAILABLE" | "INTERNAL_ERROR") if status.is_empty() => {
            (Step::Mesh, "the mesh could not serve the call".to_owned())
        }
        (_, "AGENT_ERROR") if !call.message.is_empty() => {
            return (
                Step::Target,
                format!("{target} returned an error: {}", call.message),
            );
        }
        // The mesh checks a message to an MCP server after it has counted the call as sent.
        (_, "INVALID_PARAMS" | "TASK_NOT_FOUND" | "UNSUPPORTED_OPERATION") => (
            Step::Request,
            format!("the request was refused with {}", call.reason),
        ),
        (_, reason) if call.was_sent => (
            Step::Target,
            format!("{target} answered with {reason}{status}"),
        ),
        (_, reason) => (
            Step::Request,
            format!("the mesh refused the request with {reason}"),
        ),
    };
    let text = match step {
        _ if call.message.is_empty() => sentence(&recorded),
        // These messages may not say whose fault it is.
        Step::Target | Step::Timeout if !call.message.contains('`') => {
            format!("{} {}", sentence(&recorded), sentence(&call.message))
        }
        _ => sentence(&call.message),
    };
    (step, text)
}

/// Gives an error's message a capital and a period.
fn sentence(text: &str) -> String {
    let mut letters = text.trim_end_matches(['.', ' ']).chars();
    letters.next().map_or_else(String::new, |first| {
        format!("{}{}.", first.to_ascii_uppercase(), letters.as_str())
    })
}
