//! Reads the agents that a mesh keeps in its state, such as those that were added by URL.

use std::path::Path;

use kgents_records::store::Store;
use kgents_registry::registered_names;
use kgents_storage_backend::State;

use super::files;

/// Their names; `None` if the state cannot be read, which other checks report. Blocks.
pub fn names(data_dir: &Path) -> Option<Vec<String>> {
    if let Some(tables) = State::of(data_dir).ok()?.tables() {
        return registered_names(&Store::in_database(tables, data_dir)).ok();
    }
    let names = files::with_store(data_dir, |store| registered_names(&store.ok()?).ok());
    names.unwrap_or_else(|| Some(Vec::new()))
}
