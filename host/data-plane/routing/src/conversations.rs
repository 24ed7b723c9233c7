//! Session affinity: the agent that last answered a caller in a context, so that the next
//! request in that context goes there.
//!
//! Held only in memory: a conversation lasts minutes, and after a restart its next request is
//! routed like a first one. A context id is always looked up together with its caller, so
//! nobody can steer or discover another caller's conversations.

use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Maximum number of conversations; the oldest is evicted. Each takes about 300 bytes.
pub const CONVERSATIONS_MAX: usize = 65_536;
/// Maximum length of a context id in bytes. Longer ids are rare, and are ignored to bound memory.
pub const CONTEXT_BYTES_MAX: usize = 256;

/// Caller and context.
type Key = (Box<str>, Box<str>);

/// An LRU map from caller and context to the agent that answered last.
#[derive(Default)]
pub struct Conversations(Mutex<State>);

/// INVARIANT: both maps hold the same conversations, with the sequence number of the last answer.
#[derive(Default)]
struct State {
    holders: HashMap<Arc<Key>, (Box<str>, u64)>,
    /// Oldest first.
    turns: BTreeMap<u64, Arc<Key>>,
    next: u64,
}

impl Conversations {
    /// Records that `agent` answered `caller` in a context. Evicts the oldest conversation if full.
    pub fn answered(&self, caller: &str, context: &str, agent: &str) {
        if context.is_empty() || context.len() > CONTEXT_BYTES_MAX {
            return;
        }
        let key = Arc::new((Box::from(caller), Box::from(context)));
        let mut state = self.0.lock();
        let turn = state.next;
        state.next = turn.wrapping_add(1);
        let before = state.holders.insert(Arc::clone(&key), (agent.into(), turn));
        if let Some((_, old)) = before {
            state.turns.remove(&old);
        }
        state.turns.insert(turn, key);
        if state.holders.len() > CONVERSATIONS_MAX
            && let Some((_, oldest)) = state.turns.pop_first()
        {
            state.holders.remove(&oldest);
        }
    }

    /// Removes a conversation of `caller`.
    pub fn ended(&self, caller: &str, context: &str) {
        let key: Key = (caller.into(), context.into());
        let mut state = self.0.lock();
        if let Some((_, turn)) = state.holders.remove(&key) {
            state.turns.remove(&turn);
        }
    }

    /// Returns the agent that last answered `caller` in a context. It may no longer be registered.
    pub fn holder(&self, caller: &str, context: &str) -> Option<String> {
        let key: Key = (caller.into(), context.into());
        let state = self.0.lock();
        let (agent, _) = state.holders.get(&key)?;
        Some(agent.to_string())
    }

    /// Number of conversations that are kept.
    pub fn len(&self) -> usize {
        self.0.lock().holders.len()
    }

    /// Whether there are no conversations.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conversation_is_visible_only_to_its_caller() {
        let conversations = Conversations::default();
        conversations.answered("user/ada", "c1", "planner");
        let holder = |caller, context| conversations.holder(caller, context);
        assert_eq!(holder("user/ada", "c1").as_deref(), Some("planner"));
        assert_eq!(holder("user/eve", "c1"), None);
        assert_eq!(holder("user/ada", "c2"), None);
    }

    #[test]
    fn the_last_agent_to_answer_holds_the_conversation() {
        let conversations = Conversations::default();
        conversations.answered("user/ada", "c1", "planner");
        conversations.answered("user/ada", "c1", "booking");
        let holder = conversations.holder("user/ada", "c1");
        assert_eq!(holder.as_deref(), Some("booking"));
        assert_eq!(conversations.len(), 1);
    }

    #[test]
    fn ending_a_conversation_leaves_the_others() {
        let conversations = Conversations::default();
        for context in ["c1", "c2"] {
            conversations.answered("user/ada", context, "planner");
        }
        for caller in ["user/eve", "user/ada", "user/ada"] {
            conversations.ended(caller, "c1");
        }
        assert_eq!(conversations.holder("user/ada", "c1"), None);
        assert!(conversations.holder("user/ada", "c2").is_some());
        let state = conversations.0.lock();
        assert_eq!((state.turns.len(), state.holders.len()), (1, 1));
    }

    #[test]
    fn the_least_recently_answered_is_evicted() {
        let conversations = Conversations::default();
        for context in 0..CONVERSATIONS_MAX {
            conversations.answered("user/ada", &context.to_string(), "planner");
        }
        conversations.answered("user/ada", "0", "planner");
        conversations.answered("user/ada", "one more", "planner");
        assert_eq!(conversations.len(), CONVERSATIONS_MAX);
        assert!(conversations.holder("user/ada", "0").is_some());
        assert!(conversations.holder("user/ada", "1").is_none());
        assert!(conversations.holder("user/ada", "2").is_some());
        let state = conversations.0.lock();
        assert_eq!(state.turns.len(), state.holders.len());
    }

    #[test]
    fn an_empty_or_oversized_id_is_ignored() {
        let conversations = Conversations::default();
        conversations.answered("user/ada", &"c".repeat(CONTEXT_BYTES_MAX + 1), "planner");
        conversations.answered("user/ada", "", "planner");
        assert!(conversations.is_empty());
    }
}
