//! The publisher's change log: the current items, each with the sequence number of its last change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

/// The most removed keys to remember. A replica that missed an older removal gets a snapshot.
const TOMBSTONES_MAX: usize = 4096;

/// A replica's position in the change log. The default precedes all changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies one run of the publisher; never 0.
    pub epoch: u64,
    /// The number of changes in that run.
    pub sequence: u64,
}

/// The changes that bring a replica to `cursor`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update<'a> {
    /// The replica's position after the update.
    pub cursor: Cursor,
    /// Whether `items` is the full set. The replica must then drop all other keys.
    pub is_snapshot: bool,
    /// Keys with their new values; `None` removes one.
    #[serde(borrow, serialize_with = "serialize_items")]
    pub items: Vec<(&'a str, Option<&'a [u8]>)>,
}

/// Writes each value with one copy. serde writes a slice byte by byte, to the same postcard.
fn serialize_items<S: Serializer>(
    items: &[(&str, Option<&[u8]>)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    struct Value<'a>(&'a [u8]);

    impl Serialize for Value<'_> {
        fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
            serializer.serialize_bytes(self.0)
        }
    }

    serializer.collect_seq(items.iter().map(|&(key, value)| (key, value.map(Value))))
}

impl Update<'_> {
    /// The keys that a replica with the keys `held` must remove.
    pub fn removed<'k>(&self, held: impl Iterator<Item = &'k str>) -> Vec<String> {
        let with = |has_value: bool| -> BTreeSet<&str> {
            let items = self
                .items
                .iter()
                .filter(|(_, value)| value.is_some() == has_value);
            items.map(|(key, _)| *key).collect()
        };
        let listed = with(self.is_snapshot);
        let removed = held.filter(|key| listed.contains(key) != self.is_snapshot);
        removed.map(str::to_owned).collect()
    }
}

/// The source of the items.
#[derive(Debug)]
pub struct Publisher {
    cursor: Cursor,
    /// Changes up to this number are forgotten.
    horizon: u64,
    items: BTreeMap<String, (u64, Option<Bytes>)>,
    /// Keys by the number of their last change.
    changes: BTreeMap<u64, String>,
    tombstones: BTreeSet<u64>,
}

impl Publisher {
    /// An empty publisher. `epoch` must differ from that of earlier runs.
    pub fn new(epoch: u64) -> Self {
        Self {
            cursor: Cursor {
                epoch: epoch.max(1),
                sequence: 0,
            },
            horizon: 0,
            items: BTreeMap::new(),
            changes: BTreeMap::new(),
            tombstones: BTreeSet::new(),
        }
    }

    /// The position of an up-to-date replica.
    pub const fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Sets or removes an item. Setting the current value does not count as a change.
    pub fn set(&mut self, key: &str, value: Option<Bytes>) {
        let known = self.items.get(key);
        if known.and_then(|(_, known)| known.as_ref()) == value.as_ref() {
            return;
        }
        self.log(key, value);
    }

    /// Logs a change of an item whose value the caller keeps, so that many publishers can share it.
    /// The caller fills in the value in a delta, and adds all such items to a snapshot. The change
    /// is forgotten like a removal, so these items take bounded memory.
    pub fn touch(&mut self, key: &str) {
        self.log(key, None);
    }

    fn log(&mut self, key: &str, value: Option<Bytes>) {
        if let Some((sequence, _)) = self.items.get(key) {
            self.changes.remove(sequence);
            self.tombstones.remove(sequence);
        }
        self.cursor.sequence += 1;
        let sequence = self.cursor.sequence;
        self.tombstones.extend(value.is_none().then_some(sequence));
        self.changes.insert(sequence, key.to_owned());
        self.items.insert(key.to_owned(), (sequence, value));
        if self.tombstones.len() > TOMBSTONES_MAX
            && let Some(oldest) = self.tombstones.pop_first()
            && let Some(key) = self.changes.remove(&oldest)
        {
            self.items.remove(&key);
            self.horizon = oldest;
        }
    }

