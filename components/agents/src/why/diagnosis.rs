//! Names the step that decided a failed call, and says what happened in it.

use kgents_caller::{ANONYMOUS, CallerRef, PrincipalKind, display, display_account, display_name};
use std::borrow::Cow;

use crate::bindings::explaining::{Call, Ending};
use crate::callers::shown;
use crate::codes::{Cause, PolicyAction, Reason};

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
const MESH_RULES: [(&str, Step, &str); 12] = [
    ("invalid-chain", Step::Delegation, "its chain of callers was changed, had ended or was not its own"),
    ("stale-chain", Step::Delegation, "its MCP session may have carried another user's chain"),
    ("request-stopped", Step::Delegation, "its request had been stopped"),
    ("task-cancelled", Step::Delegation, "the task that caused it had been cancelled"),
    ("loop-limit", Step::Delegation, "its request reached a loop limit of `delegation` in mesh.yaml"),
    ("request-cap", Step::Budget, "its request had used up its cap"),
    ("not-connected", Step::Login, "its user had not logged in at that server"),
    ("removed-user", Step::Authentication, "an administrator had removed its caller"),
    ("conversation-owner", Step::Request, "its `contextId` belongs to another caller"),
    ("no-receipt", Step::Authentication, "it reached the port of its target's sidecar without passing its caller's sidecar"),
    ("no-sidecar", Step::Authentication, "its caller had no sidecar that may call its target's"),
    ("forged-receipt", Step::Authentication, "its caller had sent its target a forged receipt within the last hour"),
];

/// Each code of a cause, with what it says about the target.
#[rustfmt::skip]
const CAUSES: [(Cause, Step, &str); 22] = [
    (Cause::NameNotResolved, Step::Connection, "has a host name that DNS does not know"),
    (Cause::ConnectionRefused, Step::Connection, "refused the connection: nothing listens on its port"),
    (Cause::NoRoute, Step::Connection, "is on a host that does not answer"),
    (Cause::ConnectionClosed, Step::Connection, "closed the connection before it had answered"),
    (Cause::AddressNotAllowed, Step::Connection, "has an address that the egress allowlist denies"),
    (Cause::ProxyFailed, Step::Connection, "could not be reached through the proxy"),
    (Cause::CertificateUntrusted, Step::Connection, "presented a certificate that no trusted CA has signed"),
    (Cause::CertificateExpired, Step::Connection, "presented a certificate that has expired or is not valid yet"),
    (Cause::CertificateWrongName, Step::Connection, "presented a certificate for another host"),
    (Cause::CaFileUnusable, Step::Connection, "has a `caFile` that cannot be used"),
    (Cause::TlsNotServed, Step::Connection, "serves plain HTTP, but its URL says https"),
    (Cause::TlsRequired, Step::Connection, "serves TLS, but its URL says http"),
    (Cause::TlsFailed, Step::Connection, "failed the TLS handshake"),
    (Cause::WrongPath, Step::Connection, "serves nothing at the path of its URL"),
    (Cause::WrongProtocol, Step::Target, "did not answer in the protocol of its card"),
    (Cause::CredentialsRejected, Step::Connection, "rejected the mesh's credentials"),
    (Cause::AuthorizationServerFailed, Step::Connection, "needs a token that its authorization server did not give"),
    (Cause::SecretMissing, Step::Connection, "needs a secret that the mesh does not have"),
    (Cause::ProgramNotStarted, Step::Connection, "is a program that could not be started"),
    (Cause::ProgramExited, Step::Target, "is a program that exited"),
    (Cause::Paused, Step::Mesh, "was paused by an operator"),
    (Cause::Panic, Step::Mesh, "was not served because the mesh panicked"),
];

pub(super) fn diagnose(call: &Call) -> Diagnosis {
    let (step, name, mut sentences) = match decision(call) {
        Some((step, name, text)) => {
            // The caller of a hidden agent is told that it does not exist.
            let is_new =
                step != Step::Policy || call.reason() == Reason::Denied && !call.item.is_empty();
            let told = Some(sentence(&call.message)).filter(|told| is_new && !told.is_empty());
            (step, name, [text].into_iter().chain(told).collect())
        }
        None => {
            let (step, text) = refusal_elsewhere(call).unwrap_or_else(|| failure(call));
            (step, String::new(), vec![text])
        }
    };
    if call.cause() == Cause::SidecarRefused && call.target != "mesh" {
        sentences.push(format!(
            "The refusal came from the sidecar of `{}`, not from the agent.",
            call.target
        ));
    }
    if let Some(cluster) = other_cluster(call) {
        sentences.push(format!("This happened in the cluster `{cluster}`."));
    }
    let message = sentences.join(" ");
    Diagnosis {
        step,
        name,
        message,
    }
}

