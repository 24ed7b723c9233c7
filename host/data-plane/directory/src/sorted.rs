//! A persistent sorted map. An update shares all chunks but those it touches, so its cost does
//! not grow with the size of the map.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// The most entries in a chunk. Measured with 100,000 entries, it balances the cost of copying a
/// chunk against that of copying the list of chunks.
#[cfg(not(test))]
const CHUNK_MAX: usize = 256;
/// Small in tests, so that chunks are split and merged often.
#[cfg(test)]
const CHUNK_MAX: usize = 8;

/// A changed chunk smaller than this is merged with the next.
const CHUNK_MIN: usize = CHUNK_MAX / 4;

/// A non-empty run of entries, sorted by key.
type Chunk<K, V> = Arc<[(K, V)]>;

/// A string key with its first eight bytes inline, so most comparisons need no pointer chase.
/// It sorts like the string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text<T = Arc<str>>(u64, T);

impl<T: Deref<Target = str>> Text<T> {
    /// Wraps `text`.
    pub fn new(text: T) -> Self {
        let mut first = [0; 8];
        for (to, byte) in first.iter_mut().zip(text.bytes()) {
            *to = byte;
        }
        Self(u64::from_be_bytes(first), text)
    }

    /// Borrows it, for comparison with a lookup key.
    pub fn borrowed(&self) -> Text<&str> {
        Text(self.0, &self.1)
    }
}

/// Entries in the order of their keys, each key once.
pub struct Sorted<K, V> {
    chunks: Vec<Chunk<K, V>>,
    len: usize,
}

impl<K, V> Default for Sorted<K, V> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
        }
    }
}

impl<K: Ord + Clone, V: Clone> Sorted<K, V> {
    /// Number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Iterates from the first key for which `is_before` is false. As for `partition_point`, the
    /// predicate must be true for a prefix of the keys only.
    pub fn from<'a, F: Fn(&K) -> bool>(
        &'a self,
        is_before: F,
    ) -> impl Iterator<Item = &'a (K, V)> + use<'a, K, V, F> {
        let begins_before =
            |chunk: &Chunk<K, V>| chunk.first().is_some_and(|(key, _)| is_before(key));
        let after = self.chunks.partition_point(begins_before);
        let chunks = self.chunks.get(after.saturating_sub(1)..);
        let entries = chunks.unwrap_or_default().iter().flat_map(|p| p.iter());
        let within = self.chunks.get(after.wrapping_sub(1));
        let skip = within.map_or(0, |chunk| chunk.partition_point(|(key, _)| is_before(key)));
        entries.skip(skip)
    }

    /// The value of the key that `compare` finds equal. `compare` must agree with the keys' order.
    pub fn find(&self, compare: impl Fn(&K) -> std::cmp::Ordering) -> Option<&V> {
        let (last, others) = self.chunks.split_last()?;
        let ends_before =
            |chunk: &Chunk<K, V>| chunk.last().is_some_and(|(key, _)| compare(key).is_lt());
        let chunk = others
            .get(others.partition_point(ends_before))
            .unwrap_or(last);
        let index = chunk.binary_search_by(|(key, _)| compare(key)).ok()?;
        chunk.get(index).map(|(_, value)| value)
    }

    /// All entries.
    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// Returns a new map with `changes` applied. `None` removes a key.
    pub fn changed(&self, changes: BTreeMap<K, Option<V>>) -> Self {
        let mut changes = changes.into_iter().peekable();
        let mut chunks = Vec::with_capacity(self.chunks.len());
        // Entries of changed chunks that are not in a new chunk yet.
        let mut pending: Vec<(K, V)> = Vec::new();
        let ends = self.chunks.iter().skip(1).map(|chunk| chunk.first());
        for (chunk, end) in self.chunks.iter().zip(ends.chain([None])) {
            let is_here = |(key, _): &(K, _)| end.is_none_or(|(end, _)| key < end);
            if pending.is_empty() && !changes.peek().is_some_and(is_here) {
                chunks.push(Arc::clone(chunk));
                continue;
            }
            let mut kept = chunk.iter().peekable();
            while let Some((key, value)) = changes.next_if(is_here) {
                while let Some(entry) = kept.next_if(|(known, _)| *known < key) {
                    pending.push(entry.clone());
                }
                kept.next_if(|(known, _)| *known == key);
                pending.extend(value.map(|value| (key, value)));
            }
            pending.extend(kept.cloned());
            if pending.len() >= CHUNK_MIN {
                split(&mut pending, &mut chunks);
            }
        }
        // Changes remain only if the map was empty.
        pending.extend(changes.filter_map(|(key, value)| Some((key, value?))));
        split(&mut pending, &mut chunks);
        let len = chunks.iter().map(|chunk| chunk.len()).sum();
        Self { chunks, len }
    }
}

