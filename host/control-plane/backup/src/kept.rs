//! Carries later changes from the data folder and from audit exports into an extracted backup, so that
//! a restore gives no access, erased data or retired key back.

mod erasures;
mod keys;
mod masked_values;
mod removals;
mod rotations;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use kgents_api_keys::{LoginNames, Removals, Revocations, Suspension};
use kgents_audit::erased::Erased;
use kgents_audit::timestamp;
use kgents_records::store::FileTables;
use kgents_replication::gossip::Snapshot;
use kgents_storage_api::{Documents, Tables as _};
use serde::Serialize;
use serde_json::Value;

use crate::events::{Changes, Exported};
use crate::transfer::{RESOURCES, RESOURCES_FILE};
use crate::unaudited::{CaRotation, Entry};
use crate::undone::{Folders, Outcome, RevertedChanges, read_json};
pub(crate) use keys::keyring;

const CLUSTERS: &str = "federation/clusters.bin";
pub(crate) const HOLDS: &str = "holds.json";
const PAUSED: &str = "paused.json";
const REVOKED: &str = "identity/revoked.json";

/// The changes since a backup that stay in force.
#[derive(Clone, Debug, Default, Serialize)]
pub struct KeptChanges {
    /// The ids of the revoked API keys.
    pub keys_revoked: BTreeSet<String>,
    /// The SPIFFE IDs of the removed users.
    pub users_removed: BTreeSet<String>,
    /// The revoked identities of sidecars and pods.
    pub revocations: BTreeSet<String>,
    /// The removed agents.
    pub agents_removed: BTreeSet<String>,
    /// The evicted clusters.
    pub clusters_evicted: BTreeSet<String>,
    /// The paused agents.
    pub agents_paused: BTreeSet<String>,
    /// The stopped requests.
    pub requests_stopped: BTreeSet<String>,
    /// The deleted policy files and resources, including revoked grants.
    pub policies_deleted: BTreeSet<String>,
    /// Whether the keys and grants that an earlier restore suspended stay so.
    pub suspension: bool,
    /// Whether the Kubernetes resources stay as the controller last sent them.
    pub kubernetes_resources: bool,
    /// The number of data subjects whose key in the backup is destroyed.
    pub erasures: usize,
    /// The number of later erasure requests that are still pending.
    pub erasures_pending: usize,
    /// The number of callers whose data or question text is erased.
    pub callers_erased: usize,
    /// The files whose key in the backup is retired.
    pub key_rotations: BTreeSet<String>,
    /// The legal holds.
    pub holds_placed: BTreeSet<String>,
    /// The number of the backup's audit records that have expired.
    pub audit_records_expired: u64,
    /// The tokens that the later audit records charged, which stay spent.
    pub tokens_spent: u64,
    /// The index after the last of the expired records.
    #[serde(skip)]
    pub(crate) expired_before: u64,
    #[serde(skip)]
    pub(crate) erased: Erased,
    /// The rotations in an export, oldest first.
    #[serde(skip)]
    pub(crate) ca_rotations: Vec<CaRotation>,
}

/// The times of a restore, in milliseconds since the epoch.
#[derive(Clone, Copy)]
pub(crate) struct Times {
    pub backup_ms: u64,
    pub now_ms: u64,
}