/// The other cluster that decided the outcome. A pause and a sidecar's refusal come from the
/// target's cluster, also if its records cannot be read.
pub(super) fn other_cluster(call: &Call) -> Option<&str> {
    let is_at_target = matches!(call.cause(), Cause::Paused | Cause::SidecarRefused);
    let cluster = if call.decided_in.is_empty() && is_at_target && call.was_sent {
        &call.cluster
    } else {
        &call.decided_in
    };
    (!cluster.is_empty()).then_some(cluster)
}

/// The display name of the caller that the policies judged.
pub(super) fn principal_name(call: &Call) -> Cow<'_, str> {
    if call.principal.is_empty() {
        ANONYMOUS.into()
    } else {
        display(&call.principal)
    }
}

/// The kind of the caller that the policies judged; `None` for an anonymous one.
pub(super) fn principal_kind(call: &Call) -> Option<PrincipalKind> {
    CallerRef::of(&call.principal).map(CallerRef::kind)
}

/// The permits that give the denied caller such access only under a condition.
pub(super) fn conditional_permits(call: &Call) -> Vec<&str> {
    let ids = call.policy.strip_prefix("conditional:");
    ids.unwrap_or_default().lines().collect()
}

/// Quotes policy ids, and joins them with `conjunction`.
pub(super) fn listed(ids: &[&str], conjunction: &str) -> String {
    format!("`{}`", ids.join(&format!("` {conjunction} `")))
}

/// A group's display name, with its Cedar ID if that differs: a policy must name the latter.
fn group_name(cedar_id: &str) -> String {
    let name = display_name(cedar_id);
    if name == cedar_id {
        name.into_owned()
    } else {
        format!("{name} (`{cedar_id}` in policies)")
    }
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
        let step = match call.reason() {
            Reason::RateLimited => Step::RateLimit,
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
        let name = conditional_permits(call).first().copied();
        (Step::Policy, name.unwrap_or(policy), policy_denial(call))
    } else if !account.is_empty() {
        let owner = display_account(account);
        let text = format!("The budget of `{owner}` did not cover the call.");
        (Step::Budget, account.as_str(), text)
    } else if !approval.is_empty() && !call.was_sent {
        let text = format!("The approval `{approval}` was not granted.");
        (Step::Approval, approval.as_str(), text)
    } else {
        return None;
    };
    Some((step, name.to_owned(), text))
}

/// The step and sentence for a refusal by the target's sidecar or cluster, if no record names the
/// rule. The call counts as sent, but its target has not answered.
fn refusal_elsewhere(call: &Call) -> Option<(Step, String)> {
    let is_by_cluster =
        call.ending == Ending::Denied && !call.cluster.is_empty() && call.decided_in.is_empty();
    let refuser = match call.cause() {
        Cause::SidecarRefused => "the mesh".to_owned(),
        Cause::Other if is_by_cluster && call.was_sent => format!("the cluster `{}`", call.cluster),
        _ => return None,
    };
    let step = match call.reason() {
        Reason::RateLimited => Step::RateLimit,
        Reason::BudgetExhausted => Step::Budget,
        Reason::LoopDetected => Step::Delegation,
        Reason::Unavailable | Reason::Unreachable => Step::Mesh,
        _ => Step::Request,
    };
    let text = if call.message.is_empty() {
        sentence(&format!("{refuser} refused the call"))
    } else {
        sentence(&call.message)
    };
    Some((step, text))
}

