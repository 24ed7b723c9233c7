//! Converts transport errors into failures that name the agent.

use super::pool::Error;
use kgents_directory::Agent;
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_types::{Failure, FailureKind};

/// Converts the error of a request to `agent`.
pub(super) fn request_failed(agent: &Agent, error: &Error) -> Failure {
    let failure = match error {
        Error::Egress(reason) => {
            let message = format!("agent `{}`: {reason}", agent.name);
            Failure::new(FailureKind::Unreachable, message).hint(reason.hint())
        }
        error => unreachable(&agent.name, error),
    };
    match error {
        Error::Broken(_) => failure,
        _ => failure.undelivered(),
    }
}

pub(super) fn unreachable(agent: &str, error: &Error) -> Failure {
    tracing::debug!(agent, ?error, "unreachable");
    let why = match error {
        Error::Broken(_) => "dropped the connection".to_owned(),
        _ if settings_hint(error).is_some() => format!("cannot be reached: {error}"),
        _ => "cannot be reached".to_owned(),
    };
    let hint = "check that it is running at the URL in its card: kgents agents show NAME";
    Failure::new(FailureKind::Unreachable, format!("`{agent}` {why}"))
        .hint(settings_hint(error).unwrap_or(hint))
}

/// The fix for an error that a setting causes, although the agent may be running.
pub(super) const fn settings_hint(error: &Error) -> Option<&'static str> {
    match error {
        Error::Proxy(_) => {
            Some("check the proxy's URL and password, or list the host in `NO_PROXY`")
        }
        Error::UnknownIssuer(_) | Error::CaFile(_) => Some(
            "name its CA with `caFile` in its card, or with `--ca-file` of `kgents agents add`",
        ),
        _ => None,
    }
}

pub(super) fn no_interface(agent: &Agent) -> Failure {
    let message = format!("agent `{}` has no interface", agent.name);
    Failure::new(FailureKind::Unreachable, message).undelivered()
}

pub(super) fn timed_out(agent: &str) -> Failure {
    Failure::new(FailureKind::TimedOut, format!("`{agent}` timed out"))
        .hint(kgents_ports::RAISE_TIMEOUT)
}

pub(super) fn no_user_token(agent: &str) -> Failure {
    let message = format!("`{agent}` acts for a user, and this request has no user's OAuth token");
    Failure::new(FailureKind::Denied, message)
        .hint("begin the request with a token of the mesh's `oauth.issuer`; agents must pass `baggage` on, and a restart of the nucleus loses the token")
        .fact(USER_TOKEN, "MISSING")
}

pub(super) fn exchange_refused(agent: &str, code: &str) -> Failure {
    let message = format!(
        "the authorization server refused to exchange the user's token for `{agent}` ({code})"
    );
    Failure::new(FailureKind::Denied, message)
        .hint("log in again, or ask for access to it; the mesh's log has the server's reason")
        .fact(USER_TOKEN, "NOT_EXCHANGED")
}

pub(super) fn user_rejected(agent: &str) -> Failure {
    Failure::new(
        FailureKind::Denied,
        format!("`{agent}` rejected the user's token"),
    )
    .hint("check the user's access to it, and `audience` and `scope` in its card")
    .fact(USER_TOKEN, "REJECTED")
}

/// Replaces the first "the agent" in a message with the agent's name, which codecs do not
/// know. An error that the agent itself returned is left unchanged.
pub(super) fn named(agent: &str, mut failure: Failure) -> Failure {
    if failure.kind != FailureKind::Agent {
        let name = format!("`{agent}`");
        failure.message = failure.message.replacen("the agent", &name, 1);
    }
    failure
}
