//! Pairs the two events of a call that both ends recorded, so that it counts once.

use std::collections::{HashMap, VecDeque};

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
    unpaired: HashMap<(SmolStr, SmolStr), (SmolStr, Side)>,
    order: VecDeque<(SmolStr, SmolStr)>,
    unpaired_max: Option<usize>,
}

/// In order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Side {
    Nucleus,
    Caller,
    Callee,
}

impl Calls {
    /// Remembers at most `unpaired_max` unpaired events. For long-running readers.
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
        self.order.push_back(key);
        if self.order.len() > self.unpaired_max.unwrap_or(UNPAIRED_MAX)
            && let Some(oldest) = self.order.pop_front()
        {
            self.unpaired.remove(&oldest);
        }
        Pairing::First
    }
}
