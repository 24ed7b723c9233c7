//! Reserves the name of a removed agent, because grants and callers still refer to that name.
//!
//! The same agent may return at any time, and its credentials are refused until then. Another one
//! gets the name only after [`Registry::release_name`], whose caller ends the removed agent's access
//! first.
//!
//! Kubernetes keeps issuing tokens to the pods of a released name, so no revocation ends their access.
//! Their identity, `NAME.NAMESPACE`, is therefore reserved in turn, until that namespace has the card again.

use crate::{Entry, Registry, unavailable};
use kgents_codecs::card::Card;
use kgents_directory::{Agent, Origin};
use kgents_records::store::{self, Store};
use kgents_types::{Failure, FailureKind, Payload};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// About 2 MB of rows.
const RESERVATIONS_MAX: usize = 10_000;

/// Identifies the agent that a name is reserved for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reservation {
    /// In Kubernetes, the namespace. Only its AgentCard is the same agent.
    pub namespace: Option<String>,
    /// Whether a sidecar registered its card.
    #[serde(default)]
    pub is_sidecar: bool,
    /// A digest of its endpoints or program, which can hold secrets.
    endpoint: Vec<u8>,
    /// Its file, if that was being edited.
    file: Option<String>,
    /// The registry's revision at the removal.
    revision: u64,
    /// Whether the removed agent's access was ended, and the name now waits for `namespace`.
    #[serde(default)]
    is_passed_on: bool,
}

impl Reservation {
    pub(crate) fn of(agent: &Agent, has_file: bool, revision: u64) -> Self {
        Self {
            namespace: agent.origin.namespace().map(str::to_owned),
            is_sidecar: agent.origin.is_sidecar(),
            endpoint: endpoint_digest(&agent.card),
            file: agent.origin.file().filter(|_| has_file).map(str::to_owned),
            revision,
            is_passed_on: false,
        }
    }

    fn is_for(&self, origin: &Origin, card: &Card) -> bool {
        let is_same_file = self.file.is_some() && self.file.as_deref() == origin.file();
        self.namespace.as_deref() == origin.namespace()
            && (self.namespace.is_some() || is_same_file || self.endpoint == endpoint_digest(card))
    }
}

fn endpoint_digest(card: &Card) -> Vec<u8> {
    let interfaces = card.interfaces.iter();
    let urls: BTreeSet<_> = interfaces.map(|one| (&one.url, &one.tenant)).collect();
    let json = Payload::of(&(urls, &card.endpoint, &card.program));
    let digest = ring::digest::digest(&ring::digest::SHA256, json.as_bytes());
    digest.as_ref().to_vec()
}

/// The oldest name of the namespace that has the most, so that a tenant displaces only its own.
fn victim(reserved: &BTreeMap<String, Reservation>) -> Option<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for one in reserved.values() {
        *counts.entry(&one.namespace).or_default() += 1;
    }
    let (largest, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    let own = reserved.iter().filter(|(_, one)| one.namespace == *largest);
    Some(own.min_by_key(|(_, one)| one.revision)?.0.clone())
}

/// The reserved names.
#[derive(Default)]
pub(crate) struct Names {
    /// INVARIANT: changed only under `Registry::changing`, after the store.
    reserved: Mutex<BTreeMap<String, Reservation>>,
    /// The reserved names that another agent wants, where no namespace is involved.
    wanted: Mutex<BTreeMap<String, Origin>>,
    newly_wanted: Notify,
    /// The files of the mesh folder's cards that are refused for a mistake, by the agent's name.
    refused_cards: Mutex<BTreeMap<String, String>>,
    releases: AtomicU64,
}

impl Names {
    /// A damaged row reserves its name for no agent.
    pub fn read(store: &Store) -> Result<Self, store::Error> {
        let rows = store.reserved_names()?.into_iter();
        let rows = rows.map(|(name, row)| (name, serde_json::from_slice(&row).unwrap_or_default()));
        Ok(Self {
            reserved: Mutex::new(rows.collect()),
            ..Self::default()
        })
    }
}

impl Registry {
    /// Returns the reservation of a name that no agent has now.
    pub fn reservation(&self, name: &str) -> Option<Reservation> {
        let reservation = self.names.reserved.lock().get(name).cloned();
        reservation.filter(|_| self.directory().agent(name).is_none())
    }

    /// Whether a calling agent, `NAME` or a pod's `NAME.NAMESPACE`, is one whose card was deleted. An
    /// agent that never had a card is not, and nor is one whose file has a mistake.
    pub fn is_deleted_agent(&self, caller: &str) -> bool {
        let (name, namespace) = match caller.rsplit_once('.') {
            Some((name, namespace)) => (name, Some(namespace)),
            None => (caller, None),
        };
        if self.is_removed_pod(caller) {
            return true;
        }
        let Some(reservation) = self.reservation(name) else {
            return false;
        };
        let owner = reservation.namespace.as_deref();
        // A tenant must not be able to lock out a caller by creating and deleting a card of its name.
        let is_own =
            owner == namespace || (namespace.is_none() && owner == self.mesh_namespace.as_deref());
        let has_mistake = reservation.file.is_some()
            && self.names.refused_cards.lock().get(name) == reservation.file.as_ref();
        is_own && !has_mistake && !reservation.is_passed_on
    }

