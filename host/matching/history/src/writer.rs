//! The writer thread's state: appends a record as a line, or counts it as a repeat of an
//! earlier one.

use crate::counters::Counters;
use crate::cpu_budget::CpuBudget;
use crate::files::{Files, Limits};
use crate::record::{self, AGAIN, Again, Id, LOST, Lost, Record};
use crate::secret::{Sealed, Secrets, no_random};
use ring::rand::{SecureRandom as _, SystemRandom};
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Size of the write buffer in bytes.
const BUFFER_BYTES_MAX: usize = 256 * 1024;
/// How long repeats are counted in memory before the count is written.
const REPEAT_FLUSH_MS: u64 = 60_000;
/// Time allowed for optional work during shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(300);
/// Maximum number of ids kept for recognising repeats. Each takes about 60 bytes.
const KNOWN_MAX: usize = 262_144;

/// The writer thread's state, which the closures given to [`History::note`] receive.
///
/// [`History::note`]: crate::History::note
pub struct Writer {
    files: Files,
    secrets: Secrets,
    /// Complete lines that are not written yet.
    lines: Vec<u8>,
    now_ms: u64,
    known: HashMap<Id, WrittenAt>,
    again: HashMap<Id, (u64, Again)>,
    /// The time of the oldest unwritten repeat.
    again_since_ms: Option<u64>,
    written: u64,
    cpu_budget: CpuBudget,
    /// Salts the ids, so that a guessed text cannot be confirmed.
    salt: [u8; 32],
    /// The deadline for optional work, set at shutdown.
    closes_at: Option<Instant>,
    is_failing: bool,
    counters: Arc<Counters>,
}

/// Repeats of one record.
pub(crate) struct Repeats {
    pub(crate) count: u64,
    pub(crate) last_ms: u64,
    first_ms: u64,
    first_event: String,
}

impl Repeats {
    pub(crate) fn one(event: &str, at_ms: u64) -> Self {
        Self {
            count: 1,
            last_ms: at_ms,
            first_ms: at_ms,
            first_event: event.to_owned(),
        }
    }
}

/// The time and total byte offset at which a record was written.
struct WrittenAt {
    at_ms: u64,
    written: u64,
}

impl Writer {
    pub(crate) fn open(
        dir: &Path,
        limits: Limits,
        now_ms: u64,
        counters: Arc<Counters>,
    ) -> io::Result<Self> {
        let files = Files::open(dir, limits, now_ms)?;
        let mut salt = [0; 32];
        SystemRandom::new().fill(&mut salt).map_err(no_random)?;
        counters.bytes.set(files.bytes());
        Ok(Self {
            files,
            secrets: Secrets::of(dir),
            lines: Vec::new(),
            now_ms,
            known: HashMap::new(),
            again: HashMap::new(),
            again_since_ms: None,
            written: 0,
            cpu_budget: CpuBudget::new(Instant::now()),
            salt,
            closes_at: None,
            is_failing: false,
            counters,
        })
    }

    /// Returns when the current note was queued, in milliseconds since the epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Hashes `parts` to an id, with a per-process salt so that a reader of the files cannot
    /// confirm a guessed text.
    pub fn id(&self, parts: &[&[u8]]) -> Id {
        Id::of(&[&[&self.salt[..]], parts].concat())
    }

    /// Writes a record. With an id, [`Writer::has_recent_record`] recognises its repeats.
    pub fn write<R: Record>(&mut self, id: Option<Id>, record: &R) {
        if !record::write(R::KIND, self.now_ms, id, record, &mut self.lines) {
            return self.counters.lost.add(1);
        }
        self.counters.records.add(1);
        if let Some(id) = id {
            self.add_alias(id);
        }
        if self.lines.len() >= BUFFER_BYTES_MAX {
            self.write_out();
        }
    }

    /// Registers another id for the record that was just written.
    pub fn add_alias(&mut self, id: Id) {
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        let known = WrittenAt {
            at_ms: self.now_ms,
            written: self.written,
        };
        self.known.insert(id, known);
    }

    /// Whether a record with this id was written recently. A record in the older half of the
    /// retention window does not count, so that it is rewritten before it expires and orphans its
    /// repeats.
    pub fn has_recent_record(&self, id: &Id) -> bool {
        let limits = self.files.limits();
        self.known.get(id).is_some_and(|known| {
            let age_ms = self.now_ms.saturating_sub(known.at_ms);
            Duration::from_millis(age_ms) < limits.age / 2
                && self.written - known.written < limits.bytes / 2
        })
    }

