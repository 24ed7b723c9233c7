//! Stores the days as documents, and keeps those that are changing in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kgents_storage_api::Documents;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::day::Day;
use crate::error::Error;

const INDEX: &str = "index";
/// Seeds the checksum, so that a document of another format is counted again.
const FORMAT: u32 = 1;

/// Describes the stored days. A day's number counts from the Unix epoch.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Index {
    /// The stored days have all records before this index. A day may have later ones.
    pub counted: u64,
    /// The index and name of an event. No stored day has a later one.
    pub last_event: Option<(u64, String)>,
    /// The start of the earliest event that the nucleus recorded.
    pub first_ms: Option<u64>,
    /// The days before this one have no minutes.
    minutes_from: u64,
    /// Each day's [`Day::end`].
    ends: BTreeMap<u64, u64>,
}

pub(super) struct Days {
    documents: Documents,
    pub index: Index,
    open: BTreeMap<u64, Arc<Day>>,
    changed: BTreeSet<u64>,
}

impl Days {
    /// Reads the index. Removes all days unless it `is_valid`.
    pub fn open(
        documents: &Documents,
        is_valid: impl FnOnce(&Index) -> Result<bool, Error>,
    ) -> Result<Self, Error> {
        let index = match read(documents, INDEX) {
            Err(Error::Damaged(_)) => None,
            other => other?,
        };
        let index = match index {
            Some(index) if is_valid(&index)? => index,
            _ => {
                tracing::debug!(
                    "counting the statistics again, since no stored index fits the trail"
                );
                discard(documents)?;
                for name in documents.list()? {
                    documents.remove(&name)?;
                }
                Index::default()
            }
        };
        Ok(Self {
            documents: documents.clone(),
            index,
            open: BTreeMap::new(),
            changed: BTreeSet::new(),
        })
    }

    /// Each day's [`Day::end`], and the day itself if it is in memory.
    pub fn list(&self) -> BTreeMap<u64, (u64, Option<Arc<Day>>)> {
        let stored = self.index.ends.iter();
        let stored = stored.map(|(number, end)| (*number, (*end, None)));
        let open = self.open.iter();
        let open = open.map(|(number, day)| (*number, (day.end, Some(Arc::clone(day)))));
        stored.chain(open).collect()
    }

    pub fn is_open(&self, number: u64) -> bool {
        self.open.contains_key(&number)
    }

    pub fn open_bytes(&self) -> usize {
        self.open.values().map(|day| day.bytes()).sum()
    }

    /// A day to change. Reads it, unless it is open.
    pub fn change(&mut self, number: u64, today: u64) -> Result<&mut Day, Error> {
        if !self.is_open(number) {
            // After a crash during a save, a day can be stored without being in the index.
            let mut day = if self.index.ends.contains_key(&number) {
                read_day(&self.documents, number)?
            } else {
                read(&self.documents, &name_of(number))?.unwrap_or_default()
            };
            if number + 1 < today {
                day.drop_minutes();
            }
            self.open.insert(number, Arc::new(day));
        }
        self.changed.insert(number);
        Ok(Arc::make_mut(self.open.entry(number).or_default()))
    }

    /// Stores the changed days as complete before the record `counted`, and removes those whose
    /// records have all expired. Only the last two days stay in memory.
    pub fn save(&mut self, counted: u64, first_kept: u64, today: u64) -> Result<(), Error> {
        let mut days = self.list();
        let yesterday = today.saturating_sub(1);
        let count = days.len();
        days.retain(|_, (end, _)| *end > first_kept);
        let ends: BTreeMap<_, _> = days
            .into_iter()
            .map(|(number, (end, _))| (number, end))
            .collect();
        for &number in ends.keys() {
            if (self.index.minutes_from..yesterday).contains(&number) && !self.is_open(number) {
                self.change(number, today)?;
            }
        }
        for (&number, day) in self.open.range_mut(..yesterday) {
            Arc::make_mut(day).drop_minutes();
            self.changed.insert(number);
        }
        if self.changed.is_empty() && ends.len() == count && counted == self.index.counted {
            return Ok(());
        }
        // INVARIANT: `last_event` is stored before the days, and `counted` after them.
        write(&self.documents, INDEX, &self.index)?;
        for (number, day) in &mut self.open {
            if self.changed.contains(number) {
                Arc::make_mut(day).merge();
                write(&self.documents, &name_of(*number), &**day)?;
            }
        }
        self.changed.clear();
        let is_recent = |number: &u64| (yesterday..=today).contains(number);
        self.open
            .retain(|number, _| is_recent(number) && ends.contains_key(number));
        self.index.counted = counted;
        self.index.minutes_from = yesterday;
        self.index.ends = ends;
        write(&self.documents, INDEX, &self.index)?;
        let kept: BTreeSet<_> = self
            .index
            .ends
            .keys()
            .map(|number| name_of(*number))
            .collect();
        for name in self.documents.list()? {
            if name != INDEX && !kept.contains(&name) {
                self.documents.remove(&name)?;
            }
        }
        Ok(())
    }
}

/// Makes the next [`Days::open`] remove all days.
pub(super) fn discard(documents: &Documents) -> Result<(), Error> {
    Ok(documents.remove(INDEX).map(drop)?)
}

/// Reads a day that the index lists.
pub(super) fn read_day(documents: &Documents, number: u64) -> Result<Day, Error> {
    let name = name_of(number);
    read(documents, &name)?.ok_or_else(|| Error::Damaged(documents.place(&name)))
}

/// A day's date, such as `2025-12-01`.
fn name_of(number: u64) -> String {
    let mut text = kgents_audit::timestamp(number * super::DAY_MS);
    text.truncate("2025-12-01".len());
    text
}

fn read<T: DeserializeOwned>(documents: &Documents, name: &str) -> Result<Option<T>, Error> {
    let Some(bytes) = documents.read(name)? else {
        return Ok(None);
    };
    let is_intact = |(body, sum): &(&[u8], &[u8; 4])| checksum(body) == **sum;
    let intact = bytes.split_last_chunk().filter(is_intact);
    let value = intact.and_then(|(body, _)| postcard::from_bytes(body).ok());
    let damaged = || Error::Damaged(documents.place(name));
    value.map(Some).ok_or_else(damaged)
}

fn write(documents: &Documents, name: &str, value: &impl Serialize) -> Result<(), Error> {
    let mut bytes = postcard::to_vec(value).map_err(std::io::Error::other)?;
    bytes.extend(checksum(&bytes));
    Ok(documents.write(name, &bytes)?)
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(FORMAT, bytes).to_le_bytes()
}
