//! A reflex's memory: a few typed values per group, persisted shortly after each change.

use kgents_engine::reflexes::{Cell, Entry, Scalar, Value};
use std::collections::HashMap;
use std::num::NonZeroU64;

/// Maximum number of groups in one reflex's memory. The least recently changed is evicted.
pub const GROUPS_MAX: usize = 1_000;
/// Bytes of text that one group's memory may hold.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The memory of one reflex.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Fingerprint of the declaration of `cells`; see `Version::memory_id`.
    pub declared: Option<NonZeroU64>,
    cells: Vec<Cell>,
    groups: HashMap<String, GroupMemory>,
    changes: u64,
    /// The number of evicted groups.
    forgotten: u64,
}

#[derive(Debug, Default)]
struct GroupMemory {
    entries: Vec<Entry>,
    /// The value of `changes` at its last update, for LRU eviction.
    changed: u64,
}

/// Why a reaction's new memory is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidMemory {
    /// An entry is undeclared, duplicated or of the wrong type.
    #[error("`memory.{0}` does not match its declaration in the specification")]
    Undeclared(String),
    #[error("reflex memory exceeds {TEXT_BYTES_MAX} bytes of text")]
    TooLarge,
}

impl Memory {
    /// Loads the stored groups. Drops entries that are no longer declared or cannot be converted.
    pub fn of(cells: &[Cell], stored: impl Iterator<Item = (String, Vec<Entry>)>) -> Self {
        let mut memory = Self {
            cells: cells.to_vec(),
            ..Self::default()
        };
        for (group, entries) in stored.take(GROUPS_MAX) {
            memory.changes += 1;
            let entries = memory.convert_entries(entries);
            let changed = memory.changes;
            memory
                .groups
                .insert(group, GroupMemory { entries, changed });
        }
        memory
    }

    /// Switches to another version's cells, and keeps the entries that can be converted.
    pub fn declare(&mut self, cells: &[Cell]) {
        if self.cells == cells {
            return;
        }
        self.cells = cells.to_vec();
        let mut groups = std::mem::take(&mut self.groups);
        for group_memory in groups.values_mut() {
            group_memory.entries = self.convert_entries(std::mem::take(&mut group_memory.entries));
        }
        self.groups = groups;
    }

    /// Returns a group's entries. An ungrouped reflex uses the group `""`.
    pub fn recall(&self, group: &str) -> &[Entry] {
        self.groups
            .get(group)
            .map_or(&[], |group_memory| &group_memory.entries)
    }

    /// Checks entries against the declared cells and the size limit.
    pub fn check(&self, entries: &[Entry]) -> Result<(), InvalidMemory> {
        let mut bytes = 0;
        for (index, entry) in entries.iter().enumerate() {
            let cell = self.cells.iter().find(|cell| cell.name == entry.name);
            let is_duplicate = entries.iter().take(index).any(|e| e.name == entry.name);
            if is_duplicate || cell.is_none_or(|cell| cell.of != scalar(&entry.value)) {
                return Err(InvalidMemory::Undeclared(
                    entry.name.chars().take(64).collect(),
                ));
            }
            if let Value::Text(text) = &entry.value {
                bytes += text.len();
            }
        }
        if bytes > TEXT_BYTES_MAX {
            return Err(InvalidMemory::TooLarge);
        }
        Ok(())
    }

    /// Replaces a group's entries. Returns the group that was evicted to make room, if any.
    pub fn remember(&mut self, group: &str, entries: Vec<Entry>) -> Option<String> {
        self.changes += 1;
        let changed = self.changes;
        if let Some(group_memory) = self.groups.get_mut(group) {
            *group_memory = GroupMemory { entries, changed };
            return None;
        }
        let oldest = (self.groups.len() >= GROUPS_MAX)
            .then(|| {
                self.groups
                    .iter()
                    .min_by_key(|(_, group_memory)| group_memory.changed)
            })
            .flatten()
            .map(|(oldest, _)| oldest.clone());
        if let Some(oldest) = &oldest {
            self.groups.remove(oldest);
            self.forgotten += 1;
        }
        self.groups
            .insert(group.to_owned(), GroupMemory { entries, changed });
        oldest
    }

    pub fn clear(&mut self) {
        self.groups.clear();
    }

    /// The keys of its groups, in no particular order.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    pub fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Returns the number of groups evicted since the mesh started.
    pub const fn forgotten(&self) -> u64 {
        self.forgotten
    }

    fn convert_entries(&self, entries: Vec<Entry>) -> Vec<Entry> {
        let fit = |entry: Entry| {
            let cell = self.cells.iter().find(|cell| cell.name == entry.name)?;
            let value = converted(entry.value, cell.of)?;
            Some(Entry { value, ..entry })
        };
        entries.into_iter().filter_map(fit).collect()
    }
}

const fn scalar(value: &Value) -> Scalar {
    match value {
        Value::Truth(_) => Scalar::Bool,
        Value::Whole(_) => Scalar::Int,
        Value::Natural(_) => Scalar::Uint,
        Value::Real(_) => Scalar::Double,
        Value::Text(_) => Scalar::String,
        Value::Moment(_) => Scalar::Timestamp,
        Value::Span(_) => Scalar::Duration,
    }
}

