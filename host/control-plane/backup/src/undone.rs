//! Lists the changes that a restore would revert, by comparing files and audit trails. The databases
//! are not read, because they may be damaged or in use.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use kgents_api_keys::Revocations;
use kgents_audit::{DecisionOutcome, FsDisk, Position, Record};
use kgents_ports::ownership::TaskOwner;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::create::if_present;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The changes since a backup, which restoring it reverts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RevertedChanges {
    /// Whether the mesh key differs from the backup's.
    pub is_other_mesh: bool,
    /// The identities that would no longer be revoked.
    pub revocations: BTreeSet<String>,
    /// The agents with a sidecar that must join again.
    pub sidecar_joins: BTreeSet<String>,
    /// The changes to the federation's members, as `CLUSTER: CHANGE`.
    pub clusters: BTreeSet<String>,
    /// The number of CAs that are dropped.
    pub ca_rotations: usize,
    /// The number of erased data subjects whose key would be restored.
    pub erasures: usize,
    /// The legal holds that would be lifted.
    pub holds_placed: BTreeSet<String>,
    /// The released holds that would apply again.
    pub holds_released: BTreeSet<String>,
    /// The agents whose registration or update is lost.
    pub agents_registered: BTreeSet<String>,
    /// The removed agents that would be restored.
    pub agents_removed: BTreeSet<String>,
    /// The ids of the API keys that would be lost.
    pub keys_created: BTreeSet<String>,
    /// The number of audit records that would be lost.
    pub audit_records: u64,
    /// The tokens that those records charged.
    pub tokens_spent: u64,
    /// The reservations of the calls that were running at the backup, which count as spent.
    pub tokens_reserved: u64,
    /// Failed comparisons, and any damage in the backup's trail.
    pub warnings: Vec<String>,
    /// The owners in those records. Agents still have their tasks and conversations, so these are kept.
    #[serde(skip)]
    pub owners: Vec<TaskOwner>,
}

pub(crate) struct Folders<'a> {
    pub present: &'a Path,
    pub backup: &'a Path,
}

impl Folders<'_> {
    /// A damaged data folder must not prevent its restore, so failures become warnings.
    pub fn compare(&self) -> RevertedChanges {
        let mut undone = RevertedChanges::default();
        let results = [
            ("compare the identities", self.identities(&mut undone)),
            ("keep the revocations of API keys", self.key_revocations()),
            ("compare the legal holds", self.holds(&mut undone)),
            ("compare the paused agents", self.pauses(&mut undone)),
            ("compare the erasures", self.erasures(&mut undone)),
            ("compare the trails", self.trails(&mut undone)),
            ("find the running calls", self.reservations(&mut undone)),
            ("verify the backup's trail", self.verify()),
        ];
        for (what, result) in results {
            let warning = result.err().map(|error| format!("cannot {what}: {error}"));
            undone.warnings.extend(warning);
        }
        undone
    }

    /// Reads a JSON file of the data folder and of the backup. A missing one is empty.
    fn read<T: DeserializeOwned + Default>(&self, name: &str) -> Outcome<[T; 2]> {
        let read = |dir: &Path| -> Outcome<T> {
            let Some(bytes) = if_present(fs::read(dir.join(name)))? else {
                return Ok(T::default());
            };
            // The parser's message could quote a key.
            serde_json::from_slice(&bytes).map_err(|_| format!("`{name}` is damaged").into())
        };
        Ok([read(self.present)?, read(self.backup)?])
    }

    fn identities(&self, undone: &mut RevertedChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<String, u64>>("identity/revoked.json")?;
        undone.revocations = changed(&present, &backup)
            .map(|entry| entry.0.clone())
            .collect();

        let [present, backup] = self.read::<BTreeMap<String, Value>>("identity/joined.json")?;
        let agents = changed(&present, &backup).filter_map(|entry| entry.1.get("agent")?.as_str());
        undone.sidecar_joins = agents.map(str::to_owned).collect();

        let [present, backup] = self.read::<Value>("identity/ca.json")?.map(certificates);
        undone.ca_rotations = present.difference(&backup).count();

        let [present, backup] = self.read::<Value>("identity/mesh-key.json")?;
        undone.is_other_mesh = !present.is_null() && present != backup;
        Ok(())
    }

    /// A restore keeps them, if it can read them.
    fn key_revocations(&self) -> Outcome {
        Revocations::read(self.present)?;
        Ok(())
    }

    fn holds(&self, undone: &mut RevertedChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<String, Value>>("holds.json")?;
        undone.holds_placed = changed(&present, &backup)
            .map(|entry| entry.0.clone())
            .collect();
        let released = backup
            .into_keys()
            .filter(|entry| !present.contains_key(entry));
        undone.holds_released = released.collect();
        Ok(())
    }

    fn pauses(&self, undone: &mut RevertedChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<String, Value>>("paused.json")?;
        let resumed =
            changed(&present, &backup).map(|(name, _)| format!("the pause of `{name}` ends"));
        let paused =
            changed(&backup, &present).map(|(name, _)| format!("`{name}` is paused again"));
        undone.warnings.extend(resumed.chain(paused));
        Ok(())
    }

    fn erasures(&self, undone: &mut RevertedChanges) -> Outcome {
        let present = self.present.join("subjects");
        if undone.is_other_mesh || !self.present.join("identity").exists() {
            return Ok(());
        }
        let keys = if_present(fs::read_dir(self.backup.join("subjects")))?;
        for key in keys.into_iter().flatten() {
            let key = key?;
            // A subject that was erased and seen again has another key.
            let current = if_present(fs::read(present.join(key.file_name())))?;
            undone.erasures += usize::from(current != Some(fs::read(key.path())?));
        }
        Ok(())
    }

    fn trails(&self, undone: &mut RevertedChanges) -> Outcome {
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
        for item in replay(self.present, first)? {
            let (position, record) = item?;
            while kept.as_ref().is_some_and(|(at, _)| *at < position) {
                kept = backup.next().transpose()?;
            }
            let is_same = |(_, other): &(Position, Record)| other.event() == record.event();
            if !kept.as_ref().is_some_and(is_same) {
                undone.add(&record);
            }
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
                open.insert(record.event().to_owned(), tokens);
            } else {
                open.remove(record.event());
            }
        }
        undone.tokens_reserved = open.into_values().fold(0, u64::saturating_add);
        Ok(())
    }

    fn verify(&self) -> Outcome {
        match kgents_audit::verify(&self.backup.join("audit"))?.first_bad {
            Some(bad) => Err(format!("record {} is damaged: {}", bad.index, bad.why).into()),
            None => Ok(()),
        }
    }
}

