//! Counts erasure requests, and matches them with their receipts.

use kgents_types::audit::ActionType;
use std::collections::HashSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trails::Row;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ErasureCounts")]
pub(crate) struct Erasures {
    pub requests: u64,
    pub completed: u64,
    /// The requests without a receipt.
    pub pending: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tracker {
    requests: Vec<String>,
    receipts: HashSet<String>,
}

impl Tracker {
    /// Adds an event. A receipt counts even if it was recorded after the period.
    pub fn add(&mut self, row: &Row<'_>, is_in_period: bool) {
        let metadata = &row.event.metadata;
        let action = &row.event.spec.action;
        match action.kind {
            // A sidecar writes its own events, and could forge these.
            _ if metadata.recorded_by.is_some() => {}
            ActionType::ErasureRequest if is_in_period => {
                self.requests.push(metadata.name.to_string())
            }
            // A receipt's `operation` is the name of its request's event.
            ActionType::ErasureReceipt => self.receipts.extend(action.operation.clone()),
            _ => {}
        }
    }

    pub fn finish(mut self) -> Erasures {
        let requests = self.requests.len() as u64;
        self.requests.retain(|name| !self.receipts.contains(name));
        Erasures {
            requests,
            completed: requests - self.requests.len() as u64,
            pending: self.requests,
        }
    }
}
