//! Failures of the Kubernetes API, in words for Events, conditions and the command line.

use kube::core::Status;
use kube::runtime::watcher;

/// A request to the API server failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// An Event's reason, in upper camel case.
    pub reason: &'static str,
    /// What failed, and why.
    pub message: String,
}

impl Error {
    /// The reason for a missing object or kind.
    pub const NOT_FOUND: &str = "NotFound";
    /// The reason for missing permissions.
    pub const FORBIDDEN: &str = "Forbidden";
    /// The reason for a watch that must start again with a list.
    pub const EXPIRED: &str = "ResourceVersionExpired";
    /// The reason for an API server that cannot be reached or fails.
    pub const UNAVAILABLE: &str = "APIServerUnavailable";

    /// `what` completes the sentence "cannot …".
    pub fn new(what: &str, error: &kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::of_status(what, status),
            other => Self {
                reason: Self::UNAVAILABLE,
                message: format!("cannot {what}: {}", kgents_types::error_chain(other)),
            },
        }
    }

    /// Creates the error from a failed watch.
    pub fn of_watch(what: &str, error: &watcher::Error) -> Self {
        use watcher::Error as E;
        match error {
            E::InitialListFailed(error) | E::WatchStartFailed(error) | E::WatchFailed(error) => {
                Self::new(what, error)
            }
            E::WatchError(status) => Self::of_status(what, status),
            E::NoResourceVersion => Self {
                reason: Self::UNAVAILABLE,
                message: format!("cannot {what}: {error}"),
            },
        }
    }

    /// Creates the error from a response of the API server.
    pub fn of_status(what: &str, status: &Status) -> Self {
        let reason = match status.code {
            401 => "Unauthorized",
            403 => Self::FORBIDDEN,
            404 => Self::NOT_FOUND,
            409 => "Conflict",
            410 => Self::EXPIRED,
            429 => "TooManyRequests",
            400..500 => "Rejected",
            _ => Self::UNAVAILABLE,
        };
        let code = status.code;
        let said = status.message.trim();
        Self {
            reason,
            message: format!("cannot {what}: the API server answered {code}: {said}"),
        }
    }
}
