//! Forwards changes of the registry from a replica to its primary cluster.

use super::Admin;
use kgents_exchange::Interaction;
use kgents_ports::affinity::Affinity;
use kgents_ports::bug;
use kgents_ports::primary::Primary;
use kgents_ports::principal::Principal;
use kgents_ports::{Answer, CallContext};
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
            trace: &interaction.context().trace,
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
