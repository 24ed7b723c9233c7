//! Lists the changes that a restore would revert, by comparing files and audit trails. The databases
//! are not read, because they may be damaged or in use.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use kgents_audit::event::read_timestamp;
use kgents_audit::{ActionType, FsDisk, Position, Record};
use kgents_ports::ownership::TaskOwner;
use kgents_storage_api::Documents;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::archive::Damaged;
use crate::error::if_present;
use crate::events::{Changes, is_change};

pub(crate) type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The changes since a backup, which restoring it reverts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RevertedChanges {
    /// Whether the mesh key and the audit log are not the backup's.
    pub is_other_mesh: bool,
    /// Whether some later revocations are unknown. `warnings` has the reasons.
    pub are_revocations_unknown: bool,
    /// Always empty, since a restore keeps the revocations of sidecars.
    pub revocations: BTreeSet<String>,
    /// The agents with a sidecar that must join again.
    pub sidecar_joins: BTreeSet<String>,
    /// The changes to the federation's members, except evictions, as `CLUSTER: CHANGE`.
    pub clusters: BTreeSet<String>,
    /// 1 if the data folder's CAs are dropped, because they may be older than the backup's.
    pub ca_rotations: usize,
    /// The files whose key is dropped, because it may be older than the backup's.
    pub key_rotations: BTreeSet<String>,
    /// The number of data subjects whose key is restored although the data folder lacks it.
    pub erasures: usize,
    /// Always empty, since legal holds stay in place.
    pub holds_placed: BTreeSet<String>,
    /// The released holds that would apply again.
    pub holds_released: BTreeSet<String>,
    /// The agents whose registration or update is lost, unless they were removed afterwards.
    pub agents_registered: BTreeSet<String>,
    /// Always empty, since removed agents stay removed.
    pub agents_removed: BTreeSet<String>,
    /// The ids of the API keys that would be lost, except revoked ones.
    pub keys_created: BTreeSet<String>,
    /// The number of audit records that would be lost.
    pub audit_records: u64,
    /// The tokens that those records charged, if they are another mesh's.
    pub tokens_spent: u64,
    /// The reservations of the calls that were running at the backup, which count as spent.
    pub tokens_reserved: u64,
    /// Failed comparisons, and what the backup's damaged files lose.
    pub warnings: Vec<String>,
    /// The owners in those records. Agents still have their tasks and conversations, so these are kept.
    #[serde(skip)]
    pub owners: Vec<TaskOwner>,
    /// Whether the data folder holds the same mesh, with keys that are at least as new as the backup's.
    #[serde(skip)]
    pub(crate) is_present_newer: bool,
    #[serde(skip)]
    pub(crate) trail: LaterTrail,
}

/// The findings in the data folder's trail that a restore keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LaterTrail {
    /// Whether it has the backup's last record, and so all that happened since.
    pub continues_backup: bool,
    /// Whether it is only the beginning of the backup's.
    pub precedes_backup: bool,
    pub changes: Changes,
}

/// The damaged files of a backup, and how the restore has handled them.
#[derive(Default)]
pub(crate) struct SetAside {
    pub damaged: Vec<Damaged>,
    /// A sentence for each file whose content is lost.
    pub losses: Vec<String>,
    /// Whether such a file may have had revocations.
    pub may_lack_revocations: bool,
    /// Whether the log lacks records from before the backup.
    pub is_log_cut: bool,
}

pub(crate) struct Folders<'a> {
    pub present: &'a Path,
    pub backup: &'a Path,
    /// Whether a mesh runs on `present`, as it may in a dry run.
    pub is_running: bool,
}

