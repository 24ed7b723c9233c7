//! The email addresses that were removed or readmitted, and the clusters that have not followed.
//!
//! Only an address names the same person in every cluster. Each address has one entry, its latest
//! change, so a readmission replaces a removal that is still to be repeated.

use std::collections::BTreeMap;
use std::io;

use kgents_storage_api::Documents;
use kgents_types::caller::{
    CallerId, CallerRef, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, folded_name,
};
use kgents_types::{Failure, FailureKind};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::revocations::read_or_default;

const FILE: &str = "identity/removed-addresses.json";

/// The latest removal or readmission of an email address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChange {
    /// The address, as it was typed.
    pub address: String,
    /// False for a readmission.
    pub is_removed: bool,
    /// When the administrator asked for it, by the clock of her cluster. It orders the changes of
    /// one address, which can arrive late.
    pub asked_ms: u64,
    /// When this cluster applied it.
    pub applied_ms: u64,
    /// The IDs that the address can have in the other members. Sidecars compare only IDs.
    pub foreign_ids: Vec<CallerId>,
    /// The logins that were removed only for having the address. An audit event does not tell.
    #[serde(default)]
    pub logins: Option<Vec<CallerId>>,
    /// This cluster's administrator, in whose name the other clusters are asked.
    pub by: Option<CallerId>,
    /// The clusters that have not applied it, by name.
    pub unreached: BTreeMap<String, Unreached>,
    /// The warnings of the clusters that applied it late, which no command has shown. Each has the
    /// time of its arrival.
    #[serde(default)]
    pub notes: Vec<(u64, String)>,
}

/// Why a cluster has not applied an [`AddressChange`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreached {
    /// The reason and what to do; `None` until the first attempt has ended.
    pub error: Option<String>,
    /// Whether the cluster refused, and so is not asked again.
    pub is_refused: bool,
}

/// The contents of the file, by [`folded_name`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AddressChanges(BTreeMap<String, AddressChange>);

impl AddressChanges {
    pub fn read(root: &Documents) -> io::Result<Self> {
        read_or_default(root, FILE)
    }

    fn write(&self, root: &Documents) -> io::Result<()> {
        root.write(FILE, &serde_json::to_vec(self)?)
    }

    /// Adds a change, unless its address has a later one of the opposite kind.
    pub fn add(&mut self, mut change: AddressChange) {
        let key = folded_name(&change.address);
        match self.0.get(&key) {
            Some(last) if last.is_removed == change.is_removed => {
                change.asked_ms = change.asked_ms.max(last.asked_ms);
                // An audit event does not have the clusters that are still to be asked.
                if change.by.is_none() {
                    change.by.clone_from(&last.by);
                    change.unreached.clone_from(&last.unreached);
                    change.notes.clone_from(&last.notes);
                }
                if change.logins.is_none() {
                    change.logins.clone_from(&last.logins);
                }
                if change.foreign_ids.is_empty() {
                    change.foreign_ids.clone_from(&last.foreign_ids);
                }
            }
            Some(last) if last.asked_ms > change.asked_ms => return,
            _ => {}
        }
        self.0.insert(key, change);
    }

    /// Durably adds these changes to those of a mesh.
    pub fn add_to(&self, root: &Documents) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut merged = Self::read(root)?;
        for change in self.0.values() {
            merged.add(change.clone());
        }
        merged.write(root)
    }
}

/// The removed addresses of a running mesh.
pub struct RemovedAddresses {
    documents: Documents,
    /// The issuer prefixes that an address can have in another cluster: none, a default, or this mesh's.
    prefixes: Vec<String>,
    /// Never locked during I/O.
    current: RwLock<AddressChanges>,
    /// Held for the whole of each change, so that an older file cannot replace a newer one.
    changing: Mutex<()>,
}

impl RemovedAddresses {
    pub(crate) fn open(documents: Documents, own_prefixes: &[String]) -> io::Result<Self> {
        let usual = ["", OAUTH_PREFIX_DEFAULT, KUBERNETES_PREFIX];
        let mut prefixes = [&usual.map(str::to_owned), own_prefixes].concat();
        prefixes.sort();
        prefixes.dedup();
        Ok(Self {
            current: RwLock::new(AddressChanges::read(&documents)?),
            documents,
            prefixes,
            changing: Mutex::default(),
        })
    }

    /// The latest change of an address, in any letter case.
    pub fn get(&self, address: &str) -> Option<AddressChange> {
        let key = folded_name(address);
        self.current.read().0.get(&key).cloned()
    }

    /// The removed address in the name of a user of another cluster, if there is one.
    pub fn in_name_of(&self, user: CallerRef<'_>) -> Option<String> {
        let current = self.current.read();
        let prefixes = self.prefixes.iter();
        prefixes
            .filter_map(|prefix| user.name().strip_prefix(prefix.as_str()))
            .filter_map(|name| current.0.get(&folded_name(name)))
            .find(|change| change.is_removed)
            .map(|change| change.address.clone())
    }

    /// The IDs that an address can have in a trust domain, as typed and in lower case.
    pub fn ids_in(&self, trust_domain: &str, address: &str) -> Vec<CallerId> {
        let mut ids = Vec::new();
        for spelling in [address.to_ascii_lowercase(), folded_name(address)] {
            for prefix in &self.prefixes {
                // With a prefix the name can be too long, and then no user has it.
                let id = CallerId::external_user(trust_domain, prefix, &spelling).ok();
                ids.extend(id.filter(|id| !ids.contains(id)));
            }
        }
        ids
    }

