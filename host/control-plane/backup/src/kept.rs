//! Carries revocations and removals from the data folder into an extracted backup, so that a restore
//! gives no access back.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use kgents_api_keys::{Removals, Revocations, Suspension};
use kgents_audit::timestamp;
use kgents_config::paths::STATE_FILE;
use kgents_ports::delegation::OpenCalls;
use kgents_ports::principal::removal_id;
use kgents_records::store::{FileTables, Store};
use kgents_replication::gossip::Snapshot;
use kgents_storage_api::{Documents, Tables as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::mesh_folder::ran_on_defaults;
use crate::transfer::{RESOURCES, RESOURCES_FILE};
use crate::undone::{Folders, Outcome, RevertedChanges, changed};

const TOMBSTONES: &str = "tombstones.json";
const CLUSTERS: &str = "federation/clusters.bin";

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
}

/// The removals that earlier restores found in a trail which they then replaced. Each has its time,
/// in milliseconds since the epoch, since it applies only to older backups.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Tombstones {
    agents: BTreeMap<String, u64>,
    stops: BTreeMap<String, u64>,
    policies: BTreeMap<String, u64>,
    /// The time of the last restore that could not know of all revocations.
    unknown_until_ms: u64,
}

/// The times of a restore, in milliseconds since the epoch.
#[derive(Clone, Copy)]
pub(crate) struct Times {
    pub backup_ms: u64,
    pub now_ms: u64,
}

