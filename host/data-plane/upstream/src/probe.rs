//! The port through which health checks reach agents.

use futures_util::future::BoxFuture;
use kgents_directory::Agent;

/// Checks whether an agent responds.
pub trait Probe: Send + Sync {
    /// Probes the agent's interface once, within the probe timeout.
    fn probe<'a>(
        &'a self,
        agent: &'a Agent,
    ) -> BoxFuture<'a, kgents_engine::deciders::health::Outcome>;
}
