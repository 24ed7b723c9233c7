//! Decides whether the usage in a callee's record counts against its caller's budget.
//!
//! Neither end is trusted. A callee must not have a call counted twice, so a receipt counts once, and
//! only while the nucleus would remember its first use. A caller must not call for free, so a forged
//! or reused receipt ends its credit, but only at the callee that reports the receipt.

use kgents_peer::receipt::began_ms;
use kgents_records::journal::Shipped;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};

/// The number of receipts with usage that are remembered; about 12 MB when full.
const RECEIPTS_MAX: usize = 1 << 18;

/// A direct call with usage, as its callee has recorded it.
#[derive(Default)]
pub(crate) struct ServedCall {
    /// The index of its record in the callee's log.
    pub index: u64,
    /// The caller's SPIFFE ID.
    pub caller: String,
    /// The callee's SPIFFE ID.
    pub callee: String,
    /// The name of the callee's event.
    pub event: String,
    pub tokens: u64,
    /// The name of the caller's event.
    pub caller_event: String,
    /// Whether the caller's key has made the receipt.
    pub is_verified: bool,
}

impl ServedCall {
    /// Whether its record has passed validation. A rejection has another event.
    pub fn is_among(&self, admitted: &[Shipped]) -> bool {
        let place = admitted.partition_point(|shipped| shipped.next <= self.index);
        let record = admitted.get(place).map(|shipped| &shipped.record);
        record.is_some_and(|record| record.event() == self.event)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Counts,
    /// The callee has shipped this record before.
    Repeated,
    /// The receipt may have been counted, or its call reported, before the nucleus's memory begins.
    TooOld,
    Forged,
}

pub(crate) struct Receipts {
    hasher: RandomState,
    /// The hash of the callee's event, by the hash of the receipt.
    seen: HashMap<u64, u64>,
    /// The keys of `seen` with the times of their calls, oldest first.
    order: VecDeque<(u64, u64)>,
    capacity: usize,
    /// Every receipt that was seen of a call since this time is in `seen`.
    complete_from_ms: u64,
}

impl Receipts {
    pub fn new(now_ms: u64) -> Self {
        Self {
            hasher: RandomState::new(),
            seen: HashMap::new(),
            order: VecDeque::new(),
            capacity: RECEIPTS_MAX,
            complete_from_ms: now_ms,
        }
    }

    pub fn judge(&mut self, call: &ServedCall, now_ms: u64) -> Finding {
        let receipt = (&call.caller, &call.callee, &call.caller_event);
        let receipt = self.hasher.hash_one(receipt);
        let event = self.hasher.hash_one(&call.event);
        match self.seen.get(&receipt) {
            Some(first) if *first == event => return Finding::Repeated,
            Some(_) => return Finding::Forged,
            None => {}
        }
        let Some(began_ms) = began_ms(&call.caller_event).filter(|_| call.is_verified) else {
            return Finding::Forged;
        };
        if began_ms < self.complete_from_ms {
            return Finding::TooOld;
        }
        self.seen.insert(receipt, event);
        // A receipt from the future must not make all others too old.
        self.order.push_back((receipt, began_ms.min(now_ms)));
        if self.order.len() > self.capacity
            && let Some((oldest, at_ms)) = self.order.pop_front()
        {
            self.seen.remove(&oldest);
            self.complete_from_ms = self.complete_from_ms.max(at_ms.saturating_add(1));
        }
        Finding::Counts
    }
}

#[cfg(test)]
mod tests {
    use super::Finding::{Counts, Forged, Repeated, TooOld};
    use super::*;

    #[test]
    fn a_receipt_counts_once_and_only_while_it_is_remembered() {
        let mut receipts = Receipts {
            capacity: 3,
            ..Receipts::new(10_000)
        };
        for (second, event, is_verified, expected) in [
            (9, "before-the-start", true, TooOld),
            (11, "a", true, Counts),
            (11, "a", true, Repeated),
            (11, "reused", true, Forged),
            (12, "invalid", false, Forged),
            (9999, "future", true, Counts),
            (21, "b", true, Counts),
            (22, "c", true, Counts),
            (11, "forgotten", true, TooOld),
            (23, "d", true, Counts),
        ] {
            let call = ServedCall {
                caller_event: kgents_audit::event_name(second * 1000, [0; 5]).into(),
                event: event.to_owned(),
                is_verified,
                ..ServedCall::default()
            };
            assert_eq!(receipts.judge(&call, 20_000), expected, "{event}");
        }
    }
}
