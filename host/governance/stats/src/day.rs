//! The totals of one UTC day, by time and key. Pure.
//!
//! A bucket holds its totals encoded, at about 15 bytes for each key. A call is appended, and the
//! bucket is compacted when it has doubled.

use std::collections::BTreeMap;
use std::ops::Range;

use kgents_audit::Bookmark;
use serde::{Deserialize, Serialize};

use crate::keys::Keys;
use crate::totals::Totals;

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const DAY_MINUTES: u64 = 24 * 60;
/// The width of buckets before yesterday. Every time zone's days begin at a multiple of it.
pub(crate) const QUARTER_HOUR: u64 = 15;
/// The widths in minutes that buckets are merged to.
const WIDTHS: [u64; 3] = [QUARTER_HOUR, 60, DAY_MINUTES];
/// A larger day merges its oldest buckets. This holds about 500,000 pairs of a minute and a key.
const BUCKET_BYTES_MAX: usize = if cfg!(test) { 32 << 10 } else { 8 << 20 };
const BOOKMARKS_MAX: usize = 8192;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Day {
    /// The index after the last record that it has counted.
    pub end: u64,
    pub keys: Keys,
    /// By their first minute of the day.
    buckets: BTreeMap<u64, Bucket>,
    /// For each of `WIDTHS`, the minute before which buckets are at least that wide.
    merged_until: [u64; 3],
    bucket_bytes: usize,
    /// Places in the trail near its calls, ascending.
    bookmarks: Vec<Bookmark>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Bucket {
    /// Covers the indices of its calls' records.
    pub records: Range<u64>,
    #[serde(with = "serde_bytes")]
    entries: Vec<u8>,
    compacted_bytes: usize,
}

impl Bucket {
    /// The numbers of its keys, with their totals. A key can occur more than once.
    pub fn entries(&self) -> impl Iterator<Item = (usize, Totals)> {
        let mut rest = self.entries.as_slice();
        std::iter::from_fn(move || {
            let entry;
            (entry, rest) = postcard::take_from_bytes(rest).ok()?;
            Some(entry)
        })
    }

    fn push(&mut self, key: usize, totals: &Totals) {
        // Encoding numbers into a `Vec` cannot fail.
        let _ = postcard::to_extend(&(key, totals), &mut self.entries);
    }

    fn compact(&mut self) {
        if self.entries.len() == self.compacted_bytes {
            return;
        }
        let mut sums = BTreeMap::<usize, Totals>::new();
        for (key, totals) in self.entries() {
            sums.entry(key).or_default().add(&totals);
        }
        self.entries.clear();
        sums.iter().for_each(|(key, sum)| self.push(*key, sum));
        self.entries.shrink_to_fit();
        self.compacted_bytes = self.entries.len();
    }

    fn cover(&mut self, records: Range<u64>) {
        self.records = if self.records.is_empty() {
            records
        } else {
            self.records.start.min(records.start)..self.records.end.max(records.end)
        };
    }
}

impl Day {
    /// Adds the totals of the record at `index`, whose call began in this minute of the day.
    pub fn add(&mut self, (index, minute): (u64, u64), key: u32, totals: &Totals) {
        let start = minute - minute % self.width_at(minute);
        let bucket = self.buckets.entry(start).or_default();
        self.bucket_bytes -= bucket.entries.len();
        bucket.cover(index..index + 1);
        bucket.push(key as usize, totals);
        if bucket.entries.len() > 2 * bucket.compacted_bytes + 1024 {
            bucket.compact();
        }
        self.bucket_bytes += bucket.entries.len();
        self.end = index + 1;
        // A day that is one bucket cannot shrink further. Its keys bound it.
        if self.bucket_bytes > BUCKET_BYTES_MAX && self.width_at(0) < DAY_MINUTES {
            self.shrink();
        }
    }

    /// The width in minutes of the bucket that has this minute.
    pub fn width_at(&self, minute: u64) -> u64 {
        let merged = WIDTHS.into_iter().zip(self.merged_until);
        let widths = merged.filter_map(|(width, until)| (minute < until).then_some(width));
        widths.max().unwrap_or(1)
    }

    /// Merges all minutes into quarter hours.
    pub fn drop_minutes(&mut self) {
        let [quarters, ..] = &mut self.merged_until;
        *quarters = DAY_MINUTES;
        self.merge();
    }

    /// Frees a quarter of the limit. Merges an hour at a time from the oldest, and the newest last.
    fn shrink(&mut self) {
        let newest = self.buckets.last_key_value().map_or(0, |(start, _)| *start);
        self.merge();
        while self.bucket_bytes > BUCKET_BYTES_MAX / 4 * 3 {
            match &mut self.merged_until {
                [quarters, ..] if *quarters + 60 <= newest => *quarters += 60,
                [_, hours, _] if *hours <= newest => *hours += 60,
                [.., day] if *day == 0 => *day = DAY_MINUTES,
                _ => return,
            }
            self.merge();
        }
    }

    /// Merges the buckets as `merged_until` says, and compacts them.
    pub fn merge(&mut self) {
        for (minute, bucket) in std::mem::take(&mut self.buckets) {
            let start = minute - minute % self.width_at(minute);
            let merge = |into: &mut Bucket| {
                into.cover(bucket.records.clone());
                into.entries.extend(&bucket.entries);
            };
            self.buckets
                .entry(start)
                .and_modify(merge)
                .or_insert(bucket);
        }
        self.buckets.values_mut().for_each(Bucket::compact);
        self.bucket_bytes = self.buckets.values().map(|it| it.entries.len()).sum();
    }

    /// The buckets, each with its first minute of the day.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, &Bucket)> {
        self.buckets.iter().map(|(start, bucket)| (*start, bucket))
    }

    pub fn add_bookmark(&mut self, bookmark: Bookmark) {
        if self.bookmarks.last().map(|it| it.index()) >= Some(bookmark.index()) {
            return;
        }
        if self.bookmarks.len() == BOOKMARKS_MAX {
            self.bookmarks = self.bookmarks.iter().step_by(2).copied().collect();
        }
        self.bookmarks.push(bookmark);
    }

    pub fn bookmarks(&self) -> &[Bookmark] {
        &self.bookmarks
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.bucket_bytes + self.keys.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A day with one call a minute for each of `keys`.
    fn busy_day(keys: u32) -> Day {
        let mut day = Day::default();
        let mut index = 0;
        let call = Totals {
            calls: 1,
            ..Totals::default()
        };
        for minute in 0..DAY_MINUTES {
            for key in 0..keys {
                day.add((index, minute), key, &call);
                index += 1;
            }
        }
        let entries = day.buckets().flat_map(|(_, bucket)| bucket.entries());
        assert_eq!(entries.map(|(_, it)| it.calls).sum::<u64>(), index);
        assert!(day.bucket_bytes <= BUCKET_BYTES_MAX);
        day
    }

    #[test]
    fn a_large_day_merges_its_oldest_buckets_and_keeps_every_call() {
        let widths = |keys| {
            let day = busy_day(keys);
            [0, DAY_MINUTES - 1].map(|minute| day.width_at(minute))
        };
        assert_eq!(widths(2), [1, 1]);
        assert_eq!(widths(10), [15, 1]);
        assert_eq!(widths(35), [60, 1]);
        assert_eq!(widths(200), [DAY_MINUTES; 2]);
    }
}
