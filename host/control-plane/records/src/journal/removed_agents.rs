//! Forgets the tasks and conversations of a removed agent.

use super::{Error, Journal};
use kgents_ports::interrupted;
use kgents_ports::ownership::{INFERENCE, TaskOwner};
use kgents_types::caller::PrincipalKind;
use std::sync::Arc;

impl Journal {
    /// Expires the tasks that `agent` ran or began, and stops routing conversations to it. Reads
    /// all owners. A conversation keeps its owner, since the same server may be added again.
    ///
    /// # Errors
    /// If the log or the store fails.
    pub async fn forget_agent(&self, agent: &str) -> Result<(), Error> {
        // Otherwise a replay of the log would bring the latest owners back.
        self.write_checkpoint().await?;
        self.write_owners(None).await?;
        let as_caller = PrincipalKind::Agent.owner(agent);
        let agent = agent.to_owned();
        let is_ended = move |owner: &TaskOwner| match &owner.holder {
            Some(holder) => holder.agent == agent,
            // The `agent` of such a record is a model provider.
            None if owner.caller.starts_with(INFERENCE) => false,
            None => owner.is_task() && (owner.agent == agent || owner.caller == as_caller),
        };
        let store = Arc::clone(&self.store);
        let ended = tokio::task::spawn_blocking(move || store.end_owners(is_ended)).await;
        let ended = ended.map_err(|error| Error::Interrupted(interrupted(error)))??;
        self.tasks.stored(&[], &ended);
        Ok(())
    }
}