/// Converts a value to another type, if that is lossless.
fn converted(value: Value, of: Scalar) -> Option<Value> {
    if scalar(&value) == of {
        return Some(value);
    }
    /// Integers up to this are exact as doubles.
    const EXACT: u64 = 1 << 53;
    match (value, of) {
        (Value::Whole(n), Scalar::Uint) => u64::try_from(n).ok().map(Value::Natural),
        (Value::Natural(n), Scalar::Int) => i64::try_from(n).ok().map(Value::Whole),
        (Value::Whole(n), Scalar::Double) if n.unsigned_abs() <= EXACT => {
            Some(Value::Real(n as f64))
        }
        (Value::Natural(n), Scalar::Double) if n <= EXACT => Some(Value::Real(n as f64)),
        _ => None,
    }
}

/// Serializes one group's memory for the store.
pub(super) fn encode(entries: &[Entry]) -> Vec<u8> {
    // JSON cannot represent NaN or infinity, so they are dropped; every rule must handle a missing
    // cell anyway. Rules from our compiler never store such numbers.
    let is_serializable = |entry: &&Entry| !matches!(entry.value, Value::Real(n) if !n.is_finite());
    let entries: Vec<&Entry> = entries.iter().filter(is_serializable).collect();
    serde_json::to_vec(&entries).unwrap_or_default()
}

/// Deserializes one group's memory; `None` if it is unreadable.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<Entry>> {
    serde_json::from_slice(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_engine::reflexes::Moment;
    use proptest::prelude::*;

    fn cell(name: &str, of: Scalar) -> Cell {
        Cell {
            name: name.into(),
            of,
        }
    }

    fn entry(name: &str, value: Value) -> Entry {
        Entry {
            name: name.into(),
            value,
        }
    }

    #[test]
    fn groups_are_separate_and_the_oldest_is_evicted() {
        let mut memory = Memory::of(&[cell("n", Scalar::Int)], std::iter::empty());
        for number in 0..GROUPS_MAX {
            let entries = vec![entry("n", Value::Whole(number as i64))];
            assert_eq!(memory.remember(&number.to_string(), entries), None);
        }
        memory.remember("0", vec![]);
        assert_eq!(memory.remember("new", vec![]), Some("1".to_owned()));
        assert_eq!((memory.groups(), memory.forgotten()), (GROUPS_MAX, 1));
        assert_eq!(memory.recall("2"), [entry("n", Value::Whole(2))]);
        assert!(memory.recall("1").is_empty() && memory.recall("0").is_empty());
    }

    #[test]
    fn only_declared_cells_are_accepted() {
        let cells = [cell("n", Scalar::Int), cell("t", Scalar::String)];
        let memory = Memory::of(&cells, std::iter::empty());
        let whole = || entry("n", Value::Whole(1));
        let long = entry("t", Value::Text("x".repeat(TEXT_BYTES_MAX + 1)));
        let undeclared = |name: &str| Err(InvalidMemory::Undeclared(name.into()));
        for (entries, expected) in [
            (vec![whole()], Ok(())),
            (vec![], Ok(())),
            (vec![whole(), whole()], undeclared("n")),
            (vec![entry("n", Value::Natural(1))], undeclared("n")),
            (vec![entry("m", Value::Whole(1))], undeclared("m")),
            (vec![long], Err(InvalidMemory::TooLarge)),
        ] {
            assert_eq!(memory.check(&entries), expected, "{entries:?}");
        }
    }

    #[test]
    fn a_new_version_keeps_convertible_entries() {
        let int = Scalar::Int;
        let uint = Scalar::Uint;
        for (value, of, expected) in [
            (Value::Whole(7), int, Some(Value::Whole(7))),
            (Value::Whole(7), uint, Some(Value::Natural(7))),
            (Value::Whole(-7), uint, None),
            (Value::Natural(u64::MAX), int, None),
            (Value::Whole(7), Scalar::Double, Some(Value::Real(7.0))),
            (Value::Whole(i64::MAX), Scalar::Double, None),
            (Value::Real(7.0), int, None),
            (Value::Text("7".into()), int, None),
        ] {
            let before = cell("n", scalar(&value));
            let mut memory = Memory::of(&[before], std::iter::empty());
            memory.remember("g", vec![entry("n", value.clone())]);
            memory.declare(&[cell("new", int), cell("n", of)]);
            let expected: Vec<Entry> = expected.map(|v| entry("n", v)).into_iter().collect();
            assert_eq!(memory.recall("g"), expected, "{value:?} as {of:?}");
        }
    }

    #[test]
    fn stored_memory_round_trips() {
        let entries = vec![
            entry("a", Value::Truth(true)),
            entry("b", Value::Natural(u64::MAX)),
            entry("c", Value::Span(-1)),
            entry(
                "d",
                Value::Moment(Moment {
                    seconds: -5,
                    nanoseconds: 7,
                }),
            ),
        ];
        assert_eq!(decode(&encode(&entries)), Some(entries));
        assert_eq!(
            decode(&encode(&[entry("x", Value::Real(f64::NAN))])),
            Some(vec![])
        );
    }

    proptest! {
        #[test]
        fn every_finite_double_round_trips_exactly(bits: u64) {
            let number = f64::from_bits(bits);
            prop_assume!(number.is_finite());
            let back = decode(&encode(&[entry("x", Value::Real(number))])).unwrap();
            let same = matches!(back[0].value, Value::Real(b) if b.to_bits() == bits);
            prop_assert!(same);
        }
    }
}
