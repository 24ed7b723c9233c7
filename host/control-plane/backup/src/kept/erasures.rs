//! Keeps the erasures of data subjects, and the expiry of audit records.
//!
//! The restore destroys the keys, which unlinks the events at once. The next start deletes the rest,
//! with the code of an erasure.

use std::collections::BTreeSet;
use std::path::Path;

use kgents_audit::erased::{FOLDER, Tombstone};
use kgents_audit::subjects::SubjectKey;
use kgents_audit::{ClosedLog, FsDisk, Keyring, consistency, retention};
use kgents_storage_api::{Documents, Rows};

use super::{KeptChanges, Times};
use crate::marker::Marker;
use crate::undone::{Folders, Outcome, RevertedChanges};

const SUBJECTS: &str = "subjects";
/// Each document names the event of a pending request, or is empty if a restore has undone that event.
const PENDING: &str = "erasures";
const HISTORY_KEYS: &str = "history/keys";

impl Folders<'_> {
    /// Adds the data folder's tombstones to the backup's.
    pub(super) fn keep_tombstones(&self) -> Outcome {
        let [present, backup] = [self.present, self.backup].map(Documents::from);
        let known: BTreeSet<_> = Tombstone::read_all(&backup)?
            .into_iter()
            .flatten()
            .collect();
        let mut result = Ok(());
        for tombstone in Tombstone::read_all(&present)? {
            match tombstone {
                Ok(tombstone) if known.contains(&tombstone) => {}
                Ok(tombstone) => tombstone.write(&backup)?,
                Err(damaged) => {
                    result = Err(format!("`{FOLDER}/{}` is damaged", damaged.name).into())
                }
            }
        }
        result
    }

    /// Keeps the later requests that are pending, without their events, which the restore undoes.
    pub(super) fn keep_pending_erasures(&self, kept: &mut KeptChanges) -> Outcome {
        let [present, backup] = self.documents(PENDING);
        for (name, request) in present.read_all()? {
            if backup.read(&name)?.as_ref() != Some(&request) {
                backup.write(&name, &[])?;
                kept.erasures_pending += 1;
            }
        }
        Ok(())
    }

    /// An earlier release wrote no tombstones. Its erasures show as keys that the data folder lacks.
    pub(super) fn keep_untraced_erasures(&self, undone: &RevertedChanges, times: Times) -> Outcome {
        if undone.trail.changes.untraced_erasures.is_empty() || !undone.trail.continues_backup {
            return Ok(());
        }
        for (_, key) in self.keys_gone(SUBJECTS)? {
            let tombstone = Tombstone {
                at_ms: times.now_ms,
                key: SubjectKey::parse(&key).map(|key| key.id()),
                ..Tombstone::default()
            };
            tombstone.write(&self.backup.into())?;
        }
        Ok(())
    }

    /// Destroys the backup's keys that have a tombstone, and notes what the next start must delete.
    ///
    /// # Errors
    /// If a key cannot be destroyed. That must fail the restore.
    pub(super) fn apply_tombstones(
        &self,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        let backup = Documents::from(self.backup);
        let mut erased = BTreeSet::new();
        for tombstone in Tombstone::read_all(&backup)?.into_iter().flatten() {
            erased.extend(tombstone.key);
            // A caller keeps its ID, so a later backup has only what it has done since.
            let caller = tombstone
                .caller
                .filter(|_| tombstone.at_ms >= times.backup_ms);
            if tombstone.is_questions_only {
                kept.erased.questions.extend(caller);
            } else {
                kept.erased.callers.extend(caller);
            }
        }
        let files = backup.folder(SUBJECTS);
        for (name, key) in files.read_all()? {
            if let Some(key) = SubjectKey::parse(&key).filter(|key| erased.contains(&key.id())) {
                files.remove(&name)?;
                kept.erased.pseudonyms.insert(key.pseudonym());
            }
        }
        kept.erasures = kept.erased.pseudonyms.len();
        kept.callers_erased = kept.erased.callers.union(&kept.erased.questions).count();
        if undone.is_present_newer {
            let copied = self.keep_later_subjects(&erased).err();
            let warning = copied.map(|why| format!("cannot keep the keys of new subjects: {why}"));
            undone.warnings.extend(warning);
        }
        Ok(())
    }

    /// Moves the keys of new subjects to where an erasure finds them. They still link the replaced trail.
    fn keep_later_subjects(&self, erased: &BTreeSet<String>) -> Outcome {
        let [present, backup] = self.documents(SUBJECTS);
        let known = BTreeSet::from_iter(backup.list()?);
        for name in present.list()?.iter().filter(|name| !known.contains(*name)) {
            let file = present.read_existing(name)?;
            if SubjectKey::parse(&file).is_some_and(|key| !erased.contains(&key.id())) {
                backup.write(name, &file)?;
            }
        }
        Ok(())
    }

    /// Counts the subjects that may have been erased without a trace.
    pub(super) fn count_possible_erasures(&self, undone: &mut RevertedChanges) -> Outcome {
        if undone.is_present_newer && !undone.trail.continues_backup {
            undone.erasures = self.keys_gone(SUBJECTS)?.len();
        }
        Ok(())
    }

    /// Destroys the keys of question text that the data folder no longer has.
    pub(super) fn keep_forgotten_questions(&self, undone: &RevertedChanges) -> Outcome {
        if undone.trail.continues_backup && self.present.join(HISTORY_KEYS).is_dir() {
            let keys = Documents::from(self.backup).folder(HISTORY_KEYS);
            for (name, _) in self.keys_gone(HISTORY_KEYS)? {
                keys.remove(&name)?;
            }
        }
        Ok(())
    }

    /// The backup's keys that the data folder lacks. A subject that has returned has another key.
    fn keys_gone(&self, folder: &str) -> Outcome<Rows> {
        let [present, backup] = self.documents(folder);
        let mut gone = Vec::new();
        for (name, key) in backup.read_all()? {
            if present.read(&name)?.as_ref() != Some(&key) {
                gone.push((name, key));
            }
        }
        Ok(gone)
    }

    /// Has the next start delete the backup's audit records that have expired since.
    pub(super) fn keep_expiry(&self, kept: &mut KeptChanges, times: Times) -> Outcome {
        let trail = |dir: &Path| FsDisk::read_only(&dir.join("audit"));
        let [present, backup] = [self.present, self.backup].map(trail);
        let pending = Marker::read(self.present)?.map_or(0, |marker| marker.expired_before);
        let first_kept = retention::first_kept(&backup, None)?;
        if retention::first_kept(&present, None)?.max(pending) <= first_kept {
            return Ok(());
        }
        // An index names the same records only if the trails are equal up to there.
        if let Some(head) = kgents_audit::last_head(&backup, &Keyring::read(&backup)?)?
            && consistency::tree_at(&present, head.size)?.map(|tree| tree.root()) != Some(head.root)
        {
            return Err("the data folder's trail is not the backup's".into());
        }
        let expired = retention::first_kept(&present, Some(&Keyring::read(&present)?))?;
        let records = self.backup_log(times)?.seal()?;
        kept.expired_before = expired.max(pending).min(records);
        kept.audit_records_expired = kept.expired_before.saturating_sub(first_kept);
        Ok(())
    }

    pub(super) fn backup_log(&self, times: Times) -> Outcome<ClosedLog> {
        let keys = Documents::from(self.backup).folder("identity");
        Ok(ClosedLog::open(
            &self.backup.join("audit"),
            keys,
            times.now_ms,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_is_an_erasure_only_if_an_earlier_release_recorded_one_since_the_backup() {
        let all = ["erased.key", "kept.key", "returned.key"];
        for (has_event, continues_backup, expected) in [
            (true, true, &["kept.key"][..]),
            (true, false, &all),
            (false, true, &all),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let [present, backup] = ["present", "backup"].map(|name| dir.path().join(name));
            let folders = Folders {
                present: &present,
                backup: &backup,
                is_running: false,
            };
            let [new, old] = folders.documents(SUBJECTS);
            for (folder, name, digit) in [
                (&old, "erased.key", "A"),
                (&old, "kept.key", "B"),
                (&old, "returned.key", "C"),
                (&new, "kept.key", "B"),
                (&new, "returned.key", "D"),
            ] {
                folder
                    .write(name, format!("{}A=", digit.repeat(42)).as_bytes())
                    .unwrap();
            }
            let mut undone = RevertedChanges::default();
            undone.trail.continues_backup = continues_backup;
            let events = &mut undone.trail.changes.untraced_erasures;
            events.extend(has_event.then(|| "evt-1".to_owned()));
            let times = Times {
                backup_ms: 1,
                now_ms: 2,
            };
            folders.keep_untraced_erasures(&undone, times).unwrap();
            folders
                .apply_tombstones(&mut KeptChanges::default(), &mut undone, times)
                .unwrap();
            assert_eq!(old.list().unwrap(), expected);
        }
    }
}