impl Folders<'_> {
    /// Changes only the backup. A failure to read the data folder becomes a warning, and makes the
    /// later changes unknown.
    ///
    /// # Errors
    /// If a known erasure cannot be applied.
    pub fn carry_over(
        &self,
        undone: &mut RevertedChanges,
        exported: Option<&Exported>,
        times: Times,
    ) -> Outcome<KeptChanges> {
        let mut kept = KeptChanges::default();
        let tombstones = self.read_tombstones(undone, times);
        let is_same_mesh = !undone.is_other_mesh;
        let results = [
            (
                "changes in the trail",
                self.keep_recorded(&undone.trail.changes, &mut kept),
            ),
            ("revocations of API keys", self.keep_keys(&mut kept)),
            ("removed users", self.keep_users(&mut kept)),
            ("evictions of clusters", self.keep_evictions(&mut kept)),
            ("paused agents", self.keep_pauses(&mut kept)),
            ("suspension", self.keep_suspension(&mut kept)),
            ("proposals", self.keep_proposals(undone)),
            ("Kubernetes resources", self.keep_resources(&mut kept)),
            ("erasures", self.keep_untraced_erasures(undone, times)),
            ("erased questions", self.keep_forgotten_questions(undone)),
        ];
        undone.note_failures(results);
        if is_same_mesh {
            let results = [
                ("login names", self.keep_login_names()),
                ("legal holds", self.keep_holds(&mut kept)),
                ("pending erasures", self.keep_pending_erasures(&mut kept)),
                (
                    "key of the federation",
                    self.keep_federation_key(&mut kept, undone),
                ),
                (
                    "expiry of audit records",
                    self.keep_expiry(&mut kept, times),
                ),
            ];
            undone.note_failures(results);
        }
        self.keep_unlocked(&mut kept, undone, times);
        if let Some(exported) = exported {
            self.keep_exported(exported, &mut kept, undone, times)?;
        }
        self.apply_tombstones(&mut kept, undone, times)?;
        if let Err(why) = self.keep_masked_values(undone) {
            let warning =
                format!("values that rules have masked since the backup are forgotten: {why}");
            undone.warnings.push(warning);
        }
        let results = [
            ("erasures", self.count_possible_erasures(undone)),
            (
                "removals",
                self.keep_removals(tombstones, exported, &mut kept, undone, times),
            ),
        ];
        undone.note_failures(results);
        // A revoked key needs no replacement.
        undone.keys_created = &undone.keys_created - &kept.keys_revoked;
        Ok(kept)
    }

    /// Adds what commands have changed since [`Self::carry_over`], whose warnings still apply.
    pub fn catch_up(
        &self,
        kept: &mut KeptChanges,
        undone: &RevertedChanges,
        times: Times,
    ) -> Outcome {
        let mut undone = undone.clone();
        self.keep_unlocked(kept, &mut undone, times);
        // That may have taken the data folder's CAs, which lack the rotations in an export.
        self.repeat_ca_rotations(kept)?;
        self.apply_tombstones(kept, &mut undone, times)
    }

    /// Keeps the changes of the commands that need neither a running mesh nor the data folder's lock.
    fn keep_unlocked(&self, kept: &mut KeptChanges, undone: &mut RevertedChanges, times: Times) {
        undone.note_failures([
            ("revocations of sidecars", self.keep_identities(kept)),
            ("erasures", self.keep_tombstones()),
        ]);
        if !undone.is_other_mesh {
            let results = [
                (
                    "rotations of keys",
                    self.keep_identity_keys(kept, undone, times),
                ),
                (
                    "rotation of the audit key",
                    self.keep_audit_key(kept, undone, times),
                ),
                ("commands without an event", self.keep_unaudited()),
            ];
            undone.note_failures(results);
        }
    }

    /// Keeps the changes in events, which remain if the data folder's files of them are lost.
    fn keep_recorded(&self, changes: &Changes, kept: &mut KeptChanges) -> Outcome {
        for tombstone in &changes.erasures {
            tombstone.write(&self.backup.into())?;
        }
        let mut revocations = Revocations::default();
        for (id, at_ms) in &changes.keys_revoked {
            revocations.note(id, *at_ms);
        }
        self.add_revocations(&revocations, kept)?;
        self.add_identities(changes.identities_revoked.clone(), kept)
    }

    /// The restore keeps their effects, so the next start must still audit them.
    fn keep_unaudited(&self) -> Outcome {
        for entry in Entry::read_all(&self.present.into())?.into_iter().flatten() {
            entry.write(&self.backup.into())?;
        }
        Ok(())
    }

    fn keep_exported(
        &self,
        exported: &Exported,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        self.keep_recorded(&exported.changes, kept)?;
        self.add_removals(&exported.users, kept)?;
        let holds = self.add_entries(HOLDS, exported.holds.clone(), |_, _| false)?;
        kept.holds_placed.extend(holds);
        self.keep_exported_pauses(&exported.agents_paused, kept, undone)?;
        self.keep_ca_rotations(&exported.changes.ca_rotations, kept, times)?;
        if let Some(key) = &exported.audit_key {
            self.keep_exported_audit_key(key, kept, undone, times)?;
        }
        undone.warnings.push(match exported.until_ms {
            Some(until_ms) => format!(
                "the export shows nothing after {}, and no event records a replaced key file",
                timestamp(until_ms)
            ),
            None => "the export has no event of this cluster since the backup".to_owned(),
        });
        if !undone.trail.continues_backup {
            let commands = exported.to_repeat.iter();
            let commands =
                commands.map(|command| format!("after the start, run `kgents {command}`"));
            let erasures = exported.changes.untraced_erasures.iter();
            let erasures = erasures
                .map(|event| format!("an earlier release recorded the erasure {event}; repeat it"));
            let pending = exported.erasures_pending.iter().map(|event| {
                format!("the erasure {event} was pending; repeat `kgents compliance erase`")
            });
            undone
                .warnings
                .extend(commands.chain(erasures).chain(pending));
        }
        Ok(())
    }

    fn keep_keys(&self, kept: &mut KeptChanges) -> Outcome {
        self.add_revocations(&Revocations::read(self.present)?, kept)
    }

    fn add_revocations(&self, later: &Revocations, kept: &mut KeptChanges) -> Outcome {
        let backup = Revocations::read(self.backup)?;
        later.add_to(self.backup)?;
        let earlier: BTreeSet<_> = backup.ids().collect();
        let ids = later.ids().filter(|id| !earlier.contains(id));
        kept.keys_revoked.extend(ids.cloned());
        Ok(())
    }

    fn keep_users(&self, kept: &mut KeptChanges) -> Outcome {
        self.add_removals(&Removals::read(self.present)?, kept)
    }

    fn keep_login_names(&self) -> Outcome {
        let later = LoginNames::open(&self.present.into())?;
        Ok(LoginNames::open(&self.backup.into())?.add_later(&later)?)
    }

    fn add_removals(&self, later: &Removals, kept: &mut KeptChanges) -> Outcome {
        let backup = Removals::read(self.backup)?;
        later.add_to(self.backup)?;
        let earlier: BTreeSet<_> = backup.in_force().collect();
        let merged = Removals::read(self.backup)?;
        let users = merged.in_force().filter(|user| !earlier.contains(user));
        kept.users_removed
            .extend(users.map(|(user, _)| user.to_owned()));
        Ok(())
    }

    fn keep_holds(&self, kept: &mut KeptChanges) -> Outcome {
        kept.holds_placed = self.merge::<Value>(HOLDS, |new, old| new != old)?;
        Ok(())
    }

    fn keep_identities(&self, kept: &mut KeptChanges) -> Outcome {
        self.add_identities(read_json(self.present, REVOKED)?, kept)
    }

    fn add_identities(&self, later: BTreeMap<String, u64>, kept: &mut KeptChanges) -> Outcome {
        // A later revocation covers an earlier one.
        let names = self.add_entries(REVOKED, later, |new, old| new > old)?;
        kept.revocations.extend(names);
        Ok(())
    }

    fn keep_evictions(&self, kept: &mut KeptChanges) -> Outcome {
        let [present, backup] = [self.present, self.backup].map(Documents::from);
        let (Some(later), Some(table)) = (present.read(CLUSTERS)?, backup.read(CLUSTERS)?) else {
            return Ok(());
        };
        let mut table: Snapshot = postcard::from_bytes(&table)?;
        let evicted = table.add_evictions(postcard::from_bytes(&later)?)?;
        if !evicted.is_empty() {
            backup.write(CLUSTERS, &postcard::to_vec(&table)?)?;
        }
        kept.clusters_evicted = evicted.into_iter().collect();
        Ok(())
    }

    fn keep_pauses(&self, kept: &mut KeptChanges) -> Outcome {
        kept.agents_paused = self.merge::<Option<String>>(PAUSED, |new, old| new != old)?;
        Ok(())
    }

    /// The pause of a Kubernetes resource needs its namespace, which an event lacks.
    fn keep_exported_pauses(
        &self,
        agents: &BTreeSet<String>,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
    ) -> Outcome {
        let pauses = agents.iter().map(|agent| (agent.clone(), None::<String>));
        let added = self.add_entries(PAUSED, pauses.collect(), |_, _| false)?;
        if self.backup.join(RESOURCES_FILE).exists() {
            undone.warnings.extend(added.iter().map(|agent| {
                format!("if `{agent}` is a Kubernetes resource, run `kgents agents pause {agent}` after the start")
            }));
        }
        kept.agents_paused.extend(added);
        Ok(())
    }

    /// Adds the new entries of a JSON object to the backup's, and returns their names.
    fn merge<T: Serialize + serde::de::DeserializeOwned>(
        &self,
        file: &str,
        replaces: impl Fn(&T, &T) -> bool,
    ) -> Outcome<BTreeSet<String>> {
        self.add_entries(file, read_json(self.present, file)?, replaces)
    }

    fn add_entries<T: Serialize + serde::de::DeserializeOwned>(
        &self,
        file: &str,
        mut later: BTreeMap<String, T>,
        replaces: impl Fn(&T, &T) -> bool,
    ) -> Outcome<BTreeSet<String>> {
        let mut backup: BTreeMap<String, T> = read_json(self.backup, file)?;
        later.retain(|name, new| backup.get(name).is_none_or(|old| replaces(new, old)));
        let names: BTreeSet<_> = later.keys().cloned().collect();
        if !names.is_empty() {
            backup.extend(later);
            Documents::from(self.backup).write(file, &serde_json::to_vec(&backup)?)?;
        }
        Ok(names)
    }

    fn keep_suspension(&self, kept: &mut KeptChanges) -> Outcome {
        if let Some(suspension) = Suspension::read(self.present)? {
            suspension.write(self.backup)?;
        }
        kept.suspension = Suspension::read(self.backup)?.is_some();
        Ok(())
    }

    /// A proposal that resumed an earlier phase would write its target again.
    fn keep_proposals(&self, undone: &RevertedChanges) -> Outcome {
        if undone.is_other_mesh {
            return Ok(());
        }
        let [present, backup] = [self.present, self.backup].map(Documents::from);
        for (name, bytes) in present.folder("proposals").read_all()? {
            serde_json::from_slice::<Value>(&bytes).map_err(|_| format!("`{name}` is damaged"))?;
            backup.folder("proposals").write(&name, &bytes)?;
        }
        Ok(())
    }

    /// Otherwise the backup's policies would be in force until the controller replaces them.
    fn keep_resources(&self, kept: &mut KeptChanges) -> Outcome {
        let [present, backup] = [self.present, self.backup].map(|dir| dir.join(RESOURCES_FILE));
        if !present.exists() {
            return if backup.exists() {
                Err("the backup's are in force until the controller replaces them".into())
            } else {
                Ok(())
            };
        }
        // A copy of an open file may be inconsistent.
        if !self.is_running {
            let copy = tempfile::NamedTempFile::new_in(self.backup)?;
            fs::copy(present, &copy)?;
            drop(FileTables::open(copy.path(), &[RESOURCES])?);
            copy.persist(backup)?.sync_all()?;
        }
        kept.kubernetes_resources = true;
        Ok(())
    }
}

/// Suspends the keys and grants of an extracted backup.
pub(crate) fn suspend(backup: &Path, times: Times) -> Outcome {
    let suspension = Suspension {
        since_ms: times.now_ms.max(times.backup_ms),
        resumed: BTreeSet::new(),
    };
    suspension.write(backup)?;
    // Kubernetes knows which grants were revoked, so the controller sends the others again.
    if backup.join(RESOURCES_FILE).exists() {
        let resources = FileTables::open(&backup.join(RESOURCES_FILE), &[RESOURCES])?;
        let mut grants = resources.scan(RESOURCES, "Policy ")?;
        // One with approval also holds the calls that other policies permit.
        let holds = |row: &[u8]| String::from_utf8_lossy(row).contains("@approval");
        grants.retain(|(key, row)| key.contains("/grant-") && !holds(row));
        let changes = grants.into_iter().map(|(key, _)| RESOURCES.delete(key));
        resources.commit(&changes.collect::<Vec<_>>())?;
    }
    Ok(())
}
