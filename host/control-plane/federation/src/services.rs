//! The dependencies of this crate.

use kgents_audit::Log;
use kgents_exchange::Exchange;
use kgents_ports::clock::Clock;
use kgents_records::journal::Journal;
use kgents_registry::Registry;
use kgents_registry::health::Health;
use kgents_svid::Credentials;
use kgents_upstream::dial::UpstreamClient;
use std::sync::Arc;

/// The subsystems that the federation uses.
pub struct Services {
    /// Authorizes and audits.
    pub exchange: Exchange,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The registered agents.
    pub registry: Arc<Registry>,
    /// The health of agents.
    pub health: Arc<Health>,
    /// The audit log, for its checkpoints.
    pub log: Log,
    /// Charges users what other clusters have spent for them.
    pub journal: Arc<Journal>,
    /// Calls agents.
    pub upstream: Arc<UpstreamClient>,
    /// Returns the nucleus's current SVID.
    pub credentials: Box<dyn Fn() -> Option<Arc<Credentials>> + Send + Sync>,
}
