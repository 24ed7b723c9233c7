//! Which caller owns a task, a conversation or an MCP session.

use crate::principal::Principal;
use kgents_types::validate::ID_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A caller's tasks by their agents.
pub type Owned = BTreeMap<String, BTreeSet<String>>;

/// See [`conversations_with`].
const CONVERSATIONS: &str = "context/";

/// An ownership record for a task or conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOwner {
    /// The agent that runs it.
    pub agent: String,
    /// The task's id, as the agent gave it.
    pub task: String,
    /// The caller it belongs to, as policies know it.
    pub caller: String,
}

/// Returns the key of an agent's conversations, stored in the `caller` field of [`TaskOwner`].
/// Conversations are looked up by agent to find their owners. No real caller has such a name.
pub fn conversations_with(agent: &str) -> String {
    format!("{CONVERSATIONS}{agent}")
}

impl TaskOwner {
    /// Whether this records a task, which has one owner, rather than a conversation.
    pub fn is_task(&self) -> bool {
        !self.caller.starts_with(CONVERSATIONS)
    }

    /// Whether this record replaces `earlier`. An agent with sequential task ids reuses them after
    /// a restart, and the id then belongs to another caller.
    pub fn displaces(&self, earlier: &Self) -> bool {
        (&self.agent, &self.task) == (&earlier.agent, &earlier.task)
            && self.caller != earlier.caller
            && self.is_task()
            && earlier.is_task()
    }

    /// Builds the record of a conversation; `None` if `context` is not a valid id. The `agent` and
    /// `caller` fields are swapped, see [`conversations_with`].
    pub fn of_conversation(agent: &str, context: &str, caller: String) -> Option<Self> {
        let is_short = (1..=ID_BYTES_MAX).contains(&context.len());
        (is_short && !context.chars().any(char::is_control)).then(|| Self {
            agent: caller,
            task: context.to_owned(),
            caller: conversations_with(agent),
        })
    }
}

/// Returns the caller's key in ownership records. It includes the kind, so a user and an agent
/// with the same name differ. All anonymous callers share one key.
pub fn caller(principal: &Principal) -> String {
    format!("{}/{}", principal.kind().name(), principal.entity())
}

/// Returns the key of a client's MCP session, prefixed by the caller so that callers never share
/// one. Anonymous callers have an empty prefix.
pub fn session(principal: &Principal, client: &str) -> String {
    match principal.svid() {
        "" => format!("/{client}"),
        _ => format!("{}/{client}", caller(principal)),
    }
}