    /// Whether `identity` is the `NAME.NAMESPACE` of an agent whose access was ended, and whose card has
    /// not returned.
    pub fn is_removed_pod(&self, identity: &str) -> bool {
        let Some((name, namespace)) = identity.rsplit_once('.') else {
            return false;
        };
        let has_returned = || {
            let directory = self.directory();
            let agent = directory.agent(name);
            agent.is_some_and(|agent| agent.origin.namespace() == Some(namespace))
        };
        let is_reserved = self.names.reserved.lock().contains_key(identity);
        is_reserved && !has_returned()
    }

    /// Refuses the pods of the AgentCard that `name` is reserved for, also after the name's release.
    /// [`Self::release_name`] with their identity ends that. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the store fails.
    pub fn remove_pods(&self, name: &str) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let Some(reservation) = self.reservation(name).filter(|it| !it.is_passed_on) else {
            return Ok(());
        };
        let identity = reservation.namespace.as_ref();
        let identity = identity.map(|namespace| format!("{name}.{namespace}"));
        identity.map_or(Ok(()), |identity| self.reserve(&identity, reservation))
    }

    /// Records the mesh folder's cards that are refused for a mistake: each agent's name and file.
    pub fn set_refused_cards(&self, files: BTreeMap<String, String>) {
        *self.names.refused_cards.lock() = files;
    }

    /// Returns the reservation that keeps this entry from its name.
    pub fn conflicting_reservation(&self, entry: &Entry) -> Option<Reservation> {
        let source = entry.source.clone();
        let origin = Origin::Registered { source };
        self.reservation(&entry.name)
            .filter(|reservation| !reservation.is_for(&origin, &entry.card))
    }

    /// Checks that an entry may have its name. Outside namespaces, a refusal also adds the name to
    /// [`Self::wanted_names`], so that a later attempt can succeed.
    ///
    /// # Errors
    /// `Refused` if the name is reserved for another agent.
    pub fn claim_name(&self, entry: &Entry) -> Result<(), Failure> {
        let Some(reservation) = self.conflicting_reservation(entry) else {
            return Ok(());
        };
        let name = &entry.name;
        let source = entry.source.clone();
        let origin = Origin::Registered { source };
        let holder = match (reservation.namespace, origin.namespace()) {
            (Some(_), _) => "the namespace of a deleted AgentCard",
            (None, Some(_)) => "a removed agent",
            (None, None) => {
                self.names.wanted.lock().insert(name.clone(), origin);
                self.names.newly_wanted.notify_one();
                "a removed agent, until the mesh has ended that agent's access"
            }
        };
        let message = format!("the name `{name}` is reserved for {holder}");
        Err(Failure::new(FailureKind::Refused, message).hint(format!(
            "choose another name, or have an administrator release it: kgents agents remove {name}"
        )))
    }

    /// Waits for a refusal of [`Self::claim_name`], and returns the names that are wanted, each with
    /// the origin of the latest card that wants it.
    pub async fn wanted_names(&self) -> BTreeMap<String, Origin> {
        self.names.newly_wanted.notified().await;
        self.names.wanted.lock().clone()
    }

    /// Takes a name off [`Self::wanted_names`] until it is claimed again.
    pub fn dismiss_claim(&self, name: &str) {
        self.names.wanted.lock().remove(name);
    }

    /// Frees a reserved name, or reserves it for this namespace instead. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the store fails.
    pub fn release_name(&self, name: &str, namespace: Option<String>) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        match (self.reservation(name), namespace) {
            (Some(old), namespace @ Some(_)) => {
                let next = Reservation {
                    namespace,
                    is_passed_on: true,
                    ..old
                };
                self.reserve(name, next)?;
            }
            _ => self.unreserve(name)?,
        }
        self.names.releases.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// A number that grows with each change of the agents, and with each release of a name.
    pub fn name_changes(&self) -> u64 {
        self.directory().revision + self.names.releases.load(Ordering::Relaxed)
    }

    pub(crate) fn reserve(&self, name: &str, reservation: Reservation) -> Result<(), Failure> {
        let row = Payload::of(&reservation).as_bytes().to_vec();
        self.store
            .change_reserved_name(name, Some(row))
            .map_err(unavailable)?;
        let mut reserved = self.names.reserved.lock();
        reserved.insert(name.to_owned(), reservation);
        let oldest = (reserved.len() > RESERVATIONS_MAX).then(|| victim(&reserved));
        drop(reserved);
        let Some(oldest) = oldest.flatten() else {
            return Ok(());
        };
        tracing::warn!(name = oldest, "too many names are reserved; releasing one");
        self.unreserve(&oldest)
    }

    pub(crate) fn unreserve(&self, name: &str) -> Result<(), Failure> {
        if self.names.reserved.lock().contains_key(name) {
            self.store
                .change_reserved_name(name, None)
                .map_err(unavailable)?;
            self.names.reserved.lock().remove(name);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_that_reserves_many_names_displaces_only_its_own() {
        let rows = [
            ("old", None, 1),
            ("calc", Some("team"), 2),
            ("x", Some("greedy"), 4),
            ("y", Some("greedy"), 3),
        ];
        let reserved = rows.map(|(name, namespace, revision)| {
            let reservation = Reservation {
                namespace: namespace.map(str::to_owned),
                revision,
                ..Reservation::default()
            };
            (name.to_owned(), reservation)
        });
        assert_eq!(victim(&reserved.into()).as_deref(), Some("y"));
    }
}
