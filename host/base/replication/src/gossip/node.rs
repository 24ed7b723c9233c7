//! The gossip state machine: a table with the latest entry and the items of every cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::contact::{Contact, Fault};
use super::entry::{
    Content, Digest, Entry, Head, Id, Identity, Listing, Verified, Version, digest,
};

/// The maximum number of clusters in the table, including those that have left.
pub(super) const CLUSTERS_MAX: usize = 2048;
/// The maximum total size of all clusters' items.
const BYTES_MAX: usize = 256 << 20;
/// Versions are hashed into this many buckets, so that a change resends only one bucket's list.
pub(super) const BUCKETS: usize = 32;
/// Peers to contact in each round.
const FANOUT: usize = 2;
/// Unresponsive peers to retry in each round, in addition to `FANOUT`.
const RETRIES: usize = 16;
/// After this long, an outdated entry counts as a replay: no exchange lasts this long.
const REPLAY_AFTER_MS: u64 = 30_000;

/// A cluster in the table.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The newest entry about it.
    pub entry: Arc<Verified>,
    /// The newest entry whose items have all been received.
    pub complete: Option<Arc<Verified>>,
    /// Its liveness and faults.
    pub contact: Contact,
    since_ms: u64,
}

/// The persistent form of the table.
#[derive(Default, Serialize, Deserialize)]
pub struct Snapshot {
    entries: Vec<Entry>,
    items: Vec<Bytes>,
}

impl Snapshot {
    /// Adds the evictions that a later table has, and returns the names of those clusters.
    ///
    /// # Errors
    /// When an entry of either table is invalid.
    pub fn add_evictions(&mut self, later: Self) -> Result<Vec<String>, Fault> {
        let mut known = BTreeMap::new();
        for entry in self.entries.iter().cloned() {
            let entry = entry.verify()?;
            known.insert(entry.subject(), entry);
        }
        let mut names = Vec::new();
        for entry in later.entries {
            let entry = entry.verify()?;
            let earlier = known.get(&entry.subject());
            if matches!(entry.content, Content::Eviction(..))
                && earlier.is_none_or(|earlier| earlier.version < entry.version)
            {
                names.push(entry.name().to_owned());
                known.insert(entry.subject(), entry);
            }
        }
        self.entries = known
            .values()
            .map(|verified| verified.entry.clone())
            .collect();
        Ok(names)
    }
}

/// The state machine of one cluster.
#[derive(Clone)]
pub struct Node {
    pub(super) identity: Identity,
    pub(super) clusters: BTreeMap<Id, Cluster>,
    pub(super) items: HashMap<Digest, Bytes>,
    pub(super) incomplete: BTreeSet<Id>,
    /// For each bucket, the XOR of its versions' hashes.
    pub(super) summary: [u64; BUCKETS],
    /// The peers not yet chosen in the current round-robin cycle.
    pub(super) turns: Vec<Id>,
    changes: u64,
    has_void_key: bool,
}

pub(super) fn bucket(id: &Id) -> usize {
    usize::from(id.as_bytes()[0]) % BUCKETS
}

impl Node {
    /// Restores a node from a snapshot.
    ///
    /// # Errors
    /// When a stored entry is invalid.
    pub fn restore(identity: Identity, snapshot: Snapshot) -> Result<Self, Fault> {
        let mut node = Self {
            identity,
            clusters: BTreeMap::new(),
            items: snapshot
                .items
                .into_iter()
                .map(|item| (digest(&item), item))
                .collect(),
            incomplete: BTreeSet::new(),
            summary: [0; BUCKETS],
            turns: Vec::new(),
            changes: 0,
            has_void_key: false,
        };
        for entry in snapshot.entries {
            node.insert(entry.verify()?, 0);
        }
        node.clusters
            .values_mut()
            .for_each(|cluster| cluster.contact.is_unconfirmed = true);
        Ok(node)
    }

