//! Forwards changes of the registry from a replica to its primary cluster.

use super::Admin;
use futures_util::future::BoxFuture;
use kgents_exchange::exchange::{Interaction, bug};
use kgents_exchange::ports::{Answer, CallContext};
use kgents_exchange::principal::Principal;
use kgents_types::{Failure, Operation, Payload, Target};

/// The cluster that takes this one's registrations.
pub trait Primary: Send + Sync {
    /// Its name.
    fn name(&self) -> &str;

    /// Has it perform an operation for the caller, under its own policies.
    fn forward<'a>(
        &'a self,
        target: Target,
        operation: &'a Operation,
        about: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>>;
}

impl Admin {
    pub(super) async fn forward_write(
        &self,
        primary: &dyn Primary,
        (it, who): (&Interaction, &Principal),
        (target, operation): (Target, Operation),
    ) -> Result<Payload, Failure> {
        let about = CallContext {
            trace: &it.trace,
            extensions: None,
            activated: None,
            who: Some(who),
            deadline: self.deadline(it),
            activity: None,
            is_routed: false,
            origin: None,
        };
        match primary.forward(target, &operation, &about).await? {
            Answer::Once(payload) => Ok(payload),
            Answer::Events(_) => Err(bug()),
        }
    }
}