impl RevertedChanges {
    fn add(&mut self, record: &Record) {
        self.audit_records += 1;
        self.owners.extend(kgents_records::journal::owners(record));
        let tokens = kgents_records::journal::charged_tokens(record);
        self.tokens_spent = self.tokens_spent.saturating_add(tokens);
        let Record::Outcome(outcome) = record else {
            return;
        };
        let (event, action) = (&outcome.event, &outcome.event.spec.action);
        let is_done = event.spec.decision.outcome == DecisionOutcome::Allowed;
        if !is_done || event.metadata.recorded_by.is_some() {
            return;
        }
        let target = action.target.clone();
        match action.kind.as_str() {
            "REGISTER" => self.agents_registered.insert(target.into()),
            "CREATE_KEY" => self.keys_created.insert(target.into()),
            "REMOVE" => self.agents_removed.insert(target.into()),
            "FEDERATION" => {
                let cluster = target.trim_start_matches("cluster:");
                let change = action.operation.as_deref().unwrap_or_default();
                self.clusters.insert(format!("{cluster}: {change}"))
            }
            _ => false,
        };
    }
}

/// The entries of `present` that `backup` lacks, or has with another value.
fn changed<'a, T: PartialEq>(
    present: &'a BTreeMap<String, T>,
    backup: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a String, &'a T)> {
    let entries = present.iter();
    entries.filter(|(name, value)| backup.get(*name) != Some(value))
}

fn certificates(file: Value) -> BTreeSet<String> {
    let authorities = file.get("authorities").and_then(Value::as_array);
    let certificate = |one: &Value| Some(one.get("certificate")?.to_string());
    let all = authorities.into_iter().flatten();
    all.filter_map(certificate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erased_keys_and_released_holds_are_found_although_another_file_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("present/identity/revoked.json", "{"),
            ("present/subjects/kept.key", "a"),
            ("present/subjects/returned.key", "new"),
            ("backup/subjects/kept.key", "a"),
            ("backup/subjects/returned.key", "old"),
            ("backup/subjects/erased.key", "b"),
            ("backup/holds.json", r#"{"case":{}}"#),
        ] {
            kgents_atomic_file::update(&dir.path().join(name), text.as_bytes()).unwrap();
        }
        let folders = Folders {
            present: &dir.path().join("present"),
            backup: &dir.path().join("backup"),
        };
        let undone = folders.compare();
        assert_eq!(undone.erasures, 2);
        assert_eq!(undone.holds_released, ["case".to_owned()].into());
        assert!(undone.warnings[0].contains("revoked.json"), "{undone:?}");
    }
}
