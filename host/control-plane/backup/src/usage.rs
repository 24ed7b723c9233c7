//! Finds what was spent since a backup: in the ledger of the data folder, and in audit exports. The
//! next start adds it to the restored ledger, since only that start knows the budgets.

use std::fs;
use std::path::Path;

use kgents_config::paths::STATE_FILE;
use kgents_records::journal::LaterUsage;
use kgents_records::store::{LedgerCheckpoint, Store};

use crate::exported_usage::{ExportedUsage, records};
use crate::undone::{Folders, Outcome, RevertedChanges};

impl Folders<'_> {
    /// The ledgers that have later usage, the most recent last. A failure becomes a warning.
    pub fn later_usage(
        &self,
        undone: &mut RevertedChanges,
        exported: Option<&ExportedUsage>,
    ) -> Vec<LaterUsage> {
        let exported = exported
            .filter(|usage| usage.spending().next().is_some())
            .map(|usage| {
                let mut later = replay(checkpoint(self.backup)?, self.backup);
                later.spending = usage.spending().collect();
                Ok(later)
            });
        let has_state = ["audit", STATE_FILE]
            .iter()
            .any(|name| self.present.join(name).exists());
        let is_later = !undone.is_other_mesh && !undone.trail.precedes_backup;
        // A copy of an open file may be inconsistent, and a dry run needs no ledger.
        let present = (has_state && is_later && !self.is_running)
            .then(|| self.present_usage(undone.trail.continues_backup));
        let mut ledgers = Vec::new();
        for read in exported.into_iter().chain(present) {
            match read {
                Ok(later) => ledgers.push(later),
                Err(why) => undone.warnings.push(format!(
                    "what was spent since the backup can be spent again: {why}"
                )),
            }
        }
        ledgers
    }

    /// Returns a folder with a copy of the data folder's state file. Opening repairs the file, and the data
    /// folder must not change before the confirmation.
    pub(crate) fn copy_present_state(&self) -> Outcome<tempfile::TempDir> {
        let copy = tempfile::tempdir_in(self.backup)?;
        fs::copy(self.present.join(STATE_FILE), copy.path().join(STATE_FILE))?;
        Ok(copy)
    }

    /// Without the data folder's checkpoint, the backup's leads to the same ledger if the trail
    /// continues it.
    fn present_usage(&self, continues_backup: bool) -> Outcome<LaterUsage> {
        let from_copy = || checkpoint(self.copy_present_state()?.path());
        let checkpoint = match from_copy() {
            Err(_) if continues_backup => checkpoint(self.backup)?,
            read => read.map_err(|why| format!("cannot read `{STATE_FILE}`: {why}"))?,
        };
        Ok(replay(checkpoint, self.present))
    }
}

fn checkpoint(data_dir: &Path) -> Outcome<LedgerCheckpoint> {
    Ok(Store::open(&data_dir.join(STATE_FILE))?.ledger()?)
}

fn replay(checkpoint: LedgerCheckpoint, data_dir: &Path) -> LaterUsage {
    let records = records(data_dir, checkpoint.position);
    LaterUsage::replay(checkpoint, records)
}
