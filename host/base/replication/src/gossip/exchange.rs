//! The messages of one gossip exchange. The sides take turns until a reply is empty: a summary is
//! answered with versions, versions with entries, and entries with a request for items.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::contact::Fault;
use super::entry::{Digest, Entry, ITEMS_MAX, Id, Version, digest};
use super::node::{BUCKETS, CLUSTERS_MAX, Node, bucket};

/// The maximum size of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The most requests in one exchange. Remaining data waits for the next exchange.
pub const LEGS_MAX: usize = 8;
/// The maximum number of entries in a message. Each costs a signature check.
const ENTRIES_MAX: usize = 256;
/// The budget for entries and items in a message. The rest is left for its version and request lists.
const FILL_BYTES: usize = MESSAGE_BYTES_MAX / 2;

/// A gossip message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub(super) summary: Option<[u64; BUCKETS]>,
    /// A bitmap of the buckets that differ, and the sender's versions in those buckets.
    pub(super) versions: Option<(u32, Vec<(Id, Version)>)>,
    pub(super) entries: Vec<Entry>,
    pub(super) items: Vec<Bytes>,
    pub(super) wanted_entries: Vec<Id>,
    pub(super) wanted_items: Vec<Digest>,
}

impl Message {
    /// Encodes the message with the sender's wall clock, in milliseconds since the epoch.
    pub fn encode(&self, time_ms: u64) -> Vec<u8> {
        postcard::to_vec(&(time_ms, self)).unwrap_or_default()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// [`Fault::TooLarge`] or [`Fault::Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<(u64, Self), Fault> {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(Fault::TooLarge);
        }
        let (time_ms, message): (u64, Self) =
            postcard::from_bytes(bytes).map_err(|_| Fault::Malformed)?;
        let is_within_limits = message.entries.len().max(message.wanted_entries.len())
            <= ENTRIES_MAX
            && message.items.len().max(message.wanted_items.len()) <= ITEMS_MAX
            && message
                .versions
                .as_ref()
                .is_none_or(|(_, all)| all.len() <= CLUSTERS_MAX);
        is_within_limits
            .then_some((time_ms, message))
            .ok_or(Fault::TooLarge)
    }

    /// Whether the message is empty, which ends the exchange.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Node {
    /// Builds the first message of an exchange with a peer.
    pub fn open(&self, to: &Id) -> Message {
        Message {
            summary: Some(self.summary),
            wanted_items: self.wanted_items(to),
            ..Message::default()
        }
    }

    /// Handles an authenticated peer's message and returns the reply. An invalid entry is recorded
    /// as the peer's fault, and the other entries are still applied.
    pub fn receive(&mut self, from: &Id, message: Message, now_ms: u64) -> Message {
        let Some(contact) = self.contact(from) else {
            debug!(peer = %from, "ignoring a gossip message: one side is not a member");
            return Message::default();
        };
        contact.last_message_ms = Some(now_ms);
        let mut may_have_more = message.summary.is_some();
        for entry in message.entries {
            match entry.verify().and_then(|entry| self.accept(entry, now_ms)) {
                Ok(is_new) => may_have_more |= is_new,
                Err(fault) => {
                    debug!(peer = self.name_of(from), ?fault, "rejected a gossip entry");
                    if let Some(contact) = self.contact(from) {
                        contact.record_fault(fault);
                    }
                }
            }
        }
        may_have_more |= self.take_items(message.items);

        let mut answer = Message::default();
        let mut to_send = message.wanted_entries;
        if let Some(summary) = message.summary {
            let pairs = summary.iter().zip(self.summary).enumerate();
            let differing = pairs.fold(0, |bits, (index, (theirs, ours))| {
                bits | u32::from(*theirs != ours) << index
            });
            answer.versions = Some((differing, self.versions(differing).collect()));
        }
        if let Some((differing, theirs)) = &message.versions {
            let ours: BTreeMap<Id, Version> = self.versions(*differing).collect();
            let theirs: BTreeMap<Id, Version> = theirs.iter().copied().collect();
            self.check_version(from, theirs.get(from));
            to_send.extend(newer(&ours, &theirs));
            answer.wanted_entries = newer(&theirs, &ours).take(ENTRIES_MAX).collect();
        }
        let mut versions = answer.versions.iter().chain(&message.versions);
        if versions.any(|(differing, _)| *differing == 0)
            && let Some(contact) = self.contact(from)
        {
            contact.agreed_ms = Some(now_ms);
        }
        let mut bytes = 0;
        let mut fits = |more: usize| {
            bytes += more;
            bytes <= FILL_BYTES
        };
        let entries = to_send
            .iter()
            .filter_map(|id| Some(&self.clusters.get(id)?.entry.entry));
        answer.entries = entries
            .take(ENTRIES_MAX)
            .take_while(|entry| fits(entry.signed.len()))
            .cloned()
            .collect();
        let items = message
            .wanted_items
            .iter()
            .filter_map(|digest| self.items.get(digest));
        answer.items = items.take_while(|item| fits(item.len())).cloned().collect();
        if may_have_more {
            answer.wanted_items = self.wanted_items(from);
        }
        answer
    }

    fn name_of(&self, id: &Id) -> Option<&str> {
        Some(self.cluster(id)?.entry.name())
    }

    fn versions(&self, buckets: u32) -> impl Iterator<Item = (Id, Version)> {
        let all = self.clusters.iter().take_while(move |_| buckets != 0);
        all.filter(move |(id, _)| buckets >> bucket(id) & 1 == 1)
            .map(|(id, cluster)| (*id, cluster.entry.version))
    }

    /// Lists missing items, the peer's first, so a cluster that withholds items blocks no other.
    fn wanted_items(&self, from: &Id) -> Vec<Digest> {
        let clusters = self
            .incomplete
            .range(from..)
            .chain(self.incomplete.range(..from));
        clusters
            .flat_map(|id| self.missing(id))
            .map(|listing| listing.digest)
            .take(ITEMS_MAX)
            .collect()
    }

    /// Stores the received items that were missing. Returns whether any was stored.
    fn take_items(&mut self, items: Vec<Bytes>) -> bool {
        if items.is_empty() {
            return false;
        }
        let missing = self.incomplete.iter().flat_map(|id| self.missing(id));
        let missing: HashSet<(Digest, usize)> = missing
            .map(|listing| (listing.digest, listing.bytes as usize))
            .collect();
        let before = self.items.len();
        let received = items.len();
        let items = items.into_iter().map(|item| (digest(&item), item));
        self.items
            .extend(items.filter(|(digest, item)| missing.contains(&(*digest, item.len()))));
        self.check_incomplete();
        let stored = self.items.len() - before;
        debug!(
            received,
            stored,
            incomplete_clusters = self.incomplete.len(),
            "received gossip items"
        );
        stored > 0
    }
}