impl Folders<'_> {
    /// A damaged data folder must not prevent its restore, so failures become warnings.
    pub fn compare(&self, backup_ms: u64, set_aside: &SetAside) -> RevertedChanges {
        let mut undone = RevertedChanges {
            are_revocations_unknown: set_aside.may_lack_revocations,
            warnings: set_aside.losses.clone(),
            is_other_mesh: is_other_mesh(self.present, self.backup),
            ..RevertedChanges::default()
        };
        let results = [
            ("compare the identities", self.identities(&mut undone)),
            ("compare the legal holds", self.holds(&mut undone)),
            ("compare the paused agents", self.pauses(&mut undone)),
            ("find the running calls", self.reservations(&mut undone)),
        ];
        for (what, result) in results {
            let warning = result.err().map(|error| format!("cannot {what}: {error}"));
            undone.warnings.extend(warning);
        }
        let trails = self.trails(&mut undone, backup_ms, set_aside.is_log_cut);
        let trails = trails.err();
        undone.note_unknown(trails.map(|error| format!("cannot compare the trails: {error}")));
        undone
    }

    /// Reads a JSON file of the data folder and of the backup. A missing one is empty.
    pub fn read<T: DeserializeOwned + Default>(&self, name: &str) -> Outcome<[T; 2]> {
        Ok([
            read_json(self.present, name)?,
            read_json(self.backup, name)?,
        ])
    }

    /// A subfolder of the data folder, and of the backup.
    pub fn documents(&self, folder: &str) -> [Documents; 2] {
        [self.present, self.backup].map(|dir| Documents::from(dir).folder(folder))
    }

    fn identities(&self, undone: &mut RevertedChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<String, Value>>("identity/joined.json")?;
        let agents = changed(&present, &backup).filter_map(|entry| entry.1.get("agent")?.as_str());
        undone.sidecar_joins = agents.map(str::to_owned).collect();
        Ok(())
    }

    fn holds(&self, undone: &mut RevertedChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<String, Value>>("holds.json")?;
        let released = backup
            .into_keys()
            .filter(|entry| !present.contains_key(entry));
        undone.holds_released = released.collect();
        Ok(())
    }

    fn pauses(&self, undone: &mut RevertedChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<String, Value>>("paused.json")?;
        let paused =
            changed(&backup, &present).map(|(name, _)| format!("`{name}` is paused again"));
        undone.warnings.extend(paused);
        Ok(())
    }

    fn trails(&self, undone: &mut RevertedChanges, backup_ms: u64, is_cut: bool) -> Outcome {
        if !self.present.join("audit").exists() {
            return Err("the data folder has none, so later changes are unknown".into());
        }
        let replay = |dir: &Path, from| {
            let disk = Arc::new(FsDisk::read_only(&dir.join("audit")));
            kgents_audit::replay(disk, from)
        };
        let disk = FsDisk::read_only(&self.backup.join("audit"));
        let first = Position::at(kgents_audit::retention::first_kept(&disk, None)?);
        let mut backup = replay(self.backup, first)?;
        let mut kept = backup.next().transpose()?;
        // Whether the last record that was read from the backup is in the present trail too.
        let mut is_shared = kept.is_none();
        for item in replay(self.present, first)? {
            let (position, record) = item?;
            while kept.as_ref().is_some_and(|(at, _)| *at < position) {
                kept = backup.next().transpose()?;
            }
            let is_same = |(_, other): &(Position, Record)| other.event() == record.event();
            let is_kept = kept.as_ref().is_some_and(is_same);
            if kept.is_some() {
                is_shared = is_kept;
                kept = backup.next().transpose()?;
            }
            // The backup's tables have the effects of the records that were set aside.
            let is_set_aside = is_cut && began_ms(&record) < backup_ms;
            undone.add(&record, is_kept || is_set_aside, backup_ms);
        }
        undone.trail.continues_backup = is_shared && kept.is_none() && !undone.is_other_mesh;
        undone.trail.precedes_backup = is_shared && kept.is_some();
        if !undone.trail.continues_backup {
            return Err("the data folder's does not continue the backup's".into());
        }
        Ok(())
    }

    fn reservations(&self, undone: &mut RevertedChanges) -> Outcome {
        let disk = FsDisk::read_only(&self.backup.join("audit"));
        let first = Position::at(kgents_audit::retention::first_kept(&disk, None)?);
        let mut open = BTreeMap::new();
        for item in kgents_audit::replay(Arc::new(disk), first)? {
            let (_, record) = item?;
            if matches!(record, Record::Intent(_)) {
                let tokens = kgents_records::journal::reserved_tokens(&record);
                // Only the first intent of a call reserves.
                open.entry(record.event().to_owned()).or_insert(tokens);
            } else {
                open.remove(record.event());
            }
        }
        undone.tokens_reserved = open.into_values().fold(0, u64::saturating_add);
        Ok(())
    }
}

fn began_ms(record: &Record) -> u64 {
    match record {
        Record::Intent(intent) => intent.timestamp_ms,
        Record::Outcome(outcome) => {
            read_timestamp(&outcome.event.spec.timestamp).unwrap_or_default()
        }
    }
}

