//! Maps as association lists: the maps in rules are small, so a linear scan beats a hash table.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};

/// A key and its value.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct Pair<K, V> {
    /// Unique in its map.
    pub key: K,
    /// The value of that key.
    pub value: V,
}

/// Keys with their values, in the order in which they were written.
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
pub struct Map<'a, K, V>(&'a [Pair<K, V>]);

impl<'a, K: Copy + PartialEq, V: Copy> Map<'a, K, V> {
    /// `{key: value, …}`. Fails on a duplicate key.
    pub fn new<const N: usize>(arena: &'a Arena, pairs: [(K, V); N]) -> Outcome<Self> {
        let mut all = arena.list(N)?;
        for (index, (key, value)) in pairs.iter().enumerate() {
            if pairs.iter().take(index).any(|(other, _)| other == key) {
                return Err(Fault::Twice);
            }
            all.add(Pair {
                key: *key,
                value: *value,
            })?;
        }
        Ok(Self(all.done()))
    }

    /// `map[key]`. Fails if the key is absent.
    pub fn get(self, key: K) -> Outcome<V> {
        let pair = self.0.iter().find(|pair| pair.key == key);
        Ok(pair.ok_or(Fault::Key)?.value)
    }

    /// `key in map`
    pub fn has(self, key: K) -> bool {
        self.0.iter().any(|pair| pair.key == key)
    }
}

impl<'a, K, V> Map<'a, K, V> {
    /// Wraps `pairs`, whose keys must be unique.
    pub const fn of(pairs: &'a [Pair<K, V>]) -> Self {
        Self(pairs)
    }

    /// Returns the entries in order.
    pub const fn pairs(self) -> &'a [Pair<K, V>] {
        self.0
    }
}

impl<'a> Map<'a, &'a str, &'a str> {
    /// Like [`Self::get`], with a binary search first: a call can have many thousand arguments.
    pub fn get_sorted(self, key: &'a str) -> Outcome<&'a str> {
        let index = self.0.binary_search_by(|pair| pair.key.cmp(key));
        let pair = index.ok().and_then(|index| self.0.get(index));
        pair.map_or_else(|| self.get(key), |pair| Ok(pair.value))
    }
}

/// Maps are equal if they have the same entries, in any order.
impl<K: PartialEq, V: PartialEq> PartialEq for Map<'_, K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().all(|pair| other.0.contains(pair))
    }
}
