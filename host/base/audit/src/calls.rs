//! Pairs the two events of a call that both ends recorded, so that it counts once.

use std::collections::{BTreeMap, HashMap, VecDeque};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::event::AgentAuditEvent;

/// Maximum unpaired events to remember. A call whose second event arrives later counts twice.
const UNPAIRED_MAX: usize = 1 << 20;

/// How an event relates to those before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pairing {
    /// The event is the first one of its call.
    First,
    /// The call was already seen.
    Repeats,
    /// The call was already seen under this event name, but the new event takes precedence.
    Replaces(String),
}

/// Deduplicates calls. The nucleus's event represents a call if there is one, else the caller's.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Calls {
    /// Maps (caller, caller's event name) to the name and side of the event seen so far.
    #[serde(with = "crate::pairs")]
    unpaired: HashMap<Key, (SmolStr, Side)>,
    order: Order,
    unpaired_max: Option<usize>,
}

type Key = (SmolStr, SmolStr);

/// The keys in the order of their events, for each party.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Order {
    /// Each key with its number. No queue is empty.
    by_party: HashMap<SmolStr, VecDeque<(u64, Key)>>,
    /// The parties, by the number of their oldest key.
    by_age: BTreeMap<u64, SmolStr>,
    len: usize,
    next: u64,
}

impl Order {
    /// Adds a key, and returns the one to forget. A party has at most `share` keys, and leaves as
    /// many to the others.
    fn push(&mut self, party: &str, key: Key, share: usize) -> Option<Key> {
        let mut party = SmolStr::from(party);
        let own = self.by_party.entry(party.clone()).or_default();
        if own.is_empty() {
            self.by_age.insert(self.next, party.clone());
        }
        own.push_back((self.next, key));
        self.next += 1;
        self.len += 1;
        if own.len() <= share {
            if self.len <= share.saturating_mul(2) {
                return None;
            }
            party.clone_from(self.by_age.first_key_value()?.1);
        }
        let queue = self.by_party.get_mut(&party)?;
        let (number, oldest) = queue.pop_front()?;
        self.len -= 1;
        self.by_age.remove(&number);
        // The memory of a party's burst would otherwise stay as long as its last key.
        if queue.capacity() > 4 * queue.len() {
            queue.shrink_to_fit();
        }
        if let Some((number, _)) = queue.front() {
            self.by_age.insert(*number, party);
        } else {
            self.by_party.remove(&party);
        }
        Some(oldest)
    }
}

/// In order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Side {
    Nucleus,
    Caller,
    Callee,
}

impl Calls {
    /// Remembers at most `unpaired_max` unpaired events of one party, and twice as many in all. For
    /// long-running readers.
    #[must_use]
    pub fn limited(unpaired_max: usize) -> Self {
        Self {
            unpaired_max: Some(unpaired_max),
            ..Self::default()
        }
    }

    /// Classifies the next event of the log.
    pub fn pair(&mut self, event: &AgentAuditEvent) -> Pairing {
        let metadata = &event.metadata;
        // A callee could otherwise put its event in the place of any call whose name it knows.
        if metadata.caller_unverified {
            return Pairing::First;
        }
        let (call, side) = match (&metadata.caller_event, &metadata.recorded_by) {
            (None, None) => return Pairing::First,
            (None, Some(_)) => (metadata.name.clone(), Side::Caller),
            (Some(call), None) => (call.into(), Side::Nucleus),
            (Some(call), Some(_)) => (call.into(), Side::Callee),
        };
        let key = (event.spec.agent.svid.clone(), call);
        // Only opposite ends pair, so that a caller cannot hide calls by repeating a name.
        if let Some((name, seen)) = self.unpaired.remove(&key)
            && (seen == Side::Caller) != (side == Side::Caller)
        {
            return if side < seen {
                Pairing::Replaces(name.into())
            } else {
                Pairing::Repeats
            };
        }
        self.unpaired
            .insert(key.clone(), (metadata.name.clone(), side));
        // Earlier reports must stay recomputable, so their window has no parties.
        let party = self.unpaired_max.map_or("", |_| event.party());
        let share = self.unpaired_max.unwrap_or(UNPAIRED_MAX);
        if let Some(oldest) = self.order.push(party, key, share) {
            self.unpaired.remove(&oldest);
        }
        Pairing::First
    }
}
