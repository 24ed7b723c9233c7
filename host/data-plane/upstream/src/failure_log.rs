//! Logs failed requests at a bounded rate, without the upstream's response.

use kgents_types::fault::AGENT_STATUS;
use kgents_types::{Cause, Failure, FailureKind};
use quick_cache::sync::Cache;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The shortest time between two lines for one callee and cause.
const INTERVAL: Duration = Duration::from_secs(60);
/// Enough for every agent of a large mesh.
const KEYS_MAX: usize = 16_384;

/// When each callee and cause was last logged.
static LOGGED: LazyLock<Cache<(String, &'static str), Instant>> =
    LazyLock::new(|| Cache::new(KEYS_MAX));

/// Logs a failed request to `callee`, unless the same cause was logged for it in the last minute.
pub fn log_failure(callee: &str, failure: &Failure) {
    let cause = failure.cause().map_or(failure.kind.code(), |it| it.code());
    let key = (callee.to_owned(), cause);
    if LOGGED.get(&key).is_some_and(|at| at.elapsed() < INTERVAL) {
        return;
    }
    LOGGED.insert(key, Instant::now());
    // The message of an agent's own error can hold content.
    let problem = failure.agent_error.is_none().then_some(&failure.message);
    let status = failure.find_fact(AGENT_STATUS);
    let detail = loggable_detail(failure);
    tracing::warn!(
        callee,
        cause,
        status,
        problem,
        detail,
        "an upstream request failed"
    );
}

/// The failure's text for the operator, unless it is about a response. That text has the start of
/// the response's body, which can quote the caller's request.
pub fn loggable_detail(failure: &Failure) -> Option<&str> {
    let has_response = failure.find_fact(AGENT_STATUS).is_some()
        || match failure.cause() {
            Some(Cause::WrongPath | Cause::WrongProtocol | Cause::CredentialsRejected) => true,
            Some(_) => false,
            None => !matches!(
                failure.kind,
                FailureKind::Unreachable | FailureKind::TimedOut
            ),
        };
    failure.detail.as_deref().filter(|_| !has_response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_s_error_is_logged_but_no_response() {
        let failure = |kind| Failure::new(kind, "it failed").with_detail("text");
        let unreachable = || failure(FailureKind::Unreachable);
        for logged in [
            unreachable(),
            unreachable().caused_by(Cause::ConnectionRefused),
        ] {
            assert_eq!(loggable_detail(&logged), Some("text"));
        }
        for answered in [
            unreachable().fact(AGENT_STATUS, "503"),
            unreachable().caused_by(Cause::WrongProtocol),
            failure(FailureKind::InvalidAgentResponse),
            failure(FailureKind::Agent),
        ] {
            assert_eq!(loggable_detail(&answered), None, "{answered:?}");
        }
    }
}
