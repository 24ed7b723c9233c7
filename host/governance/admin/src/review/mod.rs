//! Reviews, applies and verifies proposed changes to a mesh, and explains and replays its policies.
//! `kgents-proposals` has the life cycle of a proposal; this crate implements its `World`.
//!
//! Reading order: `service` (operations), `reviewer`, `checks`, `effect`, `coverage`, `origin`; the
//! two kinds of target, `folder` and `cluster`; then [`policies`], `explanation`, `item`, `groups`,
//! `user_names`, `replay`, `sources` and [`warnings`]; then [`access`].

pub mod access;
mod checks;
mod cluster;
mod coverage;
mod effect;
mod error;
mod explanation;
mod folder;
mod groups;
mod item;
mod origin;
pub mod policies;
mod replay;
mod reviewer;
mod service;
mod sources;
mod user_names;
pub mod warnings;

use std::path::Path;
use std::sync::Arc;

use crate::context::AdminContext;
use kgents_audit::Log;
use kgents_authorization::PolicyStore;
use kgents_config::kubernetes::Kubernetes;
use kgents_learning::Trainer;
use kgents_ports::Upstream;
use kgents_records::journal::Journal;
use kgents_reflex_compiler::Example;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_registry::health::Health;
use kgents_types::Failure;

pub use error::FolderError;
pub use replay::{ReplayRequest, Replayed};
pub use service::{ProposalComment, ReviewService, StartError};
pub use sources::PolicyList;

/// The mesh folder, and the process that loads it. All methods block.
pub trait MeshFolder: Send + Sync {
    /// Returns the folder's path.
    fn dir(&self) -> &Path;

    /// Returns the folder in which to make temporary copies of its files.
    fn temp_dir(&self) -> std::path::PathBuf;

    /// Compiles a reflex and runs its examples. Returns which of `others` it passes.
    fn try_reflex(&self, text: &str, others: &[Example]) -> Result<Vec<bool>, FolderError>;

    /// Brings a stale file up to the configuration that the replicas share, before it is changed.
    fn refresh(&self, file: &Path) -> Result<(), FolderError>;

    /// Registers the folder's cards again.
    fn reload_cards(&self);

    /// Reloads the folder. Returns the problems of its reflexes.
    fn reload(&self) -> Vec<String>;
}

/// The identities of sidecars, named as in `kgents identity revoke`. All methods block.
pub trait SidecarIdentities: Send + Sync {
    /// Whether the name has a join token or a sidecar that is not revoked.
    fn exists(&self, name: &str) -> Result<bool, Failure>;

    /// Durably revokes the name's tokens and SVIDs.
    fn revoke(&self, name: &str) -> Result<RevokedIdentity, Failure>;
}

/// The fields of the audit event of a revocation.
pub struct RevokedIdentity {
    /// `action.target`.
    pub target: String,
    /// `action.diff`.
    pub diff: String,
}

/// Loads the policy decider in the named file of the data folder, apart from the active one. Blocks.
pub type LoadCandidate =
    Box<dyn Fn(&str) -> Result<kgents_engine::Policy, FolderError> + Send + Sync>;

/// The subsystems and settings that a review uses.
pub struct Handles {
    /// Authorization, audit events, the state and the clock.
    pub context: AdminContext,
    /// The audit log, whose requests are replayed.
    pub log: Log,
    /// The active policies.
    pub policies: Arc<PolicyStore>,
    /// The agents.
    pub registry: Arc<Registry>,
    /// Probes an agent after its card is merged.
    pub health: Arc<Health>,
    /// Holds the budget ledger.
    pub journal: Arc<Journal>,
    /// The deployed reflexes.
    pub reflexes: Arc<Reflexes>,
    /// Holds the routing examples and feedback.
    pub trainer: Arc<Trainer>,
    /// Checks a proposed card's URLs against the allowlist.
    pub upstream: Arc<dyn Upstream>,
    /// Judges the effect of a change, and scores its risk.
    pub risk_decider: kgents_engine::Agents,
    /// Loads a policy decider for a replay.
    pub load_candidate: LoadCandidate,
    /// `kubernetes` of mesh.yaml.
    pub kubernetes: Option<Kubernetes>,
    /// The mesh folder, if there is one.
    pub folder: Option<Arc<dyn MeshFolder>>,
    /// Lists the models that can be granted.
    pub models: Arc<kgents_inference::Gateway>,
    /// The API keys, which supply their users' groups.
    pub api_keys: Arc<kgents_api_keys::ApiKeys>,
    /// The known tools of MCP servers, which end with their agent.
    pub pins: Arc<kgents_approvals::Pins>,
    /// The identities of sidecars, which end with their agent.
    pub sidecars: Arc<dyn SidecarIdentities>,
    /// `oauth` of mesh.yaml.
    pub oauth: Option<kgents_config::oauth::OAuth>,
}

impl Handles {
    /// Returns the namespace if it is a tenant's: `None` for the mesh's, and outside Kubernetes.
    fn tenant(&self, namespace: &str) -> Option<String> {
        let mesh_namespace = self.kubernetes.as_ref()?.namespace.get();
        (namespace != mesh_namespace).then(|| namespace.to_owned())
    }
}
