//! The catalog port: agents from the replica, and owners from memory or else the nucleus.

use crate::link::{Link, parse};
use crate::replica::Agents;
use kgents_directory::{Directory, QueryEmbedding};
use kgents_encoder::Embedding;
use kgents_peer::conversations::{CLAIM, ClaimRequest};
use kgents_peer::items::Settings;
use kgents_peer::messages::{self, HolderRequest, OwnersRequest};
use kgents_ports::Catalog;
use kgents_ports::delegation::Hop;
use kgents_ports::ownership::{ANY_CALLER, Holder, Owned, TaskOwner, holders_of, owned_by};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use std::collections::HashMap;
use std::sync::Arc;

/// Ids of tasks and conversations that are remembered; about 300 bytes each.
const IDS_MAX: usize = 65_536;
const NO_ENCODER: &str = "the nucleus gave no embedding";

/// The task owners and conversations that one side (inbound or outbound) has cached.
pub struct Memory {
    /// By the id of the task or conversation.
    owners: Mutex<Cache<String, Vec<TaskOwner>>>,
    /// The conversations whose holder is being sent to the nucleus, each with the next one to send.
    unsent: Mutex<HashMap<String, Option<Holder>>>,
}

impl Memory {
    /// As [`Catalog::records`], without the nucleus.
    pub fn records(&self, caller: &str, task: &str) -> Vec<TaskOwner> {
        let remembered = self.owners.lock();
        let owners = remembered.get(task).into_iter().flatten();
        owners
            .filter(|owner| owner.caller == caller || (caller == ANY_CALLER && owner.is_task()))
            .cloned()
            .collect()
    }

    /// Queues a conversation's holder, in place of any that waits. Returns whether no task sends them yet.
    fn queue_holder(&self, context: &str, holder: Holder) -> bool {
        let mut unsent = self.unsent.lock();
        unsent.insert(context.to_owned(), Some(holder)).is_none()
    }

    /// Takes the holder to send next. With `None`, the sending task must end.
    fn next_holder(&self, context: &str) -> Option<Holder> {
        let mut unsent = self.unsent.lock();
        let next = unsent.get_mut(context)?.take();
        if next.is_none() {
            unsent.remove(context);
        }
        next
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            owners: Mutex::new(Cache::new(IDS_MAX)),
            unsent: Mutex::default(),
        }
    }
}

pub struct ReplicaCatalog {
    pub agents: Arc<Agents>,
    pub link: Arc<Link>,
    pub settings: Arc<Settings>,
    pub memory: Arc<Memory>,
    pub is_inbound: bool,
}

/// Whether a call fails without the result of a lookup.
#[derive(Clone, Copy)]
enum Need {
    Required,
    Optional,
}

impl ReplicaCatalog {
    /// Gets the records of one id from the nucleus, and remembers them.
    fn fetch(&self, caller: &str, task: &str, need: Need) -> Result<Vec<TaskOwner>, Failure> {
        let owners = self.ask(caller, Some(task), need)?;
        // The answer for any caller names no owner.
        for owner in owners.iter().filter(|_| caller != ANY_CALLER) {
            self.remember(owner);
        }
        Ok(owners)
    }

    /// Returns whether the record is new.
    fn remember(&self, owner: &TaskOwner) -> bool {
        let mut remembered = self.memory.owners.lock();
        let mut owners = remembered.get(&owner.task).cloned().unwrap_or_default();
        let is_new = owner.insert_into(&mut owners);
        if is_new {
            remembered.insert(owner.task.clone(), owners);
        }
        is_new
    }

    /// Sends the holder of a conversation to the nucleus in the background, for the next sidecar of
    /// this caller. If that fails, only this one knows the holder. One conversation's holders are sent
    /// in turn, so that an earlier one cannot arrive last.
    fn publish_holder(&self, owner: &TaskOwner) {
        let (Ok(runtime), Some(holder)) = (tokio::runtime::Handle::try_current(), &owner.holder)
        else {
            return;
        };
        if !self.memory.queue_holder(&owner.task, (**holder).clone()) {
            return;
        }
        let link = Arc::clone(&self.link);
        let memory = Arc::clone(&self.memory);
        let context = owner.task.clone();
        runtime.spawn(async move {
            while let Some(holder) = memory.next_holder(&context) {
                let context = context.clone();
                let request = HolderRequest { context, holder };
                if let Err(failure) = link.post(messages::HOLDER, &request).await {
                    tracing::debug!(%failure.message, "cannot store a conversation's agent");
                }
            }
        });
    }

