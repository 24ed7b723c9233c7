//! Which caller owns a task, a conversation or an MCP session.

pub mod first_use;

use crate::affinity::{Affinity, ReplicaId};
use crate::principal::{OriginCheck, Principal};
use kgents_codecs::card::declarations::enforces_delegation;
use kgents_directory::Agent;
use kgents_types::caller::escape_name;
use kgents_types::validate::ID_BYTES_MAX;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// A caller's tasks, by agent and id.
pub type Owned = BTreeMap<String, BTreeMap<String, TaskOwner>>;

/// Stands for the caller in a lookup, to find the records of an id whoever owns it. No real caller
/// has this name.
pub const ANY_CALLER: &str = "*";

/// See [`conversations_with`].
const CONVERSATIONS: &str = "context/";
/// The prefix of the digest that replaces a caller in a tombstone. No real caller has such a name.
const EXPIRED: &str = "expired/";
/// The prefix of the conversation id that stands for an MCP session.
pub const MCP_SESSION: &str = "mcp-session/";
/// The prefix of the caller in the record of state that a model provider stores.
pub const INFERENCE: &str = "inference/";
/// A task id of this length, such as a UUID, is taken to be unique among agents and replicas.
const UNIQUE_ID_BYTES_MIN: usize = 32;

/// An ownership record for a task or conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskOwner {
    /// The agent that runs it.
    pub agent: String,
    /// The task's id, as the agent gave it.
    pub task: String,
    /// The caller it belongs to, as policies know it.
    pub caller: String,
    /// The original caller that `caller` acted for, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
    /// The request that began a conversation, if an agent may have chosen its id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// Whether agents began this conversation for its owner. Their own records no longer count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_taken_over: bool,
    /// Whether a sidecar has named the owner of this conversation without proof. The record then
    /// counts only at the sidecar's agent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// The data class of the task's request, which also applies to later messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_class: Option<String>,
    /// Whether the task's request has a cap or a data subject, so that a sidecar relays later messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_nucleus: bool,
    /// The replica that last served it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<ReplicaId>,
    /// Whether another replica has used this id for another caller's task.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ambiguous: bool,
    /// The MCP tool that started the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// Set if the id names state that a model provider stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<Box<StoredState>>,
    /// Set if this records where a conversation's next message goes; see [`TaskOwner::of_holder`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Box<Holder>>,
}

/// The agent that last answered a caller in a conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The agent's name. It may no longer be registered.
    pub agent: String,
    /// Whether its answer asked the caller for something.
    pub has_asked: bool,
}

/// What is known about a response or item that a model provider stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredState {
    /// The model or alias that the caller asked for.
    pub model: String,
    /// The most input tokens that a reference to it adds to a request, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<u64>,
}

/// Returns the key of an agent's conversations, stored in the `caller` field of [`TaskOwner`].
/// Conversations are looked up by agent to find their owners. No real caller has such a name.
pub fn conversations_with(agent: &str) -> String {
    format!("{CONVERSATIONS}{agent}")
}

/// Returns the key of the holders of a caller's conversations, stored in the `caller` field of
/// [`TaskOwner`]. No agent's name has an `@`.
pub fn holders_of(caller: &str) -> String {
    format!("{CONVERSATIONS}@{caller}")
}

impl TaskOwner {
    /// The record of a task whose replica is unknown.
    pub const fn new(agent: String, task: String, caller: String) -> Self {
        Self {
            agent,
            task,
            caller,
            on_behalf_of: None,
            request: None,
            is_taken_over: false,
            is_unverified: false,
            data_class: None,
            needs_nucleus: false,
            replica: None,
            is_ambiguous: false,
            tool: None,
            stored: None,
            holder: None,
        }
    }

