//! Maps as association lists: the maps in rules are small, so a linear scan beats a hash table.

use crate::arena::Arena;
use crate::fault::{Fault, Outcome};

/// A key and its value.
#[derive(Clone, Copy, Debug, PartialEq)]
#[repr(C)]
pub struct Pair<K, V> {
    /// Unique in its map.
    pub key: K,
    /// What it leads to.
    pub value: V,
}

/// Keys with their values, in the order in which they were written.
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
pub struct Map<'a, K, V>(&'a [Pair<K, V>]);

impl<'a, K: Copy + PartialEq, V: Copy> Map<'a, K, V> {
    /// `{key: value, …}`
    ///
    /// # Errors
    /// When a key is there twice, or the memory is used up.
    pub fn new<const N: usize>(arena: &'a Arena, pairs: [(K, V); N]) -> Outcome<Self> {
        let mut all = arena.list(N)?;
        for (place, (key, value)) in pairs.iter().enumerate() {
            if pairs.iter().take(place).any(|(other, _)| other == key) {
                return Err(Fault::Twice);
            }
            all.add(Pair {
                key: *key,
                value: *value,
            })?;
        }
        Ok(Self(all.done()))
    }

    /// `map[key]`
    ///
    /// # Errors
    /// When there is no such key.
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
    /// Of these, whose keys are unique.
    pub const fn of(pairs: &'a [Pair<K, V>]) -> Self {
        Self(pairs)
    }

    /// All of them.
    pub const fn pairs(self) -> &'a [Pair<K, V>] {
        self.0
    }
}

/// The same keys lead to equal values, whatever the order.
impl<K: PartialEq, V: PartialEq> PartialEq for Map<'_, K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().all(|pair| other.0.contains(pair))
    }
}
