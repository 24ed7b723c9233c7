//! Keeps the removals of agents, policies and webhooks and the stops of requests, which leave no file behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use kgents_audit::timestamp;
use kgents_config::paths::STATE_FILE;
use kgents_ports::delegation::OpenCalls;

use kgents_records::store::Store;
use kgents_storage_api::Documents;
use kgents_svid::Authorities;
use kgents_types::caller::{CallerRef, PrincipalKind, is_same_person};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{KeptChanges, Times};
use crate::events::Exported;
use crate::mesh_folder::ran_on_defaults;
use crate::undone::{Folders, Outcome, RevertedChanges, read_json};

const TOMBSTONES: &str = "tombstones.json";
const POLICY_DIGESTS: &str = "policy-digests.json";
/// The folder of the pinned tools. Each file is `AGENT.json` or `AGENT.NAMESPACE.json`.
const PINS: &str = "tools";

/// The removals that earlier restores found in a trail which they then replaced. Each has its time,
/// in milliseconds since the epoch, since it applies only to older backups.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tombstones {
    agents: BTreeMap<String, u64>,
    stops: BTreeMap<String, u64>,
    policies: BTreeMap<String, u64>,
    webhooks: BTreeMap<String, u64>,
    /// The time of the last restore that could not know of all revocations.
    unknown_until_ms: u64,
    /// The time of the last restore.
    restored_ms: u64,
    /// The times of the backup and of the last restore that found no newer keys than that backup's.
    keys_unknown_ms: Range<u64>,
}

impl Folders<'_> {
    /// Reads the data folder's tombstones, and decides whether its keys are at least as new as the backup's.
    pub(super) fn read_tombstones(&self, undone: &mut RevertedChanges, times: Times) -> Tombstones {
        let has_mesh = !undone.is_other_mesh && self.present.join("identity").is_dir();
        let dir = if undone.is_other_mesh {
            self.backup
        } else {
            self.present
        };
        let mut all: Tombstones = read_json(dir, TOMBSTONES).unwrap_or_else(|why| {
            undone.note_unknown(Some(why.to_string()));
            Tombstones::default()
        });
        // A restore of an older backup also shortens the trail, but keeps the newest keys.
        let is_old_copy = undone.trail.precedes_backup && all.restored_ms < times.backup_ms;
        let is_behind = is_old_copy || all.keys_unknown_ms.contains(&times.backup_ms);
        undone.is_present_newer = has_mesh && (undone.trail.continues_backup || !is_behind);
        if !undone.is_present_newer {
            all.keys_unknown_ms = times.backup_ms.saturating_add(1)..times.now_ms;
        }
        all.restored_ms = times.now_ms;
        all
    }

    pub(super) fn keep_removals(
        &self,
        mut all: Tombstones,
        exported: Option<&Exported>,
        kept: &mut KeptChanges,
        undone: &mut RevertedChanges,
        times: Times,
    ) -> Outcome {
        let Times { backup_ms, now_ms } = times;
        let in_exports = exported.map(|exported| &exported.changes);
        for changes in in_exports.into_iter().chain([&undone.trail.changes]) {
            keep_latest(&mut all.agents, &changes.agents_removed);
            keep_latest(&mut all.stops, &changes.requests_stopped);
            keep_latest(&mut all.webhooks, &changes.webhooks_deleted);
        }
        if let Some(exported) = exported {
            keep_latest(&mut all.policies, &exported.policies_deleted);
        }
        let deleted = self.deleted_policies(undone).unwrap_or_else(|why| {
            undone.note_unknown(Some(why.to_string()));
            BTreeSet::new()
        });
        all.policies
            .extend(deleted.into_iter().map(|name| (name, now_ms)));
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
        kept.agents_removed = later(&all.agents);
        kept.requests_stopped = later(&all.stops);
        Documents::from(self.backup).write(TOMBSTONES, &serde_json::to_vec(&all)?)?;
        self.change_tables(kept, &later(&all.webhooks), now_ms)?;
        if undone.is_present_newer {
            keep_pins(self.present, self.backup, &kept.agents_removed)?;
        }
        Ok(())
    }

    /// Deletes the removed agents, and adds the stops. Deletes the masked values and webhooks of removed
    /// users, and the webhooks of each task in `webhooks`, since an event does not say which one was deleted.
    fn change_tables(
        &self,
        kept: &KeptChanges,
        webhooks: &BTreeSet<String>,
        now_ms: u64,
    ) -> Outcome {
        // Opening the file migrates it, which a restore for a downgrade should avoid.
        let all = [
            &kept.agents_removed,
            &kept.users_removed,
            &kept.requests_stopped,
            webhooks,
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
        // A mesh without a CA has no other clusters, so each removed user is its own.
        let authorities = Authorities::load(self.backup_keys()).ok().flatten();
        let home = authorities.as_ref().map(Authorities::trust_domain);
        for (key, _) in store.push()? {
            let user = key
                .split('\0')
                .next()
                .and_then(PrincipalKind::split_owner)
                .filter(|(kind, _)| *kind == PrincipalKind::User)
                .map(|(_, cedar_id)| cedar_id);
            let is_hers = |svid: &String| {
                CallerRef::of(svid).is_some_and(|removed| {
                    let name = home.map_or(removed.name(), |home| removed.cedar_id(home));
                    removed.kind() == PrincipalKind::User
                        && user.is_some_and(|user| is_same_person(user, name))
                })
            };
            let is_deleted = key
                .split_once('\0')
                .is_some_and(|(_, task)| webhooks.contains(task));
            if is_deleted || kept.users_removed.iter().any(is_hers) {
                store.change_push(&key, None)?;
            }
        }
        super::masked_values::delete_removed(&store, kept)?;
        let calls = OpenCalls::new()?;
        for request in &kept.requests_stopped {
            kgents_records::chains::stop(&store, &calls, request, now_ms)?;
        }
        Ok(())
    }

    /// Whether a Cedar file was in force when the mesh last ran, as a grant that was given again is.
    pub(crate) fn was_in_force(&self, file: &str) -> bool {
        let digests: Value = read_json(self.present, POLICY_DIGESTS).unwrap_or_default();
        digests
            .get("sources")
            .and_then(|all| all.get(file))
            .is_some()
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
        Ok(match self.read::<Value>(POLICY_DIGESTS)?.map(files) {
            [Some(present), Some(backup)] => &backup - &present,
            _ => BTreeSet::new(),
        })
    }
}

