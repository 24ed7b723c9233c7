//! Forgets the tasks and conversations of a removed agent, or of a user whose name passes on.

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
        let as_caller = PrincipalKind::Agent.owner(agent);
        let agent = agent.to_owned();
        let is_ended = move |owner: &TaskOwner| match &owner.holder {
            _ if owner.is_tombstone() => false,
            Some(holder) => holder.agent == agent,
            // The `agent` of such a record is a model provider.
            None if owner.caller.starts_with(INFERENCE) => false,
            None => owner.is_task() && (owner.agent == agent || owner.caller == as_caller),
        };
        self.end_owners(is_ended, TaskOwner::tombstone).await
    }

    /// Takes from these callers all tasks, conversations and stored responses, also those that agents
    /// began for them. No later caller gets them, not even under the same name. Reads all owners.
    ///
    /// # Errors
    /// If the log or the store fails.
    pub async fn disown(&self, callers: Vec<String>) -> Result<(), Error> {
        let stored = callers.iter().map(|caller| format!("{INFERENCE}{caller}"));
        let callers: Vec<String> = stored.chain(callers.iter().cloned()).collect();
        let is_ended = move |owner: &TaskOwner| {
            let is_hers = |caller: &String| owner.belongs_to(caller) || owner.is_for(caller);
            callers.iter().any(is_hers)
        };
        self.end_owners(is_ended, ownerless_tombstone).await
    }

    async fn end_owners(
        &self,
        is_ended: impl Fn(&TaskOwner) -> bool + Send + 'static,
        tombstone: fn(&TaskOwner) -> Option<TaskOwner>,
    ) -> Result<(), Error> {
        // Otherwise a replay of the log would bring the latest owners back.
        self.write_checkpoint().await?;
        self.write_owners(None).await?;
        let store = Arc::clone(&self.store);
        let ended =
            tokio::task::spawn_blocking(move || store.end_owners(is_ended, tombstone)).await;
        let ended = ended.map_err(|error| Error::Interrupted(interrupted(error)))??;
        self.tasks.stored(&[], &ended);
        Ok(())
    }
}

/// A tombstone that stands for no caller. The usual one lets its owner's name back in.
fn ownerless_tombstone(owner: &TaskOwner) -> Option<TaskOwner> {
    let mut tombstone = if owner.is_tombstone() {
        owner.clone()
    } else {
        owner.tombstone()?
    };
    let name = if tombstone.is_task() {
        &mut tombstone.caller
    } else {
        &mut tombstone.agent
    };
    // No digest has this character.
    name.push('~');
    tombstone
        .on_behalf_of
        .iter_mut()
        .for_each(|name| name.push('~'));
    Some(tombstone)
}
