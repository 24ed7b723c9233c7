//! A reflex's memory: a few typed values per group, persisted shortly after each change.

use kgents_engine::reflexes::{Cell, Entry, Scalar, Value};
use std::collections::HashMap;
use std::num::NonZeroU64;

/// Groups that one reflex remembers, at most; the one that changed longest ago is
/// forgotten for a new one.
pub const GROUPS_MAX: usize = 1_000;
/// Bytes of text that one group's memory may hold.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// What one reflex remembers.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Number of the declaration that the cells are of; see `Version::remembers`.
    pub declared: Option<NonZeroU64>,
    cells: Vec<Cell>,
    groups: HashMap<String, Remembered>,
    changes: u64,
    /// Groups that made room for new ones.
    forgotten: u64,
}

#[derive(Debug, Default)]
struct Remembered {
    entries: Vec<Entry>,
    /// Number of the change that it last was.
    changed: u64,
}

/// A reflex wants to remember what it may not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidMemory {
    /// Not as its specification declares it.
    #[error("`memory.{0}` does not match its declaration in the specification")]
    Undeclared(String),
    /// Too much text.
    #[error("reflex memory exceeds {TEXT_BYTES_MAX} bytes of text")]
    TooLarge,
}

impl Memory {
    /// A memory of these cells, with what was stored of it, by group. What is not
    /// declared any more, or of another type, is left out.
    pub fn of(cells: &[Cell], stored: impl Iterator<Item = (String, Vec<Entry>)>) -> Self {
        let mut memory = Self {
            cells: cells.to_vec(),
            ..Self::default()
        };
        for (group, entries) in stored.take(GROUPS_MAX) {
            memory.changes += 1;
            let entries = memory.fitted(entries);
            let changed = memory.changes;
            memory.groups.insert(group, Remembered { entries, changed });
        }
        memory
    }

    /// Takes another version's cells over; what fits them stays.
    pub fn declare(&mut self, cells: &[Cell]) {
        if self.cells == cells {
            return;
        }
        self.cells = cells.to_vec();
        let mut groups = std::mem::take(&mut self.groups);
        for remembered in groups.values_mut() {
            remembered.entries = self.fitted(std::mem::take(&mut remembered.entries));
        }
        self.groups = groups;
    }

    /// What is remembered of a group; of a reflex without groups, that named `""`.
    pub fn recall(&self, group: &str) -> &[Entry] {
        self.groups.get(group).map_or(&[], |known| &known.entries)
    }

    /// Whether these entries may be remembered.
    ///
    /// # Errors
    /// [`InvalidMemory`].
    pub fn check(&self, entries: &[Entry]) -> Result<(), InvalidMemory> {
        let mut bytes = 0;
        for (place, entry) in entries.iter().enumerate() {
            let cell = self.cells.iter().find(|cell| cell.name == entry.name);
            let is_double = entries.iter().take(place).any(|e| e.name == entry.name);
            if is_double || cell.is_none_or(|cell| cell.of != scalar(&entry.value)) {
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

    /// Remembers these from now on; gives back the group that was forgotten for it.
    pub fn remember(&mut self, group: &str, entries: Vec<Entry>) -> Option<String> {
        self.changes += 1;
        let changed = self.changes;
        if let Some(known) = self.groups.get_mut(group) {
            *known = Remembered { entries, changed };
            return None;
        }
        let oldest = (self.groups.len() >= GROUPS_MAX)
            .then(|| self.groups.iter().min_by_key(|(_, known)| known.changed))
            .flatten()
            .map(|(oldest, _)| oldest.clone());
        if let Some(oldest) = &oldest {
            self.groups.remove(oldest);
            self.forgotten += 1;
        }
        self.groups
            .insert(group.to_owned(), Remembered { entries, changed });
        oldest
    }

    /// Forgets all groups.
    pub fn clear(&mut self) {
        self.groups.clear();
    }

    /// How many groups there are.
    pub fn groups(&self) -> usize {
        self.groups.len()
    }

    /// How many groups made room for new ones, since the mesh began.
    pub const fn forgotten(&self) -> u64 {
        self.forgotten
    }

    fn fitted(&self, entries: Vec<Entry>) -> Vec<Entry> {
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

/// The value as another type, where that holds it exactly.
fn converted(value: Value, of: Scalar) -> Option<Value> {
    if scalar(&value) == of {
        return Some(value);
    }
    /// Whole numbers up to here are the same as doubles.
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

/// One group's memory as it is stored.
pub(super) fn encode(entries: &[Entry]) -> Vec<u8> {
    // JSON has no word for what is not finite, and a cell that is not there is a case that
    // every rule has to know. Rules of our own compiler remember no such number.
    let is_serializable = |entry: &&Entry| !matches!(entry.value, Value::Real(n) if !n.is_finite());
    let entries: Vec<&Entry> = entries.iter().filter(is_serializable).collect();
    serde_json::to_vec(&entries).unwrap_or_default()
}

/// One group's memory as it was stored; none for what is unreadable.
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
    fn groups_are_apart_and_the_oldest_is_forgotten() {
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
    fn only_what_is_declared_is_remembered() {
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
    fn another_version_takes_over_what_fits_it() {
        let (int, uint) = (Scalar::Int, Scalar::Uint);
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
    fn what_is_stored_comes_back() {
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
        fn every_real_number_comes_back_to_the_bit(bits: u64) {
            let number = f64::from_bits(bits);
            prop_assume!(number.is_finite());
            let back = decode(&encode(&[entry("x", Value::Real(number))])).unwrap();
            let same = matches!(back[0].value, Value::Real(b) if b.to_bits() == bits);
            prop_assert!(same);
        }
    }
}
