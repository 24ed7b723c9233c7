//! Which caller owns a task, a conversation or an MCP session.

use crate::principal::Principal;
use kgents_types::validate::ID_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A caller's tasks by their agents.
pub type Owned = BTreeMap<String, BTreeSet<String>>;

/// See [`conversations_with`].
const CONVERSATIONS: &str = "context/";

/// A task and whose it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOwner {
    /// The agent that runs it.
    pub agent: String,
    /// The task's id, as the agent gave it.
    pub task: String,
    /// The caller it belongs to, as policies know it.
    pub caller: String,
}

/// Stands where tasks have their caller, since a conversation is looked up by its agent:
/// what is asked is whether it is somebody else's. No caller is called so.
pub fn conversations_with(agent: &str) -> String {
    format!("{CONVERSATIONS}{agent}")
}

impl TaskOwner {
    /// Whether it is of a task, which has one owner, and not of a conversation.
    pub fn is_task(&self) -> bool {
        !self.caller.starts_with(CONVERSATIONS)
    }

    /// Whether this one has the place of an earlier one: an agent that numbers its tasks begins
    /// anew when it starts, and the id is then another caller's.
    pub fn displaces(&self, earlier: &Self) -> bool {
        (&self.agent, &self.task) == (&earlier.agent, &earlier.task)
            && self.caller != earlier.caller
            && self.is_task()
            && earlier.is_task()
    }

    /// A conversation with an agent, and whose it is; none if no caller can name it.
    pub fn of_conversation(agent: &str, context: &str, caller: String) -> Option<Self> {
        let is_short = (1..=ID_BYTES_MAX).contains(&context.len());
        (is_short && !context.chars().any(char::is_control)).then(|| Self {
            agent: caller,
            task: context.to_owned(),
            caller: conversations_with(agent),
        })
    }
}

/// The caller as task owners are kept: kind and entity, so that a user and an
/// agent of one name are two. Where the operator lets anonymous callers in,
/// they are one caller, since nobody can tell them apart.
pub fn caller(who: &Principal) -> String {
    format!("{}/{}", who.kind().name(), who.entity())
}

/// By what a server tells a caller's clients from others: what it keeps for one caller is never
/// another's. The anonymous, who are many, have no name there.
pub fn session(who: &Principal, client: &str) -> String {
    match who.svid() {
        "" => format!("/{client}"),
        _ => format!("{}/{client}", caller(who)),
    }
}