/// Drains `entries` into chunks of nearly equal size.
fn split<K, V>(entries: &mut Vec<(K, V)>, chunks: &mut Vec<Chunk<K, V>>) {
    let count = entries.len().div_ceil(CHUNK_MAX);
    let mut entries = std::mem::take(entries).into_iter();
    for left in (1..=count).rev() {
        let size = entries.len().div_ceil(left);
        chunks.push(entries.by_ref().take(size).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type Changes = BTreeMap<u8, Option<u16>>;

    fn all(map: &Sorted<u8, u16>) -> Vec<(u8, u16)> {
        map.iter().copied().collect()
    }

    proptest! {
        #[test]
        fn keys_are_in_the_order_of_their_texts(a in "a{0,9}[\\x00aü]{0,3}", b in "a{0,9}[\\x00aü]{0,3}") {
            prop_assert_eq!(Text::new(&*a).cmp(&Text::new(&*b)), a.cmp(&b));
        }

        #[test]
        fn behaves_like_a_btree_map(
            steps in prop::collection::vec(any::<Changes>(), 0..12),
            from in any::<u8>(),
        ) {
            let mut sorted = Sorted::default();
            let mut map = BTreeMap::new();
            for changes in steps {
                let before = all(&sorted);
                let next = sorted.changed(changes.clone());
                prop_assert_eq!(all(&sorted), before);
                sorted = next;
                for (key, value) in changes {
                    match value {
                        Some(value) => map.insert(key, value),
                        None => map.remove(&key),
                    };
                }
                let expected: Vec<(u8, u16)> = map.iter().map(|(key, value)| (*key, *value)).collect();
                prop_assert_eq!(all(&sorted), expected);
                prop_assert_eq!(sorted.len(), map.len());
                let found: Vec<u8> = sorted.from(|key| *key < from).map(|(key, _)| *key).collect();
                let expected: Vec<u8> = map.range(from..).map(|(key, _)| *key).collect();
                prop_assert_eq!(found, expected);
                for key in 0..=u8::MAX {
                    prop_assert_eq!(sorted.find(|known| known.cmp(&key)), map.get(&key));
                }
                for chunk in &sorted.chunks {
                    prop_assert!((1..=CHUNK_MAX).contains(&chunk.len()));
                }
            }
        }
    }

    #[test]
    fn a_change_shares_untouched_chunks_and_merges_small_ones() {
        let all = (0..200).map(|key| (key, Some(0)));
        let mut map: Sorted<u16, u8> = Sorted::default().changed(all.collect());
        for key in (0..200).map(|n| n * 7 % 200).chain(0..200) {
            let is_in = map.from(|known| *known < key).next().map(|e| e.0) == Some(key);
            let next = map.changed(BTreeMap::from([(key, (!is_in).then_some(1))]));
            let shared =
                |chunk: &&Chunk<u16, u8>| map.chunks.iter().any(|old| Arc::ptr_eq(old, chunk));
            let shared = next.chunks.iter().filter(shared).count();
            assert!(next.chunks.len() - shared <= 3);
            assert!(next.chunks.len() <= 2 + next.len() / (CHUNK_MIN / 2));
            map = next;
        }
        assert_eq!(map.len(), 200);
    }
}