impl Folders<'_> {
    /// Changes only the backup. A failure becomes a warning, and makes the revocations unknown.
    pub fn carry_over(&self, undone: &mut RevertedChanges, times: Times) -> KeptChanges {
        let mut kept = KeptChanges::default();
        let results = [
            ("revocations of API keys", self.keep_keys(&mut kept)),
            ("removed users", self.keep_users(&mut kept)),
            ("revocations of sidecars", self.keep_identities(&mut kept)),
            ("evictions of clusters", self.keep_evictions(&mut kept)),
            ("paused agents", self.keep_pauses(&mut kept)),
            ("suspension", self.keep_suspension(&mut kept)),
            ("proposals", self.keep_proposals(undone)),
            ("Kubernetes resources", self.keep_resources(&mut kept)),
        ];
        for (what, result) in results {
            undone.note_unknown(
                result
                    .err()
                    .map(|why| format!("cannot keep the {what}: {why}")),
            );
        }
        let removals = self.keep_removals(&mut kept, undone, times).err();
        undone.note_unknown(removals.map(|why| format!("cannot keep the removals: {why}")));
        kept
    }

    fn keep_keys(&self, kept: &mut KeptChanges) -> Outcome {
        let [present, backup] = self.read::<BTreeMap<_, Value>>("identity/revoked-keys.json")?;
        Revocations::read(self.present)?.add_to(self.backup)?;
        kept.keys_revoked = names(&present, &backup);
        Ok(())
    }

    fn keep_users(&self, kept: &mut KeptChanges) -> Outcome {
        let (present, backup) = (Removals::read(self.present)?, Removals::read(self.backup)?);
        present.add_to(self.backup)?;
        let earlier: BTreeSet<_> = backup.in_force().collect();
        let later = present.in_force().filter(|user| !earlier.contains(user));
        kept.users_removed = later.map(|(user, _)| user.to_owned()).collect();
        Ok(())
    }

    pub fn keep_identities(&self, kept: &mut KeptChanges) -> Outcome {
        // A later revocation covers an earlier one.
        let names = self.merge::<u64>("identity/revoked.json", |new, old| new > old)?;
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
            backup.write(CLUSTERS, &postcard::to_allocvec(&table)?)?;
        }
        kept.clusters_evicted = evicted.into_iter().collect();
        Ok(())
    }

    fn keep_pauses(&self, kept: &mut KeptChanges) -> Outcome {
        kept.agents_paused = self.merge::<Option<String>>("paused.json", |new, old| new != old)?;
        Ok(())
    }

    /// Adds the new entries of a JSON object to the backup's, and returns their names.
    fn merge<T: Serialize + serde::de::DeserializeOwned>(
        &self,
        file: &str,
        replaces: impl Fn(&T, &T) -> bool,
    ) -> Outcome<BTreeSet<String>> {
        let [mut present, mut backup] = self.read::<BTreeMap<String, T>>(file)?;
        present.retain(|name, new| backup.get(name).is_none_or(|old| replaces(new, old)));
        let names: BTreeSet<_> = present.keys().cloned().collect();
        if !names.is_empty() {
            backup.extend(present);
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
            return match backup.exists() {
                true => Err("the backup's are in force until the controller replaces them".into()),
                false => Ok(()),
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

    fn keep_removals(
        &self,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        let Times { backup_ms, now_ms } = times;
        let read = self.read::<Tombstones>(TOMBSTONES);
        let [present, backup] = read.unwrap_or_else(|why| {
            undone.note_unknown(Some(why.to_string()));
            Default::default()
        });
        let mut all = if undone.is_other_mesh {
            backup
        } else {
            present
        };
        all.agents.extend(undone.trail.agents_removed.clone());
        all.stops.extend(undone.trail.requests_stopped.clone());
        let deleted = self.deleted_policies(undone).unwrap_or_else(|why| {
            undone.note_unknown(Some(why.to_string()));
            BTreeSet::new()
        });
        (all.policies).extend(deleted.into_iter().map(|name| (name, now_ms)));
        if all.unknown_until_ms >= backup_ms {
            let at = timestamp(all.unknown_until_ms);
            undone.note_unknown(Some(format!(
                "the restore of {at} could not know of all revocations"
            )));
        }
        if undone.are_revocations_unknown {
            all.unknown_until_ms = now_ms;
        }
        let later = |removals: &BTreeMap<String, u64>| -> BTreeSet<String> {
            let later = removals.iter().filter(|(_, at)| **at >= backup_ms);
            later.map(|(name, _)| name.clone()).collect()
        };
        kept.policies_deleted = later(&all.policies);
        (kept.agents_removed, kept.requests_stopped) = (later(&all.agents), later(&all.stops));
        Documents::from(self.backup).write(TOMBSTONES, &serde_json::to_vec(&all)?)?;
        self.change_tables(kept, now_ms)
    }

    /// Deletes the removed agents and the webhooks of removed users, and adds the stops.
    fn change_tables(&self, kept: &KeptChanges, now_ms: u64) -> Outcome {
        // Opening the file migrates it, which a restore for a downgrade should avoid.
        let all = [
            &kept.agents_removed,
            &kept.users_removed,
            &kept.requests_stopped,
        ];
        if all.iter().all(|names| names.is_empty()) {
            return Ok(());
        }
        let store = Store::open(&self.backup.join(STATE_FILE))?;
        let (revision, cards) = store.cards()?;
        let removed = cards
            .iter()
            .filter(|(name, _)| kept.agents_removed.contains(name));
        let removed: Vec<_> = removed.map(|(name, _)| (name.as_str(), None)).collect();
        if !removed.is_empty() {
            store.change_cards(revision + 1, &removed)?;
        }
        for (key, _) in store.push()? {
            let user = key
                .split('\0')
                .next()
                .and_then(|it| it.strip_prefix("user/"));
            let is_hers = |svid: &String| {
                let own = svid.rsplit_once("/users/").zip(user);
                own.is_some_and(|((mesh, _), user)| {
                    removal_id(&format!("{mesh}/users/{user}")) == *svid
                })
            };
            if kept.users_removed.iter().any(is_hers) {
                store.change_push(&key, None)?;
            }
        }
        let calls = OpenCalls::new()?;
        for request in &kept.requests_stopped {
            kgents_records::chains::stop(&store, &calls, request, now_ms)?;
        }
        Ok(())
    }

    /// The files and resources with policies at the backup, and none when the mesh last ran.
    fn deleted_policies(&self, undone: &RevertedChanges) -> Outcome<BTreeSet<String>> {
        if !undone.trail.continues_backup || ran_on_defaults(self.present) {
            return Ok(BTreeSet::new());
        }
        let files = |digests: Value| -> Option<BTreeSet<String>> {
            let sources = digests.get("sources")?.as_object()?.keys();
            Some(sources.map(|source| file_of(source).to_owned()).collect())
        };
        Ok(
            match self.read::<Value>("policy-digests.json")?.map(files) {
                [Some(present), Some(backup)] => &backup - &present,
                _ => BTreeSet::new(),
            },
        )
    }
}

/// The file of a policy source. The name of a source in YAML is `FILE/RESOURCE`.
fn file_of(source: &str) -> &str {
    let is_yaml = |file: &&str| kgents_config::walk::has_extension(file.as_ref(), &["yaml", "yml"]);
    let file = source.rsplit_once('/').map(|(file, _)| file);
    file.filter(is_yaml).unwrap_or(source)
}

fn names(present: &BTreeMap<String, Value>, backup: &BTreeMap<String, Value>) -> BTreeSet<String> {
    changed(present, backup).map(|it| it.0.clone()).collect()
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
