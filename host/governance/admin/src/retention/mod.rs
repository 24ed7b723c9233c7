//! Controls how long a mesh keeps its data: expiry of the audit trail, legal holds, the S3 archive,
//! and the erasure of data subjects.
//!
//! Invariant: nothing expires or is erased while a legal hold is in place.
//!
//! Reading order: `service`, with `erasure`, then `archive` and `compression`. The caller authorizes
//! each operation.

mod archive;
mod compression;
mod expiry_clock;
mod service;

use std::path::PathBuf;
use std::sync::Arc;

use crate::context::AdminContext;
use kgents_audit::Log;
use kgents_audit::subjects::Subjects;
use kgents_config::audit::Audit;
use kgents_learning::Trainer;
use kgents_pheromone_store::Pheromones;
use kgents_push::Push;
use kgents_records::journal::Journal;
use kgents_records::store::Store;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_routing::pipeline::Routing;

pub use archive::{ArchiveError, BucketError, check_archive};
pub use service::erasure::{ClusterErasure, ErasureRequest, ErasureResponse};
pub use service::{Hold, HoldList, NewHold, Retention};

/// The subsystems and settings that retention and erasure use.
pub struct Handles {
    /// Audit events, the state, the clock and the other clusters.
    pub context: AdminContext,
    /// The audit log.
    pub log: Log,
    /// Only records that its checkpoint covers may expire.
    pub journal: Arc<Journal>,
    /// The agents, whose cards may name a data subject.
    pub registry: Arc<Registry>,
    /// The keys of data subjects.
    pub subjects: Subjects,
    /// Holds routing feedback.
    pub trainer: Arc<Trainer>,
    /// Holds pheromones, whose payloads may be personal data.
    pub pheromones: Arc<Pheromones>,
    /// Holds the calls that need approval, and their responses.
    pub approvals: Arc<kgents_approvals::Approvals>,
    /// Holds push notification configs.
    pub push: Arc<Push>,
    /// Holds users' tokens for MCP servers.
    pub connections: Arc<kgents_login::Connections>,
    /// Holds the email addresses of users who have logged in.
    pub api_keys: Arc<kgents_api_keys::ApiKeys>,
    /// Holds reflex memory, which may contain request text.
    pub reflexes: Arc<Reflexes>,
    /// Holds the route caches.
    pub routing: Arc<Routing>,
    /// The state database, which is scrubbed after an erasure.
    pub store: Arc<Store>,
    /// The folder of the routing history.
    pub history_dir: PathBuf,
    /// `audit` of mesh.yaml.
    pub audit: Audit,
}
