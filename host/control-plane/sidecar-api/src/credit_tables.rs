//! The callers' credit, in the tables that callees get.

use crate::receipts::Receipts;
use bytes::Bytes;
use kgents_peer::credit::{CreditTable, caller_key};
use kgents_peer::server::json;
use kgents_ports::principal::Principal;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// The table of the callers that belong to no tenant.
const MESH_TABLE: &str = "mesh";

/// The [`CreditTable`]s in JSON, by name.
pub(crate) type Tables = BTreeMap<String, Bytes>;

/// The names of the tables that the sidecars of `callee` need.
pub(crate) fn tables_for(callee: &Principal) -> impl Iterator<Item = String> {
    let tenant = callee.namespace().map(tenant_table);
    let own = [MESH_TABLE.to_owned(), forgers_table(callee.svid())];
    own.into_iter().chain(tenant)
}

fn tenant_table(namespace: &str) -> String {
    format!("namespace/{namespace}")
}

fn forgers_table(callee: &str) -> String {
    format!("forged/{}", caller_key(callee))
}

/// The amount to publish for a caller that has `leased` tokens. Every change wakes all callees, so it
/// is a power of two, and stays until it is too small or four times too large.
pub(crate) fn rounded(published: u64, leased: u64) -> u64 {
    if leased == 0 {
        0
    } else if leased <= published && leased > published / 4 {
        published
    } else {
        leased.checked_next_power_of_two().unwrap_or(u64::MAX)
    }
}

pub(crate) struct Credits {
    pub receipts: Receipts,
    /// The time of the last forged receipt, by the SPIFFE IDs of callee and caller.
    pub forged: HashMap<(String, String), Instant>,
    /// The identities with an active sidecar, and their published amounts.
    pub callers: BTreeMap<String, (Principal, u64)>,
    pub tables: Arc<Tables>,
    pub is_changed: bool,
}

impl Credits {
    pub fn new(now_ms: u64) -> Self {
        Self {
            receipts: Receipts::new(now_ms),
            forged: HashMap::new(),
            callers: BTreeMap::new(),
            tables: Arc::default(),
            is_changed: false,
        }
    }

    pub fn build_tables(&self, mesh_namespace: Option<&str>) -> Tables {
        let mut tables = BTreeMap::<String, CreditTable>::new();
        for (caller, tokens) in self.callers.values().filter(|(_, tokens)| *tokens > 0) {
            let tenant = caller.namespace();
            let tenant = tenant.filter(|_| caller.leaves_its_tenant(None, mesh_namespace));
            let name = tenant.map_or_else(|| MESH_TABLE.to_owned(), tenant_table);
            let table = tables.entry(name).or_default();
            table.insert(caller_key(caller.svid()), *tokens);
        }
        for (callee, caller) in self.forged.keys() {
            let table = tables.entry(forgers_table(callee)).or_default();
            table.insert(caller_key(caller), 0);
        }
        let encode = |(name, table)| (name, json(&table));
        tables.into_iter().map(encode).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_amount_covers_the_lease_and_changes_seldom() {
        for (published, leased, expected) in [
            (0, 25_000, 32_768),
            (32_768, 9_000, 32_768),
            (32_768, 8_000, 8_192),
            (32_768, 32_769, 65_536),
            (32_768, 0, 0),
            (0, u64::MAX - 1, u64::MAX),
        ] {
            assert_eq!(rounded(published, leased), expected);
        }
    }
}
