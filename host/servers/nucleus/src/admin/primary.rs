//! Forwards changes of the registry from a replica to its primary cluster.

use super::Admin;
use kgents_exchange::affinity::Affinity;
use kgents_exchange::exchange::{Interaction, bug};
use kgents_exchange::ports::{Answer, CallContext};
use kgents_exchange::primary::Primary;
use kgents_exchange::principal::Principal;
use kgents_types::{Failure, Operation, Payload, Target};

impl Admin {
    pub(super) async fn forward_write(
        &self,
        primary: &dyn Primary,
        interaction: &Interaction,
        principal: &Principal,
        target: Target,
        operation: Operation,
    ) -> Result<Payload, Failure> {
        let context = CallContext {
            trace: &interaction.trace,
            extensions: None,
            activated: None,
            who: Some(principal),
            deadline: self.deadline(interaction),
            activity: None,
            is_routed: false,
            origin: None,
            affinity: Affinity::default(),
        };
        match primary.forward(target, &operation, &context).await? {
            Answer::Once(payload) => Ok(payload),
            Answer::Events(_) => Err(bug()),
        }
    }
}
