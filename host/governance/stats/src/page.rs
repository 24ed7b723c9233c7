//! Collects a page of calls from records that are read newest first. Pure.
//!
//! A relayed call has two records: the nucleus's, and that of its caller's sidecar. It takes the place
//! of the older one, so that a later page, which reads only older records, cannot list it again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use crate::model::ListedCall;

/// How many records before one record of a call the other is looked for. A sidecar ships its records
/// within seconds. A direct call has no other record, so the search needs a bound.
const PAIR_RECORDS_MAX: u64 = 1 << 15;

/// A record of a call.
pub(crate) struct Found {
    pub call: ListedCall,
    /// The name of the call's event at its caller's sidecar; `None` if it has no other record to wait for.
    pub at_sidecar: Option<String>,
}

/// A record that bears on a page.
pub(crate) enum Listed {
    Call(Box<Found>),
    /// A relayed call's wait for approval. It stands for the sidecar's record, since an approved call
    /// has an event of its own.
    Wait {
        at_sidecar: String,
        caller_id: String,
    },
}

pub(crate) struct Page {
    limit: usize,
    /// By the index of the record, newest first. It can have more than `limit`.
    calls: BTreeMap<Reverse<u64>, Found>,
    /// The index of each record whose other one has not been read: by the event at the sidecar, the
    /// caller, and whether it is the sidecar's.
    unpaired: HashMap<(String, Option<String>, bool), u64>,
}

impl Page {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            calls: BTreeMap::new(),
            unpaired: HashMap::new(),
        }
    }

    /// Adds the next older record.
    pub fn add(&mut self, index: u64, record: Listed) {
        match record {
            Listed::Call(found) => self.add_call(index, *found),
            Listed::Wait {
                at_sidecar,
                caller_id,
            } => {
                if let Some(index) = self.unpaired.remove(&(at_sidecar, Some(caller_id), true)) {
                    self.calls.remove(&Reverse(index));
                }
            }
        }
    }

    /// Of two records, the nucleus's is shown.
    fn add_call(&mut self, index: u64, mut found: Found) {
        if let Some(name) = found.at_sidecar.clone() {
            let is_sidecars = name == found.call.event;
            let mut key = (name, found.call.labels.caller_id.clone(), !is_sidecars);
            let newer = self.unpaired.remove(&key);
            if let Some(newer) = newer.and_then(|index| self.calls.remove(&Reverse(index))) {
                if is_sidecars {
                    found = newer;
                }
                found.at_sidecar = None;
            } else {
                key.2 = is_sidecars;
                self.unpaired.insert(key, index);
            }
        }
        self.calls.insert(Reverse(index), found);
    }

    /// Whether the page is full, and no record before `unread_end` can change it.
    pub fn is_settled(&self, unread_end: u64) -> bool {
        let is_final = |(Reverse(index), found): (&Reverse<u64>, &Found)| {
            found.at_sidecar.is_none() || index.saturating_sub(unread_end) >= PAIR_RECORDS_MAX
        };
        self.calls.len() >= self.limit && self.calls.iter().take(self.limit).all(is_final)
    }

    /// Returns the calls, and the cursor of the next page. `unread` is the cursor of the records
    /// that were not read, if there are any.
    pub fn finish(self, unread: Option<u64>) -> (Vec<ListedCall>, Option<u64>) {
        let left_out = self.calls.keys().nth(self.limit);
        let older = left_out.map(|Reverse(index)| index + 1).or(unread);
        let calls = self.calls.into_values().take(self.limit);
        (calls.map(|found| found.call).collect(), older)
    }
}