fn policy_denial(call: &Call) -> String {
    let name = principal_name(call);
    let caller = shown(&call.caller);
    let action = &call.denied_action;
    let subject = if name == caller || name == call.caller || call.principal.is_empty() {
        format!("`{name}`")
    } else {
        format!("`{name}`, on whose behalf `{caller}` called,")
    };
    let target = call.target.strip_prefix("model:").unwrap_or(&call.target);
    let what = match (call.denied_action(), call.item.as_str()) {
        (PolicyAction::ActAlone, _) => {
            format!("use `{target}` without a caller to act for (`act-alone`)")
        }
        (PolicyAction::Infer, _) if call.target == "mesh" => {
            "use a model that no provider serves".to_owned()
        }
        (PolicyAction::Infer, _) => format!("use the model `{target}`"),
        (PolicyAction::Invoke, item) if !item.is_empty() => format!("use `{item}` of `{target}`"),
        (PolicyAction::List | PolicyAction::Invoke | PolicyAction::Route, _) => {
            format!("{action} `{target}`")
        }
        _ => format!("perform the action `{action}`"),
    };
    let groups = match call.groups.as_deref() {
        Some([]) if principal_kind(call) == Some(PrincipalKind::User) => {
            format!(" `{name}` was in no group.")
        }
        Some([]) | None => String::new(),
        Some(groups) => {
            let groups: Vec<_> = groups.iter().map(|group| group_name(group)).collect();
            format!(" The groups of `{name}` were: {}.", groups.join(", "))
        }
    };
    let unpermitted = format!("No policy permitted {subject} to {what}.{groups}");
    let text = match (call.policy.as_str(), conditional_permits(call).as_slice()) {
        ("default-deny", _) => unpermitted,
        ("policy-error", _) => {
            format!("A policy failed to evaluate, so {subject} could not {what}.")
        }
        (policy, []) => format!("The policy `{policy}` forbade {subject} to {what}."),
        (_, [permit]) => format!(
            "{unpermitted} The policy `{permit}` gives access only under a condition, and does not \
             cover this call."
        ),
        (_, permits) => format!(
            "{unpermitted} The policies {} give access only under conditions, and do not cover this call.",
            listed(permits, "and")
        ),
    };
    match call.reason() {
        Reason::UnknownAgent => {
            format!("{text} The caller was told that the agent does not exist.")
        }
        _ => text,
    }
}

/// The step and sentence for any other failure. The error's own message is the most exact, and the
/// recorded codes stand in once the mesh has forgotten it.
fn failure(call: &Call) -> (Step, String) {
    let target = format!("`{}`", call.target);
    let status = call.status.filter(|status| *status >= 300);
    let status = status.map_or_else(String::new, |code| format!(", with the HTTP status {code}"));
    let cause = CAUSES.iter().find(|(code, ..)| *code == call.cause());
    let seconds = super::tree::seconds(call.duration_ms.unwrap_or(0));
    let (step, recorded) = match (cause, call.reason()) {
        (Some((_, step, text)), _) => (*step, format!("{target} {text}{status}")),
        _ if !matches!(call.ending, Ending::Denied | Ending::Failed) => (
            Step::Timeout,
            format!("{target} took most of the time that its caller had"),
        ),
        (_, Reason::Unreachable) => (
            Step::Connection,
            format!("{target} could not be reached{status}"),
        ),
        (_, Reason::TimedOut) => (
            Step::Timeout,
            format!("{target} did not answer within {seconds}"),
        ),
        (_, Reason::Cancelled) if call.depth > 0 => (
            Step::Timeout,
            format!("{target} had not answered after {seconds}, when its caller left"),
        ),
        (_, Reason::Cancelled) => (
            Step::Caller,
            format!("the caller disconnected after {seconds}"),
        ),
        (_, Reason::TaskFailed) => (
            Step::Target,
            format!("{target} reported that its task failed"),
        ),
        (_, Reason::ToolError) => (
            Step::Target,
            format!("a tool of {target} returned an error"),
        ),
        (_, Reason::InvalidAgentResponse) => (
            Step::Target,
            format!("{target} sent an invalid response{status}"),
        ),
        (_, Reason::Unauthenticated) => (
            Step::Authentication,
            "the caller's token or key was missing or invalid".to_owned(),
        ),
        (_, Reason::UnknownAgent) => (
            Step::Routing,
            "the caller named an unknown agent".to_owned(),
        ),
        (_, Reason::NobodyFound) => (Step::Routing, "no agent matched the message".to_owned()),
        (_, Reason::BudgetExhausted) => {
            (Step::Budget, "a budget did not cover the call".to_owned())
        }
        (_, Reason::Unavailable | Reason::InternalError) if status.is_empty() => {
            (Step::Mesh, "the mesh could not serve the call".to_owned())
        }
        (_, Reason::AgentError) if !call.message.is_empty() => {
            return (
                Step::Target,
                format!("{target} returned an error: {}", call.message),
            );
        }
        // The mesh checks a message to an MCP server after it has counted the call as sent.
        (_, Reason::InvalidParams | Reason::TaskNotFound | Reason::UnsupportedOperation) => (
            Step::Request,
            format!("the request was refused with {}", call.reason),
        ),
        _ if call.was_sent => (
            Step::Target,
            format!("{target} answered with {}{status}", call.reason),
        ),
        _ => (
            Step::Request,
            format!("the mesh refused the request with {}", call.reason),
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