    /// The changes that `is_wanted` accepts.
    pub(crate) fn filter(&self, is_wanted: impl Fn(&AddressChange) -> bool) -> Vec<AddressChange> {
        let current = self.current.read();
        let wanted = current.0.values().filter(|change| is_wanted(change));
        wanted.cloned().collect()
    }

    /// Durably adds a change, unless its address has a later one of the opposite kind. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the file cannot be written. Nothing has changed then.
    pub fn add(&self, change: AddressChange) -> Result<(), Failure> {
        self.edit(|changes| changes.add(change))
    }

    /// Durably notes the answers to `change`, unless a later change has replaced it. `None` stands
    /// for a cluster that has applied it. Blocks.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn note_answers(
        &self,
        change: &AddressChange,
        answers: Vec<(String, Option<Unreached>)>,
        notes: Vec<(u64, String)>,
    ) -> Result<(), Failure> {
        self.edit(|changes| {
            let stored = changes.0.get_mut(&folded_name(&change.address));
            let is_same = |stored: &&mut AddressChange| {
                stored.is_removed == change.is_removed && stored.asked_ms == change.asked_ms
            };
            let Some(stored) = stored.filter(is_same) else {
                return;
            };
            stored.notes.extend(notes);
            for (cluster, answer) in answers {
                // A slow failure must not undo the success of another attempt.
                let was_unreached = stored.unreached.remove(&cluster).is_some();
                if let Some(unreached) = answer.filter(|_| was_unreached) {
                    stored.unreached.insert(cluster, unreached);
                }
            }
        })
    }

    fn edit(&self, edit: impl FnOnce(&mut AddressChanges)) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let mut changes = self.current.read().clone();
        edit(&mut changes);
        if changes.0 != self.current.read().0 {
            changes.write(&self.documents).map_err(not_stored)?;
            *self.current.write() = changes;
        }
        Ok(())
    }
}

pub(crate) fn not_stored(error: impl std::fmt::Debug) -> Failure {
    tracing::error!(?error, "failed to store the removed users");
    Failure::new(FailureKind::Unavailable, "cannot store the removed users")
        .hint("see the mesh's log, and repeat the command")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADA: &str = "Ada@example.com";

    fn open(dir: &tempfile::TempDir) -> RemovedAddresses {
        RemovedAddresses::open(dir.path().into(), &["corp.".to_owned()]).unwrap()
    }

    fn from_elsewhere(is_removed: bool, asked_ms: u64) -> AddressChange {
        AddressChange {
            address: ADA.to_owned(),
            is_removed,
            asked_ms,
            ..AddressChange::default()
        }
    }

    fn own(is_removed: bool, asked_ms: u64) -> AddressChange {
        AddressChange {
            by: "spiffe://us/users/admin".parse().ok(),
            unreached: [("eu".to_owned(), Unreached::default())].into(),
            ..from_elsewhere(is_removed, asked_ms)
        }
    }

    #[test]
    fn an_address_is_found_only_after_a_known_prefix() {
        let dir = tempfile::tempdir().unwrap();
        for address in [ADA, "René@example.com", "kim@example.com"] {
            let address = address.to_owned();
            let change = AddressChange {
                address,
                ..own(true, 1)
            };
            open(&dir).add(change).unwrap();
        }
        for (name, is_found) in [
            ("ada_40example.com", true),
            ("oauth.ADA_40example.com", true),
            ("k8s.ada_40example.com", true),
            ("corp.ada_40example.com", true),
            ("REN_c3_89_40example.com", true),
            ("mary.ada_40example.com", false),
            ("_e2_84_aaim_40example.com", false),
            ("ada", false),
        ] {
            let id = format!("spiffe://eu/users/{name}");
            let found = open(&dir).in_name_of(CallerRef::of(&id).unwrap());
            assert_eq!(found.is_some(), is_found, "{name}");
        }
    }

    #[test]
    fn the_change_that_was_asked_for_last_wins_in_any_order_of_arrival() {
        for changes in [[(true, 1), (false, 2)], [(false, 2), (true, 1)]] {
            let dir = tempfile::tempdir().unwrap();
            for (is_removed, asked_ms) in changes {
                let change = from_elsewhere(is_removed, asked_ms);
                open(&dir).add(change).unwrap();
            }
            assert!(!open(&dir).get(ADA).unwrap().is_removed);
        }
    }

    #[test]
    fn only_an_opposite_change_ends_the_repeats() {
        let dir = tempfile::tempdir().unwrap();
        let addresses = open(&dir);
        addresses.add(own(true, 1)).unwrap();
        addresses.add(from_elsewhere(true, 2)).unwrap();
        assert_eq!(addresses.get(ADA).unwrap().unreached.len(), 1);
        addresses.add(from_elsewhere(false, 3)).unwrap();
        assert!(addresses.get(ADA).unwrap().unreached.is_empty());
    }

    #[test]
    fn a_late_answer_to_a_removal_does_not_complete_the_readmission() {
        let dir = tempfile::tempdir().unwrap();
        let addresses = open(&dir);
        addresses.add(own(true, 1)).unwrap();
        addresses.add(own(false, 2)).unwrap();
        for (answered, left) in [(own(true, 1), 1), (own(false, 2), 0)] {
            let done = vec![("eu".to_owned(), None)];
            let notes = vec![(3, "check her keys".to_owned())];
            addresses.note_answers(&answered, done, notes).unwrap();
            assert_eq!(open(&dir).get(ADA).unwrap().notes.len(), 1 - left);
            assert_eq!(open(&dir).get(ADA).unwrap().unreached.len(), left);
        }
    }
}
