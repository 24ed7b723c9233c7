//! Exchanges the contents of the data folder for an extracted archive, in steps that can be resumed.
//!
//! The data folder may be a mount point, so only its entries are moved. The name of the archive's
//! folder in `.restore/` records the phase: `extracted` (nothing has changed), `confirmed` (moving
//! the old entries out) or `entering` (moving the new ones in).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use kgents_config::run::LOCK_FILE;

use crate::archive::{REPLACED, create_private_dir, is_state};
use crate::error::{Error, cannot};

const WORK: &str = ".restore";
const EXTRACTED: &str = "extracted";
const CONFIRMED: &str = "confirmed";
const ENTERING: &str = "entering";
const OLD: &str = "old";

/// Locks a data folder until the file is dropped.
pub(crate) fn lock(data_dir: &Path) -> Result<File, Error> {
    let mut options = File::options();
    let lock = options.create(true).append(true);
    let lock = lock.open(data_dir.join(LOCK_FILE));
    let lock = lock.map_err(cannot("lock", data_dir))?;
    lock.try_lock().map_err(|error| match error {
        fs::TryLockError::WouldBlock => Error::InUse(data_dir.to_owned()),
        fs::TryLockError::Error(cause) => cannot("lock", data_dir)(cause),
    })?;
    Ok(lock)
}

/// Where an archive is extracted.
pub(crate) fn staging(data_dir: &Path) -> PathBuf {
    data_dir.join(WORK).join(EXTRACTED)
}

/// Whether a restore was interrupted, so that the data folder may mix old and new entries.
pub(crate) fn is_interrupted(data_dir: &Path) -> bool {
    let exists = |name| data_dir.join(WORK).join(name).exists();
    exists(CONFIRMED) || exists(ENTERING)
}

/// Checks that a data folder does not mix the entries of two states.
///
/// # Errors
/// If a restore was interrupted.
pub fn check_not_interrupted(data_dir: &Path) -> Result<(), Error> {
    if is_interrupted(data_dir) {
        return Err(Error::Interrupted(data_dir.to_owned()));
    }
    check_not_awaiting_restore(data_dir)
}

/// Checks that a data folder holds more than an unconfirmed restore. A mesh that started in such a
/// folder would be a new one, with new keys, in place of the one that its operator meant to restore.
///
/// # Errors
/// If a restore has begun in an empty folder, and has not been confirmed.
pub fn check_not_awaiting_restore(data_dir: &Path) -> Result<(), Error> {
    if !staging(data_dir).exists() {
        return Ok(());
    }
    match first_entry(data_dir).map_err(cannot("list", data_dir))? {
        Some(_) => Ok(()),
        None => Err(Error::NotRestored(data_dir.to_owned())),
    }
}

/// Commits to the extracted archive. From here on, [`finish_restore`] puts it in place.
pub(crate) fn confirm(data_dir: &Path) -> io::Result<()> {
    File::open(staging(data_dir))?.sync_all()?;
    rename(&staging(data_dir), &data_dir.join(WORK).join(CONFIRMED))?;
    File::open(data_dir)?.sync_all()
}

/// Completes a confirmed restore, and discards an unconfirmed one. Returns the folder with the
/// replaced state, if there was any. The caller must hold the data folder's lock.
///
/// # Errors
/// If an entry cannot be moved. Another call continues from there.
pub fn finish_restore(data_dir: &Path) -> Result<Option<PathBuf>, Error> {
    let mut kept = None;
    while step(data_dir, &mut kept).map_err(cannot("complete the restore of", data_dir))? {}
    Ok(kept)
}

/// Performs the next step. Returns false if none is left.
fn step(data_dir: &Path, kept: &mut Option<PathBuf>) -> io::Result<bool> {
    let work = data_dir.join(WORK);
    let [confirmed, entering, old] = [CONFIRMED, ENTERING, OLD].map(|name| work.join(name));
    let set_aside = |name: &Path| {
        create_private_dir(&old)?;
        rename(&data_dir.join(name), &unused(&old.join(name)))
    };
    if confirmed.exists() {
        match first_entry(data_dir)? {
            Some(name) => set_aside(&name)?,
            None => rename(&confirmed, &entering)?,
        }
    } else if entering.exists() {
        match first_entry(&entering)? {
            // Another command may have created it since the restore was killed.
            Some(name) if data_dir.join(&name).exists() => set_aside(&name)?,
            Some(name) => rename(&entering.join(&name), &data_dir.join(&name))?,
            None => fs::remove_dir(&entering)?,
        }
    } else if old.exists() {
        crate::replaced::redact_all(data_dir, &old, data_dir)?;
        *kept = Some(keep_replaced(data_dir, &old)?);
    } else if work.exists() {
        fs::remove_dir_all(&work)?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Moves a folder with old state to `replaced/`, and returns its new path.
pub(crate) fn keep_replaced(data_dir: &Path, old: &Path) -> io::Result<PathBuf> {
    let replaced = data_dir.join(REPLACED);
    create_private_dir(&replaced)?;
    let kept = unused(&replaced.join("data"));
    rename(old, &kept).map(|()| kept)
}

fn first_entry(dir: &Path) -> io::Result<Option<PathBuf>> {
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if is_state(&name.to_string_lossy()) {
            return Ok(Some(name.into()));
        }
    }
    Ok(None)
}

/// Returns `path`, with a number added if it exists.
fn unused(path: &Path) -> PathBuf {
    let mut candidate = path.to_owned();
    let mut number = 1_u64;
    while candidate.symlink_metadata().is_ok() {
        number += 1;
        candidate = path.with_added_extension(number.to_string());
    }
    candidate
}

/// A new folder for the files of a damaged log. An import leaves such a name in the data folder.
pub(crate) fn folder_for_damaged_log(data_dir: &Path) -> PathBuf {
    let mut folder = data_dir.join("audit.damaged");
    let mut number = 1_u64;
    while folder.symlink_metadata().is_ok() {
        number += 1;
        folder = data_dir.join(format!("audit.{number}.damaged"));
    }
    folder
}

/// Renames durably.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    kgents_atomic_file::sync_parent(to)?;
    kgents_atomic_file::sync_parent(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(dir: &Path, names: &[&str], text: &str) {
        for path in names.iter().map(|name| dir.join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    fn prepared() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path(), &["audit/a", "holds.json", "sidecars/a"], "old");
        fill(&staging(dir.path()), &["audit/a", "state.redb"], "new");
        dir
    }

    #[test]
    fn a_restore_that_is_killed_after_any_step_completes_and_keeps_the_old_state() {
        for steps in 0..10 {
            let dir = prepared();
            confirm(dir.path()).unwrap();
            for _ in 0..steps {
                step(dir.path(), &mut None).unwrap();
            }
            finish_restore(dir.path()).unwrap();
            for (name, expected) in [
                ("audit/a", Some("new")),
                ("state.redb", Some("new")),
                ("holds.json", None),
                ("sidecars/a", Some("old")),
                ("replaced/data/audit/a", Some("old")),
                ("replaced/data/holds.json", Some("old")),
            ] {
                let found = fs::read_to_string(dir.path().join(name)).ok();
                assert_eq!(found.as_deref(), expected, "{name} after {steps}");
            }
            assert!(!dir.path().join(WORK).exists());
        }
    }

    #[test]
    fn an_unconfirmed_restore_changes_nothing() {
        let dir = prepared();
        assert_eq!(finish_restore(dir.path()).unwrap(), None);
        assert_eq!(fs::read(dir.path().join("audit/a")).unwrap(), b"old");
        assert!(!dir.path().join(WORK).exists());
    }
}