    /// Returns the state to persist.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            entries: self
                .clusters
                .values()
                .map(|cluster| cluster.entry.entry.clone())
                .collect(),
            items: self.items.values().cloned().collect(),
        }
    }

    /// This cluster's identity.
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The newest entry about this cluster: its head, or its eviction.
    pub fn own(&self) -> Option<&Arc<Verified>> {
        Some(&self.clusters.get(&self.identity.id())?.entry)
    }

    /// The other clusters, including those that have left or were evicted.
    pub fn peers(&self) -> impl Iterator<Item = (&Id, &Cluster)> {
        self.clusters
            .iter()
            .filter(|(id, _)| **id != self.identity.id())
    }

    /// Looks up a cluster by id.
    pub fn cluster(&self, id: &Id) -> Option<&Cluster> {
        self.clusters.get(id)
    }

    /// Returns a peer's connection state, if both the peer and this cluster are members.
    pub fn contact(&mut self, id: &Id) -> Option<&mut Contact> {
        let is_member = *id != self.identity.id() && !self.is_evicted();
        let cluster = self
            .clusters
            .get_mut(id)
            .filter(|cluster| is_member && cluster.entry.member().is_some());
        Some(&mut cluster?.contact)
    }

    /// Whether this cluster was evicted.
    pub fn is_evicted(&self) -> bool {
        self.own()
            .is_some_and(|own| matches!(own.content, Content::Eviction(..)))
    }

    /// Whether a peer knows a later key of this cluster, as after a restore to before a rotation.
    pub const fn has_void_key(&self) -> bool {
        self.has_void_key
    }

    /// Notes whether the head that a peer currently presents as its own has a void key.
    pub fn check_key(&mut self, head: &Verified) {
        self.check_version(&head.subject(), Some(&head.version));
    }

    /// Like [`Self::check_key`]. `None` means that the peer has the same head as this cluster's table.
    pub(super) fn check_version(&mut self, peer: &Id, presented: Option<&Version>) {
        if let Some(known) = self.clusters.get_mut(peer) {
            let keys = known.entry.version.keys;
            known.contact.has_void_key = presented.is_some_and(|version| version.keys < keys);
        }
    }

    /// Looks up an item by digest.
    pub fn item(&self, digest: &Digest) -> Option<&Bytes> {
        self.items.get(digest)
    }

    /// A number that grows when an entry changes or becomes complete.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Signs a new head that lists these items with their states. Does nothing if it is unchanged.
    ///
    /// # Errors
    /// The [`Fault`] that peers would report for this head.
    pub fn publish(&mut self, head: Head, items: Vec<(Bytes, u8)>) -> Result<(), Fault> {
        let mut listing = Vec::new();
        for (item, state) in items {
            let digest = digest(&item);
            let bytes = u32::try_from(item.len()).unwrap_or(u32::MAX);
            listing.push(Listing {
                digest,
                bytes,
                state,
            });
            self.items.insert(digest, item);
        }
        // Another cluster may list the same item. Nobody would send it now that it is not missing.
        self.check_incomplete();
        let head = Head { listing, ..head };
        match self.own().map(|own| &own.content) {
            Some(Content::Eviction(..)) => Ok(()),
            Some(Content::Head(_, current)) if *current == head => Ok(()),
            _ => self.sign_after(0, head),
        }
    }

    /// Switches to this cluster's rotated key, and signs the head again.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub fn rotate(&mut self, identity: Identity) -> Result<(), Fault> {
        self.identity = identity;
        let head = self.own().and_then(|own| own.member()).cloned();
        head.map_or(Ok(()), |head| self.sign_after(0, head))
    }

    /// Evicts a cluster.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub fn evict(&mut self, id: Id, name: &str, now_ms: u64) -> Result<(), Fault> {
        let eviction = self
            .identity
            .sign(&Content::Eviction(id, name.to_owned()))?;
        self.insert(eviction, now_ms);
        Ok(())
    }

    /// Applies an entry that a member sent, or that came with an invitation. Returns whether it
    /// is new.
    ///
    /// # Errors
    /// The reason for refusing the entry.
    pub fn accept(&mut self, new: Arc<Verified>, now_ms: u64) -> Result<bool, Fault> {
        let id = new.subject();
        // No head that this cluster can sign would replace that one.
        if id == self.identity.id()
            && matches!(new.content, Content::Head(..))
            && new.entry.rotations.len() > self.identity.rotations.len()
            && new.entry.rotations.starts_with(&self.identity.rotations)
        {
            debug!("ignoring a head of this cluster that a later key has signed");
            self.has_void_key = true;
            return Ok(false);
        }
        match self.clusters.get(&id) {
            Some(known)
                if new.version < known.entry.version
                    && now_ms.saturating_sub(known.since_ms) > REPLAY_AFTER_MS =>
            {
                return Err(Fault::Replayed);
            }
            Some(known) if new.version <= known.entry.version => return Ok(false),
            // The holder of an old key must not be able to fork the key chain.
            Some(known)
                if matches!(new.content, Content::Head(..))
                    && !new
                        .entry
                        .rotations
                        .starts_with(&known.entry.entry.rotations) =>
            {
                return Err(Fault::Forged);
            }
            None if self.clusters.len() >= CLUSTERS_MAX => return Err(Fault::Full),
            _ => {}
        }
        match &new.content {
            // The author is unknown. Ignore the eviction until a later exchange resends it.
            Content::Eviction(..) if !self.clusters.contains_key(&new.author()) => {
                debug!(
                    cluster = new.name(),
                    "ignoring an eviction by an unknown cluster"
                );
                return Ok(false);
            }
            // A peer has a newer head of this cluster, so this cluster was restored from a backup.
            // Sign the current head again with a higher sequence number.
            Content::Head(sequence, _) if id == self.identity.id() => {
                debug!(
                    sequence,
                    "a peer has a newer head of this cluster; signing the current one again"
                );
                let head = self.own().and_then(|own| own.member()).cloned();
                return head
                    .map_or(Ok(()), |head| self.sign_after(*sequence, head))
                    .map(|()| false);
            }
            Content::Head(_, head) if !head.has_left => self.check_room(id, head)?,
            _ => {}
        }
        debug!(
            cluster = new.name(),
            sequence = new.version.sequence,
            is_member = new.member().is_some(),
            "accepted a gossip entry"
        );
        self.insert(new, now_ms);
        Ok(true)
    }

    /// Chooses this round's peers. Every peer is chosen once before any is chosen again.
    pub fn choose(&mut self, now_ms: u64, mut random: impl FnMut() -> u64) -> Vec<Id> {
        let mut chosen = Vec::new();
        let mut silent = Vec::new();
        let members = || {
            self.peers()
                .filter(|(_, cluster)| cluster.entry.member().is_some())
        };
        for (id, Cluster { contact, .. }) in members() {
            silent.extend(
                (contact.failing_since_ms.is_some() || contact.is_unconfirmed)
                    .then_some((contact.tried_ms, *id)),
            );
        }
        if self.turns.len() < FANOUT {
            let rest: Vec<Id> = members()
                .map(|(id, _)| *id)
                .filter(|id| !self.turns.contains(id))
                .collect();
            chosen = std::mem::replace(&mut self.turns, rest);
        }
        while chosen.len() < FANOUT && !self.turns.is_empty() {
            chosen.push(self.turns.swap_remove(random() as usize % self.turns.len()));
        }
        silent.retain(|(_, id)| !chosen.contains(id));
        silent.sort_unstable();
        chosen.extend(silent.into_iter().take(RETRIES).map(|(_, id)| id));
        chosen.retain(|id| {
            self.contact(id)
                .map(|contact| contact.tried_ms = now_ms)
                .is_some()
        });
        chosen
    }

    /// Drops the items that no head lists.
    pub fn sweep(&mut self) {
        let entries = self
            .clusters
            .values()
            .flat_map(|cluster| cluster.complete.iter().chain([&cluster.entry]));
        let listed: HashSet<&Digest> = entries
            .filter_map(|entry| entry.member())
            .flat_map(|head| &head.listing)
            .map(|listing| &listing.digest)
            .collect();
        self.items.retain(|digest, _| listed.contains(digest));
    }

    /// The items of a cluster's newest head that have not been received.
    pub(super) fn missing(&self, id: &Id) -> impl Iterator<Item = &Listing> {
        let head = self
            .clusters
            .get(id)
            .and_then(|cluster| cluster.entry.member());
        let is_here = |listing: &Listing| {
            self.items
                .get(&listing.digest)
                .is_some_and(|item| item.len() == listing.bytes as usize)
        };
        head.into_iter()
            .flat_map(|head| &head.listing)
            .filter(move |listing| !is_here(listing))
    }

    /// Checks every head that lacked items. Call it after storing an item.
    pub(super) fn check_incomplete(&mut self) {
        for id in self.incomplete.clone() {
            self.check_complete(id);
        }
    }

    fn check_complete(&mut self, id: Id) {
        if self.missing(&id).next().is_some() {
            self.incomplete.insert(id);
        } else if let Some(cluster) = self.clusters.get_mut(&id) {
            cluster.complete = Some(Arc::clone(&cluster.entry));
            self.incomplete.remove(&id);
            self.changes += 1;
        }
    }

    fn check_room(&self, id: Id, head: &Head) -> Result<(), Fault> {
        let others = self.clusters.iter().filter(|(other, _)| **other != id);
        let mut bytes = head.bytes();
        for other in others.filter_map(|(_, other)| other.entry.member()) {
            if other.name == head.name || other.trust_domain == head.trust_domain {
                return Err(Fault::NameTaken);
            }
            bytes += other.bytes();
        }
        if bytes > BYTES_MAX {
            Err(Fault::Full)
        } else {
            Ok(())
        }
    }

    fn sign_after(&mut self, sequence: u64, head: Head) -> Result<(), Fault> {
        let sequence = self
            .own()
            .map_or(0, |own| own.version.sequence)
            .max(sequence);
        let entry = self
            .identity
            .sign(&Content::Head(sequence.saturating_add(1), head))?;
        debug!(
            sequence = entry.version.sequence,
            items = entry.member().map(|head| head.listing.len()),
            "signed a new head of this cluster"
        );
        self.insert(entry, u64::MAX);
        Ok(())
    }

    pub(super) fn insert(&mut self, entry: Arc<Verified>, since_ms: u64) {
        let id = entry.subject();
        let hash = |entry: &Verified| {
            entry.version.hash
                ^ u64::from_le_bytes(id.as_bytes().last_chunk().copied().unwrap_or_default())
        };
        let old = self.clusters.remove(&id);
        if let Some(sum) = self.summary.get_mut(bucket(&id)) {
            *sum ^= hash(&entry) ^ old.as_ref().map_or(0, |old| hash(&old.entry));
        }
        let (complete, contact) = old
            .map(|old| (old.complete, old.contact))
            .unwrap_or_default();
        self.clusters.insert(
            id,
            Cluster {
                entry,
                complete,
                contact,
                since_ms,
            },
        );
        self.changes += 1;
        self.check_complete(id);
    }
}