impl RevertedChanges {
    /// Adds a reason why later revocations are unknown.
    pub(crate) fn note_unknown(&mut self, why: Option<String>) {
        self.are_revocations_unknown |= why.is_some();
        self.warnings.extend(why);
    }

    /// Adds a reason for each kind of change that could not be kept.
    pub(crate) fn note_failures<'a>(
        &mut self,
        results: impl IntoIterator<Item = (&'a str, Outcome)>,
    ) {
        for (what, result) in results {
            self.note_unknown(
                result
                    .err()
                    .map(|why| format!("cannot keep the {what}: {why}")),
            );
        }
    }

    /// Adds a record of the present trail. The backup began at `backup_ms`, and may have it too.
    fn add(&mut self, record: &Record, is_in_backup: bool, backup_ms: u64) {
        if !is_in_backup {
            self.audit_records += 1;
            self.owners.extend(kgents_records::journal::owners(record));
            let tokens = kgents_records::journal::charged_tokens(record);
            self.tokens_spent = self.tokens_spent.saturating_add(tokens);
        }
        let Record::Outcome(outcome) = record else {
            return;
        };
        let event = &outcome.event;
        let action = &outcome.event.spec.action;
        if !is_change(event) {
            return;
        }
        let target = action.target.clone();
        // The backup copies the tables first, so they may lack a change that its trail has.
        let at = read_timestamp(&event.spec.timestamp).unwrap_or_default();
        if (!is_in_backup || at >= backup_ms) && !self.is_other_mesh {
            self.trail.changes.add(event, at.max(backup_ms));
        }
        match &action.kind {
            _ if is_in_backup => false,
            ActionType::Register
                if action.operation.as_deref() == Some(kgents_audit::Action::AT_REPLICA) =>
            {
                false
            }
            ActionType::Register => self.agents_registered.insert(target.into()),
            ActionType::Remove => self.agents_registered.remove(target.as_str()),
            ActionType::CreateKey => self.keys_created.insert(target.into()),
            ActionType::Federation => {
                let cluster = target.trim_start_matches("cluster:");
                let change = action.operation.as_deref().unwrap_or_default();
                !change.contains("evicted") && self.clusters.insert(format!("{cluster}: {change}"))
            }
            _ => false,
        };
    }
}

/// Reads a JSON file. A missing one is empty.
pub(crate) fn read_json<T: DeserializeOwned + Default>(dir: &Path, name: &str) -> Outcome<T> {
    let Some(bytes) = if_present(fs::read(dir.join(name)))? else {
        return Ok(T::default());
    };
    // The parser's message could quote a key.
    serde_json::from_slice(&bytes).map_err(|_| format!("`{name}` is damaged").into())
}

/// The entries of `present` that `backup` lacks, or has with another value.
fn changed<'a, T: PartialEq>(
    present: &'a BTreeMap<String, T>,
    backup: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a String, &'a T)> {
    let entries = present.iter();
    entries.filter(|(name, value)| backup.get(*name) != Some(value))
}

/// Whether `dir` holds another mesh than `own`. Either a new mesh key or a new audit log alone is a
/// change of the same mesh.
pub(crate) fn is_other_mesh(dir: &Path, own: &Path) -> bool {
    let read = |name: &str| [dir, own].map(|dir| fs::read(dir.join(name)).ok());
    let [key, own_key] = read("identity/mesh-key.json");
    let [log, own_log] = read("audit/vkey");
    key.is_some() && key != own_key && (log.is_none() || log != own_log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_mesh_and_released_holds_are_found_although_another_file_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("present/identity/joined.json", "{"),
            ("present/identity/mesh-key.json", "[1]"),
            ("backup/identity/mesh-key.json", "[2]"),
            ("backup/holds.json", r#"{"case":{}}"#),
        ] {
            kgents_atomic_file::update(&dir.path().join(name), text.as_bytes()).unwrap();
        }
        let folders = Folders {
            present: &dir.path().join("present"),
            backup: &dir.path().join("backup"),
            is_running: false,
        };
        let undone = folders.compare(0, &SetAside::default());
        assert!(undone.is_other_mesh);
        assert_eq!(undone.holds_released, ["case".to_owned()].into());
        assert!(undone.warnings[0].contains("joined.json"), "{undone:?}");
    }
}