    /// Removes the items whose key starts with `prefix`, unless `keep` accepts the rest of it.
    pub fn retain(&mut self, prefix: &str, keep: impl Fn(&str) -> bool) {
        let keys = self.items.range(prefix.to_owned()..).map(|(key, _)| key);
        let keys = keys.map_while(|key| Some((key, key.strip_prefix(prefix)?)));
        let removed = keys
            .filter(|(_, rest)| !keep(rest))
            .map(|(key, _)| key.clone());
        for key in removed.collect::<Vec<_>>() {
            self.set(&key, None);
        }
    }

    /// The update for a replica at `cursor`. Its cost grows with the changes, not the items.
    pub fn since(&self, cursor: Cursor) -> Update<'_> {
        let known = self.horizon..=self.cursor.sequence;
        let is_snapshot = cursor.epoch != self.cursor.epoch || !known.contains(&cursor.sequence);
        let after = if is_snapshot { 0 } else { cursor.sequence };
        let changed = self.changes.range(after + 1..);
        let items = changed.filter_map(|(_, key)| {
            let value = self.items.get(key)?.1.as_deref();
            (value.is_some() || !is_snapshot).then_some((key.as_str(), value))
        });
        Update {
            cursor: self.cursor,
            is_snapshot,
            items: items.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type Items = BTreeMap<String, Vec<u8>>;

    fn catch_up(publisher: &Publisher, cursor: &mut Cursor, replica: &mut Items) -> bool {
        let update = publisher.since(*cursor);
        for key in update.removed(replica.keys().map(String::as_str)) {
            replica.remove(&key);
        }
        for (key, value) in &update.items {
            replica.extend(value.map(|value| ((*key).to_owned(), value.to_vec())));
        }
        *cursor = update.cursor;
        update.is_snapshot
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_replica_equals_the_publisher_after_every_update(
            steps in prop::collection::vec((0..10_u8, 0..6_u8, prop::option::of(0..3_u8)), 0..80),
        ) {
            let mut publisher = Publisher::new(1);
            let mut truth = Items::new();
            let mut cursor = Cursor::default();
            let mut replica = Items::new();
            for (action, key, value) in steps {
                let key = key.to_string();
                publisher.set(&key, value.map(|value| vec![value].into()));
                truth.remove(&key);
                truth.extend(value.map(|value| (key, vec![value])));
                if action == 0 {
                    (publisher, truth) = (Publisher::new(publisher.cursor().epoch + 1), Items::new());
                } else if action < 4 {
                    catch_up(&publisher, &mut cursor, &mut replica);
                    prop_assert_eq!(&replica, &truth);
                    prop_assert!(publisher.since(cursor).items.is_empty());
                }
            }
        }
    }

    #[test]
    fn an_update_is_encoded_like_the_tuple_of_its_fields() {
        let mut publisher = Publisher::new(1);
        publisher.set("a", Some(vec![200; 300].into()));
        let mut update = publisher.since(Cursor::default());
        update.items.push(("removed", None));
        let fields = (update.cursor, update.is_snapshot, &update.items);
        assert_eq!(
            postcard::to_vec(&update).unwrap(),
            postcard::to_vec(&fields).unwrap()
        );
    }

    #[test]
    fn a_touched_key_is_in_each_delta_and_in_no_snapshot() {
        let mut publisher = Publisher::new(1);
        for _ in 0..2 {
            let cursor = publisher.cursor();
            publisher.touch("a");
            assert_eq!(publisher.since(cursor).items, [("a", None)]);
        }
        assert!(publisher.since(Cursor::default()).items.is_empty());
    }

    #[test]
    fn a_replica_that_missed_a_forgotten_removal_gets_a_snapshot() {
        let mut publisher = Publisher::new(1);
        let mut cursor = Cursor::default();
        let mut replica = Items::new();
        publisher.set("a/first", Some(Bytes::new()));
        publisher.set("b", Some(Bytes::new()));
        catch_up(&publisher, &mut cursor, &mut replica);
        publisher.retain("a/", |_| false);
        for key in 0..TOMBSTONES_MAX {
            publisher.set(&key.to_string(), Some(Bytes::new()));
            publisher.set(&key.to_string(), None);
        }
        assert!(catch_up(&publisher, &mut cursor, &mut replica));
        assert_eq!(replica.keys().collect::<Vec<_>>(), ["b"]);
    }
}
