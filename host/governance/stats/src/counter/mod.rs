//! Keeps the totals up to date with the audit trail.
//!
//! The reader that follows the log offers each record from memory. It must never wait, so an offer
//! is ignored while the totals are in use or behind, and the record is read from the trail later.

mod days;
mod reader;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use kgents_audit::{Bookmark, Log, Position, Record};
use kgents_storage_api::Documents;
use parking_lot::Mutex;

use crate::day::{DAY_MINUTES, Day, MINUTE_MS};
use crate::error::Error;
use days::{Days, Index};
use reader::Reader;

pub(crate) const DAY_MS: u64 = DAY_MINUTES * MINUTE_MS;
/// Records between two releases of the lock; they take tens of milliseconds.
const BATCH: usize = 4096;
/// A start reads the records since the last save.
const SAVE_EVERY_MS: u64 = 5 * MINUTE_MS;
/// With more days than this in memory, such as during a rebuild, a save is due at once.
const OPEN_BYTES_MAX: usize = 8 << 20;
/// How long a question waits for records that have not been counted.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// The totals of one cluster's audit trail. Every method but [`Self::offer`] blocks.
pub struct Counter {
    pub(crate) log: Log,
    pub(crate) cluster: String,
    documents: Documents,
    state: Mutex<State>,
    /// The index after the last record that was offered.
    offered: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Absent before the first use, and after an error.
    reader: Option<Reader>,
    /// The time of the last save, and the size of the days that stayed in memory.
    saved: Option<(u64, usize)>,
}

/// The days at one moment.
pub(crate) struct Snapshot<'a> {
    counter: &'a Counter,
    /// Each day's [`Day::end`], and the day itself if it is in memory.
    pub days: BTreeMap<u64, (u64, Option<Arc<Day>>)>,
    /// The index of the first record that has not expired.
    pub first_kept: u64,
    pub is_complete: bool,
}

impl Counter {
    /// Creates a counter that stores its days in `documents`. It reads nothing yet.
    pub fn new(log: Log, cluster: &str, documents: Documents) -> Self {
        Self {
            log,
            cluster: cluster.to_owned(),
            documents,
            state: Mutex::default(),
            offered: u64::MAX.into(),
        }
    }

    /// Counts the durable record at `index`, which ends at `place`, if that needs no waiting.
    pub fn offer(&self, index: u64, record: &Record, place: Option<Bookmark>, now_ms: u64) {
        self.offered.store(index + 1, Relaxed);
        if let Some(mut state) = self.state.try_lock()
            && let Some(reader) = &mut state.reader
            && reader.next == index
            && reader.has_day_of(record)
            && reader
                .add((index, record, place), &self.cluster, now_ms)
                .is_err()
        {
            state.reader = None;
        }
    }

    /// Counts a batch of the records that were not offered, and saves if that is due. Returns whether
    /// more remain.
    pub fn update(&self, now_ms: u64) -> Result<bool, Error> {
        self.with_reader(|reader, saved| {
            // While every offer is taken, the next records will be offered too.
            let has_more = self.offered.load(Relaxed) != reader.next
                && self.read_batch(reader, self.log.records(), now_ms)?;
            let (saved_ms, saved_bytes) = saved.unwrap_or_default();
            let is_due = !has_more && saved_ms.abs_diff(now_ms) >= SAVE_EVERY_MS;
            if is_due || reader.days.open_bytes() > saved_bytes + OPEN_BYTES_MAX {
                // A save that fails is repeated at the next due time, and the totals stay in memory.
                *saved = Some((now_ms, reader.days.open_bytes()));
                let counted = reader.next.max(reader.days.index.counted);
                match reader
                    .days
                    .save(counted, self.first_kept(), now_ms / DAY_MS)
                {
                    Err(Error::Storage(error)) => {
                        tracing::warn!(%error, "cannot save the statistics")
                    }
                    other => other?,
                }
                let at_ms = if has_more { saved_ms } else { now_ms };
                *saved = Some((at_ms, reader.days.open_bytes()));
            }
            Ok(has_more)
        })
    }

    /// Discards all totals. They are counted again from the trail.
    pub fn rebuild(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        *state = State::default();
        days::discard(&self.documents)
    }

    /// Counts the records that are durable now, within a time limit, and returns the days.
    pub(crate) fn snapshot(&self, now_ms: u64) -> Result<Snapshot<'_>, Error> {
        let began = Instant::now();
        let end = self.log.records();
        loop {
            let snapshot = self.with_reader(|reader, _| {
                let has_more = self.read_batch(reader, end, now_ms)?;
                let is_last = !has_more || began.elapsed() > CATCH_UP_TIME;
                Ok(is_last.then(|| Snapshot {
                    counter: self,
                    days: reader.days.list(),
                    first_kept: self.first_kept(),
                    is_complete: !has_more,
                }))
            })?;
            if let Some(snapshot) = snapshot {
                return Ok(snapshot);
            }
        }
    }

    fn with_reader<T>(
        &self,
        work: impl FnOnce(&mut Reader, &mut Option<(u64, usize)>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut state = self.state.lock();
        let mut reader = match state.reader.take() {
            Some(reader) => reader,
            None => Reader::new(Days::open(&self.documents, |it| self.is_of_this_trail(it))?),
        };
        let result = work(&mut reader, &mut state.saved);
        match &result {
            Ok(_) | Err(Error::Audit(_)) => state.reader = Some(reader),
            Err(Error::Damaged(_)) => {
                state.saved = None;
                days::discard(&self.documents)?;
            }
            Err(_) => {}
        }
        // A question must get its turn between the batches of a rebuild.
        parking_lot::MutexGuard::unlock_fair(state);
        result
    }

    fn read_batch(&self, reader: &mut Reader, end: u64, now_ms: u64) -> Result<bool, Error> {
        reader.next = reader.next.max(self.first_kept());
        let count = BATCH.min(end.saturating_sub(reader.next) as usize);
        let from = Position::at(reader.next);
        let mut records = self.log.replay(from).resuming(reader.place);
        for _ in 0..count {
            let Some((position, record)) = records.next().transpose()? else {
                return Ok(false);
            };
            let next = (position.index(), &record, records.bookmark());
            reader.add(next, &self.cluster, now_ms)?;
        }
        Ok(reader.next < end)
    }

    /// Whether the trail has the last event that was counted. A restore can have replaced it.
    fn is_of_this_trail(&self, index: &Index) -> Result<bool, Error> {
        let Some((at, name)) = &index.last_event else {
            return Ok(false);
        };
        let found = self.log.replay(Position::at(*at)).next().transpose()?;
        let is_same = found.is_some_and(|(it, record)| it.index() == *at && record.event() == name);
        Ok(is_same && index.counted <= self.log.records())
    }

    fn first_kept(&self) -> u64 {
        self.log.segments().first().map_or(0, |it| it.first)
    }
}

impl Snapshot<'_> {
    /// The day of this number, if it has calls.
    pub fn day(&self, number: u64) -> Result<Option<Arc<Day>>, Error> {
        match self.days.get(&number) {
            Some((end, _)) if *end <= self.first_kept => Ok(None),
            Some((_, None)) => match days::read_day(&self.counter.documents, number) {
                Err(damage @ Error::Damaged(_)) => self.counter.rebuild().and(Err(damage)),
                read => read.map(|day| Some(Arc::new(day))),
            },
            other => Ok(other.and_then(|(_, day)| day.clone())),
        }
    }
}
