//! Checks that the tasks and the conversation that a call names are its caller's.

use super::target::message_of;
use crate::request_path::tasks::not_found;
use crate::request_path::{Exchange, Interaction};
use kgents_directory::Agent;
use kgents_ports::ownership::{caller, conversations_with};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation};
use std::sync::Arc;

impl Exchange {
    /// Fails unless every task that the call continues or refers to is the caller's.
    pub(super) fn check_tasks(
        &self,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
    ) -> Result<(), Failure> {
        let check = |task: &String| self.check_owner(principal, agent, task);
        if let Operation::Mcp(request) = &call.operation {
            return request.tasks().iter().try_for_each(check);
        }
        let message = message_of(call).into_iter();
        message
            .flat_map(|it| it.task_id.iter().chain(&it.reference_task_ids))
            .try_for_each(check)
    }

    /// Claims a message's conversation, so that no other caller can take it while the agent answers.
    pub(super) fn claim_conversation(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
    ) -> Result<(), Failure> {
        if let Some(context) = message_of(call).and_then(|message| message.context_id.as_ref()) {
            self.check_conversation(principal, agent, context)?;
            interaction.own_conversation(context);
        }
        Ok(())
    }

    /// Fails if another caller owns the conversation. The agent sees the mesh as one client, so it
    /// could leak that caller's messages. Any caller may take an unowned conversation.
    fn check_conversation(
        &self,
        principal: &Principal,
        agent: &Agent,
        context: &str,
    ) -> Result<(), Failure> {
        let key = conversations_with(&agent.name);
        let (owners, own) = (self.catalog.records(&key, context)?, caller(principal));
        // A caller that has returned to an expired conversation has a record and a tombstone.
        let mut records = owners.iter().filter(|it| it.belongs_to(&own)).peekable();
        let is_own =
            records.peek().is_some() && records.all(|it| it.is_visible_to(principal, Some(agent)));
        if owners.is_empty() || is_own {
            return Ok(());
        }
        let message = format!("conversation `{context}` not found");
        Err(Failure::new(FailureKind::InvalidParams, message)
            .hint("omit `contextId` to start a new one"))
    }

    /// The one agent on which the caller owns this task.
    pub(crate) fn owner_of(
        &self,
        principal: &Principal,
        task: &str,
    ) -> Result<Arc<Agent>, Failure> {
        let agents = self.catalog.owners(&caller(principal), task)?;
        let directory = self.catalog.directory();
        match agents.as_slice() {
            [one] => directory.agent(one).cloned().ok_or_else(|| not_found(task)),
            [] => Err(not_found(task)),
            _ => Err(Failure::new(
                FailureKind::InvalidParams,
                format!("`id`: you have a task `{task}` on more than one agent"),
            )
            .hint("send the request to the agent's own URL, /agents/NAME")),
        }
    }

    /// Fails as if the task did not exist when it is not the caller's.
    pub(crate) fn check_owner(
        &self,
        principal: &Principal,
        agent: &Agent,
        task: &str,
    ) -> Result<(), Failure> {
        let owners = self.catalog.records(&caller(principal), task)?;
        let mut owners = owners.iter().filter(|owner| owner.agent == agent.name);
        if owners.any(|owner| owner.is_visible_to(principal, Some(agent))) {
            Ok(())
        } else {
            Err(not_found(task))
        }
    }
}