/// Gives the removed agents the pins that the data folder has, which are usually none. Deleting them
/// all would unpin a server that was removed with `--keep-access`, or that took the name later.
fn keep_pins(present: &Path, backup: &Path, removed: &BTreeSet<String>) -> Outcome {
    let [present, backup] = [present, backup].map(|dir| Documents::from(dir).folder(PINS));
    let is_removed = |file: &String| {
        let agent = file.split_once('.');
        agent.is_some_and(|(agent, _)| removed.contains(agent))
    };
    for file in backup.list()?.into_iter().filter(is_removed) {
        match present.read(&file)? {
            Some(later) => {
                serde_json::from_slice::<Value>(&later)
                    .map_err(|_| format!("`{PINS}/{file}` is damaged"))?;
                backup.write(&file, &later)?;
            }
            None => drop(backup.remove(&file)?),
        }
    }
    Ok(())
}

/// The file of a policy source. The name of a source in YAML is `FILE/RESOURCE`.
fn file_of(source: &str) -> &str {
    let is_yaml = |file: &&str| kgents_config::walk::has_extension(file.as_ref(), &["yaml", "yml"]);
    let file = source.rsplit_once('/').map(|(file, _)| file);
    file.filter(is_yaml).unwrap_or(source)
}

fn keep_latest(times: &mut BTreeMap<String, u64>, others: &BTreeMap<String, u64>) {
    for (name, other_ms) in others {
        let at_ms = times.entry(name.clone()).or_default();
        *at_ms = (*at_ms).max(*other_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_brings_back_no_pins_that_ended_with_their_agent() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [present, backup] = dirs.each_ref().map(tempfile::TempDir::path);
        let pins = |dir: &Path| Documents::from(dir).folder(PINS);
        let removed = ["gone", "kept"].map(str::to_owned).into();
        keep_pins(present, backup, &removed).unwrap();
        for file in ["gone.json", "gone.team.json", "gone-2.json", "kept.json"] {
            pins(backup).write(file, b"1").unwrap();
        }
        pins(present).write("kept.json", b"2").unwrap();
        keep_pins(present, backup, &removed).unwrap();
        assert_eq!(pins(backup).list().unwrap(), ["gone-2.json", "kept.json"]);
        assert_eq!(pins(backup).read_existing("kept.json").unwrap(), b"2");
    }
}
