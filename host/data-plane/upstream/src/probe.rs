//! The port through which health checks reach agents.

use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_types::Failure;

/// Checks whether an agent responds.
pub trait Probe: Send + Sync {
    /// Probes the agent's interface once, within the probe timeout.
    fn probe<'a>(
        &'a self,
        agent: &'a Agent,
    ) -> BoxFuture<'a, kgents_engine::deciders::health::Outcome>;

    /// Why the agent's last probe failed, if it did and the reason is known.
    fn probe_failure(&self, _agent: &Agent) -> Option<Failure> {
        None
    }
}