/// Returns the clusters that are newer in `left` than in `right`, or absent from `right`.
fn newer<'a>(
    left: &'a BTreeMap<Id, Version>,
    right: &'a BTreeMap<Id, Version>,
) -> impl Iterator<Item = Id> + 'a {
    left.iter()
        .filter(|(id, version)| right.get(id) < Some(version))
        .map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::super::simulation::{Network, head};
    use super::super::{Content, Identity, Verified};
    use super::*;

    /// Relays an entry from cluster 1 to cluster 0. Returns the fault, and whether anything changed.
    fn relay(network: &mut Network, entry: Entry) -> (Option<Fault>, bool) {
        let from = network.nodes[1].identity.id();
        let node = &mut network.nodes[0];
        let before = node.changes();
        node.receive(
            &from,
            Message {
                entries: vec![entry],
                ..Message::default()
            },
            3_600_000,
        );
        (
            node.contact(&from)
                .unwrap()
                .fault
                .take()
                .map(|(fault, _)| fault),
            node.changes() != before,
        )
    }

    fn signed(identity: &Identity, sequence: u64, name: &str) -> Arc<Verified> {
        identity.sign(&Content::Head(sequence, head(name))).unwrap()
    }

    #[test]
    fn forged_replayed_and_conflicting_entries_are_refused_and_blamed_on_the_sender() {
        let mut network = Network::joined(3, 1).unwrap();
        let third = network.nodes[2].identity.clone();
        let stranger = Identity::new([9; 32]).unwrap();
        let mut altered = signed(&third, 9, "c2").entry.clone();
        *altered.signed.last_mut().unwrap() ^= 1;
        let impostor = Entry {
            author: third.id(),
            ..signed(&stranger, 9, "c2").entry.clone()
        };
        for (entry, fault) in [
            (altered, Fault::Forged),
            (impostor, Fault::Forged),
            (signed(&third, 0, "c2").entry.clone(), Fault::Replayed),
            (signed(&stranger, 9, "c2").entry.clone(), Fault::NameTaken),
            (
                Entry {
                    signed: vec![0; 1 << 20],
                    ..signed(&third, 9, "c2").entry.clone()
                },
                Fault::TooLarge,
            ),
        ] {
            assert_eq!(relay(&mut network, entry), (Some(fault), false));
        }
        let eviction = stranger
            .sign(&Content::Eviction(third.id(), "c2".to_owned()))
            .unwrap();
        assert_eq!(relay(&mut network, eviction.entry.clone()), (None, false));
    }

    #[test]
    fn a_head_is_complete_once_this_cluster_publishes_the_item_that_it_lacked() {
        let mut network = Network::joined(3, 1).unwrap();
        let card = || vec![(Bytes::from_static(b"the same card"), 0)];
        network.nodes[2].publish(head("c2"), card()).unwrap();
        let newest = Arc::clone(network.nodes[2].own().unwrap());
        relay(&mut network, newest.entry.clone());
        let node = &mut network.nodes[0];
        node.publish(head("c0"), card()).unwrap();
        let complete = node.cluster(&newest.subject()).unwrap().complete.as_ref();
        assert_eq!(complete.unwrap().version, newest.version);
    }

    #[test]
    fn an_old_key_is_void_after_a_rotation() {
        let mut network = Network::joined(3, 1).unwrap();
        let old = network.nodes[2].identity.clone();
        let new = old.rotated([7; 32]).unwrap();
        assert_eq!(
            relay(&mut network, signed(&new, 2, "c2").entry.clone()),
            (None, true)
        );
        assert!(!relay(&mut network, signed(&old, 99, "c2").entry.clone()).1);
        let fork = old.rotated([8; 32]).unwrap().rotated([6; 32]).unwrap();
        assert_eq!(
            relay(&mut network, signed(&fork, 99, "c2").entry.clone()),
            (Some(Fault::Forged), false)
        );
    }

    #[test]
    fn a_flood_of_clusters_items_or_messages_is_bounded() {
        let mut network = Network::joined(2, 1).unwrap();
        let faults = (0..CLUSTERS_MAX).filter_map(|number| {
            let identity = Identity::new(digest(&number.to_le_bytes())).unwrap();
            relay(
                &mut network,
                signed(&identity, 1, &format!("x{number}")).entry.clone(),
            )
            .0
        });
        assert_eq!(faults.collect::<Vec<_>>(), [Fault::Full; 2]);
        let from = network.nodes[1].identity.id();
        let node = &mut network.nodes[0];
        node.receive(
            &from,
            Message {
                items: vec!["unasked".into()],
                ..Message::default()
            },
            0,
        );
        assert!(node.item(&digest(b"unasked")).is_none());
        let contact = node.contact(&from).unwrap();
        assert_eq!((0..1000).filter(|_| contact.admit(5000)).count(), 50);
        assert_eq!(contact.fault, Some((Fault::Flooding, 950)));
        assert!(contact.admit(6000));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(25), ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_message_changes_no_head(at in any::<prop::sample::Index>(), bits in 1..=u8::MAX) {
            let mut network = Network::joined(3, 1).unwrap();
            let entry = signed(&network.nodes[2].identity, 9, "renamed").entry.clone();
            let mut bytes = Message { entries: vec![entry.clone()], ..Message::default() }.encode(0);
            *at.get_mut(&mut bytes) ^= bits;
            for other in Message::decode(&bytes).into_iter().flat_map(|(_, message)| message.entries) {
                prop_assert!(other == entry || !relay(&mut network, other).1);
            }
        }
    }
}