    /// Counts a repeat of the record `id`. `event` is the repeat's audit event.
    pub fn again<R: Record>(&mut self, id: Id, event: &str) {
        self.add_repeats::<R>(id, &Repeats::one(event, self.now_ms));
    }

    pub(crate) fn add_repeats<R: Record>(&mut self, id: Id, repeats: &Repeats) {
        self.again_since_ms.get_or_insert(repeats.first_ms);
        let first = || (0, Again::first::<R>(repeats.first_ms, &repeats.first_event));
        let (last_ms, again) = self.again.entry(id).or_insert_with(first);
        *last_ms = repeats.last_ms;
        again.count += repeats.count;
    }

    /// Encrypts a text with its subject's key. Logs a failure and returns `None`.
    pub fn seal(&mut self, subject: &str, text: &str) -> Option<Sealed> {
        match self.secrets.seal(subject, text) {
            Ok(sealed) => Some(sealed),
            Err(error) => {
                self.log_failure(&error);
                None
            }
        }
    }

    /// Whether there is time for optional work. On average, notes get a twentieth of a core.
    pub fn has_time(&mut self) -> bool {
        let now = Instant::now();
        match self.closes_at {
            Some(closes_at) => now < closes_at,
            None => self.cpu_budget.has_time_left(now),
        }
    }

    /// Runs a note, and charges its time to the CPU budget.
    pub(crate) fn take(&mut self, now_ms: u64, note: impl FnOnce(&mut Self)) {
        // Use the note's own time, even if the clock went back.
        self.now_ms = now_ms;
        let begun = Instant::now();
        note(self);
        self.cpu_budget.spend(begun.elapsed());
    }

    /// Writes a count of dropped notes.
    pub(crate) fn lose(&mut self, count: u64) {
        if count == 0 {
            return;
        }
        record::write(LOST, self.now_ms, None, &Lost { count }, &mut self.lines);
    }

    /// Counts a note that panicked.
    pub(crate) fn fail(&mut self) {
        self.counters.lost.add(1);
        self.lose(1);
    }

    /// Whether repeat counts are waiting to be written.
    pub(crate) fn has_counts(&self) -> bool {
        !self.again.is_empty()
    }

    /// Writes the buffered lines and the repeat counts that are due; all counts if `is_quiet`.
    pub(crate) fn settle(&mut self, now_ms: u64, is_quiet: bool) {
        self.now_ms = now_ms;
        let is_due = |since: u64| now_ms.saturating_sub(since) >= REPEAT_FLUSH_MS;
        if is_quiet || self.again_since_ms.is_some_and(is_due) {
            self.again_since_ms = None;
            for (id, (last_ms, again)) in std::mem::take(&mut self.again) {
                record::write(AGAIN, last_ms, Some(id), &again, &mut self.lines);
            }
        }
        self.write_out();
        // Drop the cached keys, so that a destroyed key is no longer used.
        self.secrets.clear_key_cache();
    }

    /// Deletes expired files, even while nothing is written.
    pub(crate) fn drop_old(&mut self, now_ms: u64) {
        if let Err(error) = self.files.make_room(0, now_ms) {
            self.log_failure(&error);
        }
        self.counters.bytes.set(self.files.bytes());
    }

    /// Starts the shutdown deadline for optional work.
    pub(crate) fn start_shutdown_deadline(&mut self) {
        self.closes_at = Some(Instant::now() + SHUTDOWN_GRACE);
    }

    fn write_out(&mut self) {
        if self.lines.is_empty() {
            return;
        }
        match self.files.append(&self.lines, self.now_ms) {
            Ok(()) => self.is_failing = false,
            Err(error) => {
                let lines = self.lines.iter().filter(|byte| **byte == b'\n');
                self.counters.lost.add(lines.count() as u64);
                // The lost lines may include known records.
                self.known.clear();
                self.log_failure(&error);
            }
        }
        self.written += self.lines.len() as u64;
        self.counters.bytes.set(self.files.bytes());
        self.lines.clear();
    }

    fn log_failure(&mut self, error: &io::Error) {
        if !self.is_failing {
            tracing::warn!(%error, "cannot write history; run `kgents check`");
        }
        self.is_failing = true;
    }
}
