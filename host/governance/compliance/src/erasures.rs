//! Counts erasure requests, and matches them with their receipts.

use std::collections::HashSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::trails::Row;

/// The action type of a request. It is durable before anything is destroyed.
pub const REQUEST: &str = "ERASURE_REQUEST";
/// The action type of one cluster's completion. Its `operation` is the request's name.
pub const DONE: &str = "ERASURE_DONE";
/// The action type of the receipt, written once all clusters are done. Its `operation` is also the
/// request's name.
pub const RECEIPT: &str = "ERASURE_RECEIPT";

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
        match action.kind.as_str() {
            // A sidecar writes its own events, and could forge these.
            _ if metadata.recorded_by.is_some() => {}
            REQUEST if is_in_period => self.requests.push(metadata.name.to_string()),
            RECEIPT => self.receipts.extend(action.operation.clone()),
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
