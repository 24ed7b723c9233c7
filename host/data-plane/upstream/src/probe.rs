//! The port through which health checks reach agents.

use futures_util::future::BoxFuture;
use kgents_directory::Agent;

/// Asks whether an agent answers.
pub trait Probe: Send + Sync {
    /// One probe of its interface, within the probe's own budget.
    fn probe<'a>(
        &'a self,
        agent: &'a Agent,
    ) -> BoxFuture<'a, kgents_engine::deciders::health::Outcome>;
}
