//! Pairs the two events of a call that both ends recorded, so that it counts once.

use std::collections::{HashMap, VecDeque};

use crate::event::AgentAuditEvent;

/// Events that wait for their other half. A sidecar that ships later than this counts twice.
const UNPAIRED_MAX: usize = 1 << 20;

/// How an event relates to those before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pairing {
    /// It is the first of its call.
    First,
    /// Its call was seen already.
    Repeats,
    /// Its call was seen already, under this name, but this event describes it better.
    Replaces(String),
}

/// The events seen so far. The nucleus's event stands for a call, else the caller's.
#[derive(Debug, Default)]
pub struct Calls {
    /// By caller and the caller's event: the name of the half that was seen.
    unpaired: HashMap<(String, String), (String, Side)>,
    order: VecDeque<(String, String)>,
    unpaired_max: Option<usize>,
}

/// In order of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Nucleus,
    Caller,
    Callee,
}

impl Calls {
    /// With a lower limit of waiting events, for a reader that runs as long as the mesh.
    #[must_use]
    pub fn limited(unpaired_max: usize) -> Self {
        Self {
            unpaired_max: Some(unpaired_max),
            ..Self::default()
        }
    }

    /// Takes in the next event of the trail.
    pub fn pair(&mut self, event: &AgentAuditEvent) -> Pairing {
        let metadata = &event.metadata;
        let (call, side) = match (&metadata.caller_event, &metadata.recorded_by) {
            (None, None) => return Pairing::First,
            (None, Some(_)) => (&metadata.name, Side::Caller),
            (Some(call), None) => (call, Side::Nucleus),
            (Some(call), Some(_)) => (call, Side::Callee),
        };
        let key = (event.spec.agent.svid.clone(), call.clone());
        // Only opposite ends pair, so that a caller cannot hide calls by repeating a name.
        if let Some((name, seen)) = self.unpaired.remove(&key)
            && (seen == Side::Caller) != (side == Side::Caller)
        {
            return if side < seen {
                Pairing::Replaces(name)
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