    /// Whether both records have the same agent, id and caller.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.agent, &self.task, &self.caller) == (&other.agent, &other.task, &other.caller)
    }

    /// Whether its owner may use it in this call to `agent`. Under enforcement, what an agent has
    /// begun for one original caller is hidden while it acts for another.
    pub fn is_visible_to(&self, principal: &Principal, agent: Option<&Agent>) -> bool {
        let (Some(began_for), Some(chain)) = (&self.on_behalf_of, principal.chain()) else {
            return true;
        };
        let is_enforced = chain.check == OriginCheck::Always
            || agent.is_some_and(|agent| enforces_delegation(&agent.card.labels));
        !is_enforced || self.stands_for(began_for, &caller(&chain.origin))
    }

    /// Whether this is the record, or the tombstone, of something that belongs to `caller`.
    pub fn belongs_to(&self, caller: &str) -> bool {
        self.stands_for(self.owner(), caller)
    }

    /// Whether `origin` has begun it, alone or through an agent.
    pub fn is_for(&self, origin: &str) -> bool {
        self.stands_for(self.on_behalf_of.as_deref().unwrap_or(self.owner()), origin)
    }

    /// Whether this is the result of [`Self::tombstone`].
    pub fn is_tombstone(&self) -> bool {
        self.owner().starts_with(EXPIRED)
    }

    /// Returns the record that must replace this one when it expires, if deleting it could let
    /// another caller in. A tombstone has digests in place of the callers' names.
    pub fn tombstone(&self) -> Option<Self> {
        let owner = self.pseudonym(self.owner());
        let (is_needed, agent, caller) = if self.is_task() {
            // Nobody can use a task without an owner. But another replica or agent may give its id to
            // another caller, and a provider's id passes in fields that the mesh does not know.
            let may_repeat = self.task.len() < UNIQUE_ID_BYTES_MIN;
            let is_needed = may_repeat || self.is_ambiguous || self.caller.starts_with(INFERENCE);
            (is_needed, self.agent.clone(), owner)
        } else {
            // Any caller may take a conversation without an owner, and the agent may still have it.
            let is_needed = self.holder.is_none() && !self.task.starts_with(MCP_SESSION);
            (is_needed, owner, self.caller.clone())
        };
        is_needed.then(|| Self {
            on_behalf_of: self.on_behalf_of.as_ref().map(|name| self.pseudonym(name)),
            replica: self.replica,
            is_ambiguous: self.is_ambiguous,
            is_taken_over: self.is_taken_over,
            is_unverified: self.is_unverified,
            ..Self::new(agent, self.task.clone(), caller)
        })
    }

    fn owner(&self) -> &str {
        if self.is_task() {
            &self.caller
        } else {
            &self.agent
        }
    }

    fn stands_for(&self, recorded: &str, caller: &str) -> bool {
        recorded == caller || (recorded.starts_with(EXPIRED) && recorded == self.pseudonym(caller))
    }

    /// Includes the id, so that the tombstones of one caller differ.
    fn pseudonym(&self, caller: &str) -> String {
        let digest = Sha256::digest(format!("{}\0{caller}", self.task));
        format!("{EXPIRED}{:.32}", hex::encode(digest))
    }

    /// Merges in an earlier record about the same task or id.
    #[must_use]
    pub fn merged(mut self, earlier: &Self) -> Self {
        if self.is_same(earlier) {
            self.replica = self.replica.or(earlier.replica);
            self.tool = self.tool.or_else(|| earlier.tool.clone());
            self.is_ambiguous |= earlier.is_ambiguous;
            self.data_class = self.data_class.or_else(|| earlier.data_class.clone());
            self.needs_nucleus |= earlier.needs_nucleus;
            // INVARIANT: also `None` stays, so no later request can pass for the conversation's first.
            self.request.clone_from(&earlier.request);
            self.is_taken_over |= earlier.is_taken_over;
            self.is_unverified &= earlier.is_unverified;
            self.on_behalf_of = self.on_behalf_of.or_else(|| earlier.on_behalf_of.clone());
        } else if self.displaces(earlier) {
            let is_elsewhere = earlier.replica.is_some() && earlier.replica != self.replica;
            self.is_ambiguous |= earlier.is_ambiguous || is_elsewhere;
        }
        self
    }

    /// Adds this record to a list, in place of those that it updates or displaces. Returns whether
    /// the list changed.
    pub fn insert_into(&self, owners: &mut Vec<Self>) -> bool {
        let merged = owners.iter().fold(self.clone(), Self::merged);
        if owners.contains(&merged) {
            return false;
        }
        owners.retain(|earlier| !self.is_same(earlier) && !self.displaces(earlier));
        owners.push(merged);
        true
    }

    /// Returns the affinity for follow-up calls. It is exclusive if the id is ambiguous, because
    /// another replica uses that id for another caller's task.
    pub const fn affinity(&self) -> Affinity<'static> {
        Affinity {
            home: self.replica,
            is_exclusive: self.is_ambiguous,
            key: None,
            served_by: None,
        }
    }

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
        (is_short && !context.chars().any(char::is_control))
            .then(|| Self::new(caller, context.to_owned(), conversations_with(agent)))
    }

    /// Builds the record of the agent that holds a caller's conversation, which replaces the earlier
    /// one. `None` if `context` is not a valid id.
    pub fn of_holder(caller: String, context: &str, holder: Holder) -> Option<Self> {
        Some(Self {
            caller: holders_of(&caller),
            holder: Some(Box::new(holder)),
            ..Self::of_conversation("", context, caller)?
        })
    }
}

