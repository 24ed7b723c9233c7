//! Keeps the hashes of the values that rules have masked since the backup, since clients still have
//! those values.

use kgents_config::paths::STATE_FILE;
use kgents_records::store::{MaskHolder, Rows, Store};
use kgents_types::caller::is_same_person;

use super::KeptChanges;
use crate::undone::{Folders, Outcome, RevertedChanges};

impl Folders<'_> {
    /// Adds the data folder's rows to the backup's. Does nothing while the mesh runs, as in a dry run.
    pub(super) fn keep_masked_values(&self, undone: &RevertedChanges) -> Outcome {
        if self.is_running || undone.is_other_mesh || !self.present.join(STATE_FILE).exists() {
            return Ok(());
        }
        let rows = self.present_masked_values()?;
        // Opening the file migrates it, which a restore for a downgrade should avoid.
        if !rows.is_empty() {
            let rows = rows.iter().map(|(key, row)| (&**key, Some(&**row)));
            Store::open(&self.backup.join(STATE_FILE))?.change_masked_values(rows)?;
        }
        Ok(())
    }

    fn present_masked_values(&self) -> Outcome<Rows> {
        let copy = self.copy_present_state()?;
        Ok(Store::open(&copy.path().join(STATE_FILE))?.masked_values()?)
    }
}

/// Deletes the rows of the removed users.
pub(super) fn delete_removed(store: &Store, kept: &KeptChanges) -> Outcome {
    let is_removed = |id: &str| kept.users_removed.iter().any(|own| is_same_person(own, id));
    let mut rows = store.masked_values()?;
    rows.retain(|(key, _)| {
        MaskHolder::of_key(key).is_some_and(|(own, _)| own.involves(is_removed))
    });
    Ok(store.change_masked_values(rows.iter().map(|(key, _)| (&**key, None)))?)
}
