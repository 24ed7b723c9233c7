//! Deletes the addresses of erased users, which a backup or an earlier release has kept.

use std::collections::HashMap;

use kgents_audit::erased::Tombstone;
use kgents_types::Failure;
use kgents_types::caller::{CallerId, CallerName};

use crate::context::unavailable;
use crate::retention::Handles;

/// Applies the tombstones to the logins that have not changed since. Blocks.
pub(in crate::retention) fn forget_erased(handles: &Handles) -> Result<(), Failure> {
    let context = &handles.context;
    let tombstones = Tombstone::read_all(&context.state.documents()).map_err(unavailable)?;
    let mut erased_ms = HashMap::<String, u64>::new();
    for tombstone in tombstones.into_iter().flatten() {
        if let Some(caller) = tombstone.caller.filter(|_| !tombstone.is_questions_only) {
            let latest_ms = erased_ms.entry(caller).or_default();
            *latest_ms = tombstone.at_ms.max(*latest_ms);
        }
    }
    if erased_ms.is_empty() {
        return Ok(());
    }
    let prefixes = context.user_prefixes();
    // An earlier release erased an address only under the IDs that follow from it.
    let ids_of = |address: &String| {
        let name: CallerName = address.parse().ok()?;
        name.ids(context.trust_domain(), &prefixes).ok()
    };
    let is_erased = |user: &CallerId, addresses: &[String], seen_ms: u64| {
        let has_tombstone = |id: &CallerId| {
            let hash = handles.log.input_hash(id.as_str().as_bytes());
            erased_ms.get(&*hash).is_some_and(|at_ms| *at_ms >= seen_ms)
        };
        let mut others = addresses.iter().filter_map(ids_of).flatten();
        has_tombstone(user) || others.any(|id| has_tombstone(&id))
    };
    let count = handles.api_keys.addresses.erase(is_erased);
    let count = count.map_err(unavailable)?;
    tracing::debug!(count, "deleted the addresses of erased users");
    Ok(())
}