/// Collects the tasks that `caller` still owns after these records, which are oldest first.
pub fn owned_by(caller: &str, records: impl IntoIterator<Item = TaskOwner>) -> Owned {
    let mut owned = Owned::new();
    for record in records {
        let tasks = owned.entry(record.agent.clone()).or_default();
        let record = tasks
            .remove(&record.task)
            .iter()
            .fold(record, TaskOwner::merged);
        if record.caller == caller {
            tasks.insert(record.task.clone(), record);
        }
    }
    owned.retain(|_, tasks| !tasks.is_empty());
    owned
}

/// Returns the caller's key in ownership records. It includes the kind, so a user and an agent
/// with the same name differ. All anonymous callers share one key.
pub fn caller(principal: &Principal) -> String {
    principal.kind().owner(principal.entity())
}

/// The original caller's key, if `principal` calls on behalf of one.
pub fn on_behalf_of(principal: &Principal) -> Option<String> {
    principal.chain().map(|chain| caller(&chain.origin))
}

/// The original caller's key, if `principal` calls on behalf of one whose request has this `contextId`.
pub fn shared_with(principal: &Principal, context: &str) -> Option<String> {
    let origin = &principal.chain()?.origin;
    (origin.conversation() == Some(context)).then(|| caller(origin))
}

/// Returns the key of a client's MCP session, prefixed by the caller so that callers never share
/// one. Anonymous callers have an empty prefix. The key of a delegated call is `CALLER/~ORIGIN/ID`,
/// whether or not the caller's sidecar has added a prefix already.
pub fn session(principal: &Principal, client: &str) -> String {
    let own = if principal.is_identified() {
        caller(principal) + "/"
    } else {
        "/".to_owned()
    };
    let Some(chain) = principal.chain() else {
        return own + client;
    };
    let origin = format!("~{}/", escape_name(chain.origin.svid()));
    let client = client.strip_prefix(&own).unwrap_or(client);
    let client = client.strip_prefix(&origin).unwrap_or(client);
    format!("{own}{origin}{client}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(caller: &str, replica: Option<u64>) -> TaskOwner {
        TaskOwner {
            replica: replica.map(ReplicaId),
            ..TaskOwner::new("planner".into(), "1".into(), caller.into())
        }
    }

    #[test]
    fn a_record_without_a_replica_keeps_the_known_one() {
        let mut owners = vec![owner("ada", Some(1))];
        assert!(!owner("ada", None).insert_into(&mut owners));
        assert!(owner("ada", Some(2)).insert_into(&mut owners));
        assert_eq!(owners, [owner("ada", Some(2))]);
    }

    #[test]
    fn an_id_that_two_replicas_gave_to_two_callers_stays_ambiguous() {
        let mut owners = vec![owner("ada", Some(1))];
        owner("eve", Some(1)).insert_into(&mut owners);
        assert_eq!(owners, [owner("eve", Some(1))]);
        for later in ["ada", "ada", "eve"] {
            owner(later, Some(2)).insert_into(&mut owners);
            let affinity = owners[0].affinity();
            assert!(affinity.allows(ReplicaId(2)) && !affinity.allows(ReplicaId(1)));
        }
    }
}