    fn ask(&self, caller: &str, task: Option<&str>, need: Need) -> Result<Vec<TaskOwner>, Failure> {
        let request = OwnersRequest {
            caller: caller.to_owned(),
            task: task.map(str::to_owned),
        };
        parse(&match need {
            Need::Required => self.link.look_up(messages::OWNERS, &request)?,
            Need::Optional => self.link.post_blocking(messages::OWNERS, &request)?,
        })
    }
}

impl Catalog for ReplicaCatalog {
    fn directory(&self) -> Arc<Directory> {
        self.agents.directory.load_full()
    }

    fn question(&self, text: &str) -> QueryEmbedding {
        if !self.has_encoder() {
            return QueryEmbedding::default();
        }
        let text = text.get(..text.floor_char_boundary(messages::EMBED_BYTES_MAX));
        let vector = self
            .link
            .post_blocking(messages::EMBED, &text)
            .ok()
            .and_then(|bytes| Embedding::from_bytes(&bytes));
        QueryEmbedding {
            degraded: vector.is_none().then_some(NO_ENCODER),
            vector,
        }
    }

    fn has_encoder(&self) -> bool {
        self.settings.encoder.is_some()
    }

    fn encoder_failure(&self) -> Option<&'static str> {
        (self.has_encoder() && !self.link.is_up()).then_some(NO_ENCODER)
    }

    fn encoder(&self) -> Option<&str> {
        self.settings.encoder.as_deref()
    }

    fn fallback(&self) -> Option<&str> {
        self.settings.fallback.as_deref()
    }

    fn records(&self, caller: &str, task: &str) -> Result<Vec<TaskOwner>, Failure> {
        let owners = self.memory.records(caller, task);
        // The receiving side checks who owns a conversation.
        let own_name = kgents_ports::ownership::caller(&self.link.who);
        if owners.is_empty() && (self.is_inbound || *caller == own_name) {
            return self.fetch(caller, task, Need::Required);
        }
        if owners.is_empty() && *caller == holders_of(&own_name) {
            return self.fetch(caller, task, Need::Optional);
        }
        Ok(owners)
    }

    fn locate(&self, key: &TaskOwner) -> Option<TaskOwner> {
        let find = |owners: Vec<TaskOwner>| owners.into_iter().find(|owner| owner.is_same(key));
        let remembered = find(self.memory.records(&key.caller, &key.task));
        let has_replica = remembered
            .as_ref()
            .is_some_and(|owner| owner.replica.is_some());
        if self.is_inbound || has_replica {
            return remembered;
        }
        let fetched = self.fetch(&key.caller, &key.task, Need::Optional);
        fetched.ok().and_then(find).or(remembered)
    }

    fn owned(&self, caller: &str) -> Result<Owned, Failure> {
        let fetched = self.ask(caller, None, Need::Required)?;
        let remembered = self.memory.owners.lock();
        let remembered = remembered.iter().flat_map(|(_, owners)| owners);
        let remembered = remembered.filter(|owner| owner.caller == caller).cloned();
        Ok(owned_by(caller, fetched.into_iter().chain(remembered)))
    }

    fn own(&self, owner: &TaskOwner) -> bool {
        if owner.holder.is_none() {
            return self.remember(owner);
        }
        // Only the calling side routes, and its audit records carry no owners.
        if !self.is_inbound && self.remember(owner) {
            self.publish_holder(owner);
        }
        false
    }

    fn claim(&self, record: &TaskOwner, hop: Option<&Hop>) -> Result<bool, Failure> {
        // The receiving side claims it.
        if !self.is_inbound {
            return Ok(true);
        }
        let link = &self.link;
        let hop = hop.map(|hop| link.peers.prove(hop, &link.nucleus.id));
        let request = ClaimRequest {
            context: record.task.clone(),
            hop: hop.transpose()?,
        };
        match link.look_up(CLAIM, &request) {
            Err(failure) if failure.kind == FailureKind::UnknownMethod => {
                tracing::debug!(
                    "not claiming a conversation: the nucleus is of an earlier release"
                );
                Ok(true)
            }
            answer => parse(&answer?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_task_sends_a_conversations_holders_and_ends_with_the_latest() {
        let holder = |agent: &str| Holder {
            agent: agent.to_owned(),
            has_asked: false,
        };
        let memory = Memory::default();
        assert!(memory.queue_holder("c", holder("hotels")));
        assert_eq!(memory.next_holder("c"), Some(holder("hotels")));
        assert!(!memory.queue_holder("c", holder("trains")));
        assert!(!memory.queue_holder("c", holder("flights")));
        assert!(memory.queue_holder("other", holder("taxis")));
        assert_eq!(memory.next_holder("c"), Some(holder("flights")));
        assert_eq!(memory.next_holder("c"), None);
        assert!(memory.queue_holder("c", holder("hotels")));
    }
}
