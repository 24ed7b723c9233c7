//! Errors that prevent the nucleus from starting.

use kgents_engine::LoadError;
use kgents_identity as identity;
use kgents_records::{journal, store};
use kgents_routing::route_cache as decisions;
use kgents_types::Failure;

/// The nucleus cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// The audit log cannot be opened.
    #[error("cannot open the audit log")]
    Audit(#[from] kgents_audit::Error),
    /// The ledger and task owners cannot be restored from the audit log.
    #[error(transparent)]
    Journal(#[from] journal::Error),
    /// The key that signs tokens cannot be loaded.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The policy decider failed.
    #[error(transparent)]
    Policy(#[from] LoadError),
    /// The card of a built-in agent is invalid.
    #[error(transparent)]
    Card(#[from] Failure),
    /// A key that signs cards or notifications cannot be loaded.
    #[error(transparent)]
    Keyring(#[from] kgents_identity::keyring::Error),
    /// The stored approvals or tool definitions cannot be read.
    #[error("cannot read the approvals or the pinned tools")]
    Approvals(#[source] std::io::Error),
    /// The list of paused agents cannot be read.
    #[error("cannot read `paused.json`; delete it to resume all agents")]
    Pauses(#[source] std::io::Error),
    /// The stored API keys or their revocations cannot be read.
    #[error("cannot read the API keys")]
    ApiKeys(#[source] std::io::Error),
    /// The stored connections of users cannot be read.
    #[error("cannot read the users' connections")]
    Connections(#[source] std::io::Error),
    /// The MCP sessions in the database cannot be read.
    #[error("cannot read the MCP sessions")]
    Sessions(#[source] std::io::Error),
    /// There is no key for the tokens of chains.
    #[error("cannot generate a key")]
    Random(#[source] std::io::Error),
    /// TLS for calls to agents cannot be set up.
    #[error("cannot set up TLS")]
    Tls(#[source] std::io::Error),
    /// The address of the shared route cache is invalid.
    #[error("cannot use `decisions.shared` in mesh.yaml")]
    RouteCache(#[source] decisions::Error),
    /// The reflex timer thread cannot be started.
    #[error("cannot start a thread for reflexes")]
    Reflexes(#[source] std::io::Error),
    /// The training thread cannot be started.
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
            Self::Approvals(_) => "approvals",
            Self::Pauses(_) => "pauses",
            Self::ApiKeys(_) => "api-keys",
            Self::Connections(_) => "connections",
            Self::Sessions(_) => "mcp-sessions",
            Self::Random(_) => "random",
            Self::Tls(_) => "tls",
            Self::RouteCache(_) => "decisions",
            Self::Reflexes(_) => "reflexes",
            Self::Trainer(_) => "teacher",
        }
    }
}
