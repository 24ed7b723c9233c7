//! The port through which reflexes act on Kubernetes objects.

use futures_util::future::BoxFuture;
use kgents_engine::reflexes::kubernetes::Operation;
use kgents_types::Failure;

/// An authorized action of a reflex on an agent's objects.
pub struct ClusterAction<'a> {
    /// The reflex's name.
    pub reflex: &'a str,
    /// The namespace of the agent's AgentCard.
    pub namespace: &'a str,
    /// The agent's name.
    pub agent: &'a str,
    /// The change to make.
    pub operation: &'a Operation,
}

/// The port to the Kubernetes API.
pub trait ClusterActions: Send + Sync {
    /// Performs an action; the failure carries the API server's reason.
    fn perform<'a>(&'a self, action: ClusterAction<'a>) -> BoxFuture<'a, Result<(), Failure>>;
}
