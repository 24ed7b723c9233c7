//! Takes the damaged files out of an extracted backup, so that a mesh can start on the rest.
//!
//! The log's files go to `audit.damaged/`. Other files stay only in the archive: no erasure or rotation
//! would reach their keys and content in the data folder.

use std::fs;

use kgents_audit::anchor::{self, Anchor, has_segments};
use kgents_audit::keys::SIGNER_FILE;
use kgents_audit::{ClosedLog, FsDisk, Keys, VerifierKey, repair, timestamp};
use kgents_config::paths::STATE_FILE;
use kgents_records::store::Store;
use kgents_storage_api::Documents;
use serde_json::json;

use crate::damage::{self, TABLE_FILES};
use crate::kept::{HOLDS, keyring};
use crate::marker::MARKER;
use crate::swap::folder_for_damaged_log;
use crate::undone::{Folders, Outcome, SetAside, is_other_mesh};

/// The legal hold that stands in for those of a damaged file.
const HOLD: &str = "damaged-holds";

impl Folders<'_> {
    /// Changes only the backup.
    pub fn set_aside_damage(&self, now_ms: u64) -> Outcome<SetAside> {
        let mut result = SetAside::default();
        self.replace_documents(&mut result, now_ms)?;
        for name in TABLE_FILES {
            if let Some(damaged) = damage::in_tables(self.backup, name, self.backup)? {
                fs::remove_file(self.backup.join(name))?;
                result.losses.push(if name == STATE_FILE {
                    Store::open(&self.backup.join(name))?;
                    format!(
                        "`{name}` is left out; budgets and task owners are rebuilt from the audit log, \
                         but API keys, added agents, feedback, pheromones and push configs are lost"
                    )
                } else {
                    format!("`{name}` is left out; the controller sends the resources again")
                });
                result.damaged.push(damaged);
            }
        }
        self.repair_log(&mut result)?;
        Ok(result)
    }

    /// Takes the data folder's version of each damaged document, or else removes it.
    fn replace_documents(&self, result: &mut SetAside, now_ms: u64) -> Outcome {
        let [present, backup] = [self.present, self.backup].map(Documents::from);
        let is_same_mesh = !is_other_mesh(self.present, self.backup);
        for damaged in damage::in_documents(&backup, &damage::document_paths(self.backup)?) {
            let path = &damaged.file;
            // These two describe the data folder's own log.
            let is_usable = is_same_mesh
                && ![anchor::FILE, MARKER].contains(&path.as_str())
                && damage::in_documents(&present, std::slice::from_ref(path)).is_empty();
            if let Some(intact) = present.read(path).ok().flatten().filter(|_| is_usable) {
                backup.write(path, &intact)?;
            } else if path == HOLDS {
                let reason = "the legal holds in a backup were damaged";
                let hold = json!({ "name": HOLD, "reason": reason, "since": timestamp(now_ms) });
                backup.write(path, &serde_json::to_vec(&json!({ HOLD: hold }))?)?;
                result.losses.push(format!(
                    "the legal holds are lost; place them again, and then release the hold `{HOLD}`"
                ));
            } else {
                backup.remove(path)?;
                result.may_lack_revocations = true;
                result.losses.push(format!(
                    "`{path}` is left out; the mesh starts without its entries, or with a new key"
                ));
            }
            result.damaged.push(damaged);
        }
        Ok(())
    }

    fn repair_log(&self, result: &mut SetAside) -> Outcome {
        let documents = Documents::from(self.backup);
        let keys = documents.folder("identity");
        let dir = self.backup.join("audit");
        let Some(damaged) = damage::in_log(&documents, &FsDisk::read_only(&dir)) else {
            return Ok(());
        };
        let anchor = Anchor::load(documents)?;
        let cluster = self.cluster(&anchor);
        self.take_present_signer()?;
        let disk = FsDisk::open(&dir)?;
        let aside = folder_for_damaged_log(self.backup);
        let repaired = repair::repair(&disk, &keys, &anchor, &aside)?;
        let is_empty = !has_segments(&disk)?;
        let missing = is_empty.then(|| "the backup has no audit log".to_owned());
        if let Some(loss) = anchor
            .find_loss(&disk)?
            .or(missing.filter(|_| repaired.is_none()))
        {
            anchor.note_loss(loss)?;
        }
        drop(disk);
        // The later changes of keys need a log.
        if let Some(cluster) = cluster.filter(|_| is_empty) {
            fs::remove_dir_all(&dir)?;
            ClosedLog::create(&dir, &keys, &cluster)?;
        }
        result.is_log_cut = !anchor.losses().is_empty();
        if let Some(repaired) = repaired {
            result.losses.push(format!(
                "the audit log keeps {} records, and its damaged files are set aside in `{}`",
                repaired.records,
                aside.file_name().unwrap_or_default().display()
            ));
        }
        result.damaged.push(damaged);
        Ok(())
    }

    /// The cluster of the backup's log, from any of its keys that can be read.
    fn cluster(&self, anchor: &Anchor) -> Option<String> {
        let anchored = || Some(VerifierKey::parse(&anchor.log_key()?).ok()?.into());
        let keys = keyring(self.backup).ok().or_else(anchored);
        let keys = keys.or_else(|| keyring(self.present).ok())?;
        Some(keys.cluster().to_owned())
    }

    /// A damaged seed can be a valid one, so only the log tells which is right.
    fn take_present_signer(&self) -> Outcome {
        let [present, backup] = self.documents("identity");
        let seed = present.read(SIGNER_FILE).ok().flatten();
        if let Some((seed, keys)) = seed.zip(keyring(self.backup).ok())
            && Keys::public_key(&seed, keys.current.name()).as_ref() == Some(&keys.current)
        {
            backup.write(SIGNER_FILE, &seed)?;
        }
        Ok(())
    }
}
