//! Why the nucleus cannot start.

use kgents_engine::LoadError;
use kgents_identity as identity;
use kgents_routing::route_cache as decisions;
use kgents_store::{journal, store};
use kgents_types::Failure;

/// The nucleus cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// The audit log.
    #[error("cannot open the audit log")]
    Audit(#[from] kgents_audit::Error),
    /// What rides on the log.
    #[error(transparent)]
    Journal(#[from] journal::Error),
    /// The authority.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The policy decider.
    #[error(transparent)]
    Policy(#[from] LoadError),
    /// A card of our own.
    #[error(transparent)]
    Card(#[from] Failure),
    /// A key that signs cards or notifications.
    #[error(transparent)]
    Keyring(#[from] kgents_identity::keyring::Error),
    /// TLS for calls to agents.
    #[error("cannot set up TLS")]
    Tls(#[source] std::io::Error),
    /// Where decisions are shared.
    #[error("cannot use `decisions.shared` in mesh.yaml")]
    RouteCache(#[source] decisions::Error),
    /// The thread that wakes reflexes.
    #[error("cannot start a thread for reflexes")]
    Reflexes(#[source] std::io::Error),
    /// The thread that learns.
    #[error("cannot start a thread for router training")]
    Trainer(#[source] std::io::Error),
}

impl Error {
    /// Stable name of the failure.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Store(error) => error.code(),
            Self::Audit(error) => error.code(),
            Self::Journal(error) => error.code(),
            Self::Identity(error) => error.code(),
            Self::Policy(error) => error.code(),
            Self::Card(failure) => failure.kind.code(),
            Self::Keyring(_) => "signing-key",
            Self::Tls(_) => "tls",
            Self::RouteCache(_) => "decisions",
            Self::Reflexes(_) => "reflexes",
            Self::Trainer(_) => "teacher",
        }
    }
}
