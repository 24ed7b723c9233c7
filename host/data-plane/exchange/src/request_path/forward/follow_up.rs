//! Finds the replica that holds a call's task, conversation or MCP session.
//!
//! The replica is part of the ownership record, so it is as durable as the audit log. An MCP
//! session is recorded as a conversation.

use crate::request_path::Exchange;
use crate::request_path::admission::conversation;
use kgents_directory::Agent;
use kgents_ports::affinity::{Affinity, hash};
use kgents_ports::ownership::{MCP_SESSION, TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_types::Operation;

impl Exchange {
    /// Returns the replica affinity for calls about one of the caller's tasks.
    pub fn task_affinity(
        &self,
        principal: &Principal,
        agent: &Agent,
        task: &str,
    ) -> Affinity<'static> {
        let key = TaskOwner::new(agent.name.clone(), task.to_owned(), caller(principal));
        let record = self.catalog.locate(&key);
        record.map(|record| record.affinity()).unwrap_or_default()
    }

    /// Returns an operation's replica affinity: that of its task, else of its conversation, else of
    /// the first task of this agent that it refers to.
    pub(crate) fn affinity(
        &self,
        principal: &Principal,
        agent: &Agent,
        operation: &Operation,
        conversation: Option<&str>,
    ) -> Affinity<'static> {
        if let Some(task) = task_of(operation) {
            return self.task_affinity(principal, agent, &task);
        }
        let mut affinity = Affinity::default();
        let key = conversation
            .filter(|_| !self.upstream.replicas(agent, operation).is_empty())
            .and_then(|id| {
                let owner = conversation::owner(&*self.catalog, principal, &agent.name, id).ok()?;
                TaskOwner::of_conversation(&agent.name, id, owner)
            });
        if let Some(key) = key {
            affinity.home = self.catalog.locate(&key).and_then(|record| record.replica);
            // The hash key sends concurrent first requests to the same replica.
            affinity.key = Some(hash(key.agent.as_bytes()) ^ hash(key.task.as_bytes()));
        }
        match operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message)
                if affinity.home.is_none() =>
            {
                let tasks = message.reference_task_ids.iter();
                let callers = [principal, principal.origin()];
                tasks
                    .flat_map(|task| callers.map(|caller| self.task_affinity(caller, agent, task)))
                    .find(|referenced| referenced.home.is_some())
                    .unwrap_or(affinity)
            }
            _ => affinity,
        }
    }

    /// The id of the conversation or MCP session that an operation belongs to.
    pub(crate) fn conversation_of(&self, agent: &Agent, operation: &Operation) -> Option<String> {
        let session = match operation {
            Operation::SendMessage(message) | Operation::StreamMessage(message)
                if !agent.card.is_server() =>
            {
                return message.context_id.clone();
            }
            Operation::SendMessage(_) | Operation::StreamMessage(_) => "",
            // Each hop adds a prefix to the client's own key.
            Operation::Mcp(call) => call.session.rsplit('/').next().unwrap_or_default(),
            _ => return None,
        };
        // All of a caller's clients without a session share one key.
        let has_session = !session.is_empty()
            || (!self.upstream.replicas(agent, operation).is_empty()
                && self.upstream.needs_session(agent));
        has_session.then(|| format!("{MCP_SESSION}{:016x}", hash(session.as_bytes())))
    }
}

/// The task that an operation continues or reads.
fn task_of(operation: &Operation) -> Option<String> {
    match operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            message.task_id.clone()
        }
        Operation::GetTask(task)
        | Operation::CancelTask(task)
        | Operation::SubscribeToTask(task) => Some(task.task_id.clone()),
        Operation::Mcp(call) => call.tasks().into_iter().next(),
        _ => None,
    }
}
