//! The port from a replica to the primary cluster of its federation.

use crate::{Answer, CallContext};
use futures_util::future::BoxFuture;
use kgents_types::{Failure, Operation, Target};

/// The cluster that authorizes and records this cluster's agent registrations.
pub trait Primary: Send + Sync {
    /// The cluster's name.
    fn name(&self) -> &str;

    /// Forwards an operation on behalf of the caller. The primary applies its own policies.
    fn forward<'a>(
        &'a self,
        target: Target,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>>;
}
