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

/// Lines that are gathered before they are written, in bytes.
const GATHERED_MAX: usize = 256 * 1024;
/// How long it is only counted that something happened again.
const AGAIN_MS: u64 = 60_000;
/// How long closing may take for what can as well be left out.
const CLOSING: Duration = Duration::from_millis(300);
/// Records that are known again; each takes some sixty bytes.
const KNOWN_MAX: usize = 262_144;

/// History, as the writer's thread sees it. Passed to what [`History::note`] is given.
///
/// [`History::note`]: crate::History::note
pub struct Writer {
    files: Files,
    secrets: Secrets,
    /// Whole lines that are not in a file yet.
    lines: Vec<u8>,
    now_ms: u64,
    known: HashMap<Id, WrittenAt>,
    again: HashMap<Id, (u64, Again)>,
    /// Since when something in `again` waits.
    again_since_ms: Option<u64>,
    written: u64,
    cpu_budget: CpuBudget,
    /// Makes ids that nobody can find by guessing what they are of.
    salt: [u8; 32],
    /// Set once it is closed: until when the rest may take its time.
    closes_at: Option<Instant>,
    is_failing: bool,
    counters: Arc<Counters>,
}

/// When, and after how many bytes in all, a record was written.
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

    /// When the note was taken, in milliseconds since the epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// The id of these parts, in this order, for as long as this process writes: who
    /// reads the files cannot try texts until one fits.
    pub fn id(&self, parts: &[&[u8]]) -> Id {
        Id::of(&[&[&self.salt[..]], parts].concat())
    }

    /// Writes a record. With an id it is known from then on.
    pub fn write<R: Record>(&mut self, id: Option<Id>, record: &R) {
        let head = (R::KIND, self.now_ms, id);
        if !record::write(head, record, &mut self.lines) {
            return self.counters.lost.add(1);
        }
        self.counters.records.add(1);
        if let Some(id) = id {
            self.also_knows(id);
        }
        if self.lines.len() >= GATHERED_MAX {
            self.write_out();
        }
    }

    /// Knows what was written just now by this id as well.
    pub fn also_knows(&mut self, id: Id) {
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        let known = WrittenAt {
            at_ms: self.now_ms,
            written: self.written,
        };
        self.known.insert(id, known);
    }

    /// Whether a record of this id was written lately. One that lies in the older half
    /// of what is kept has to be written anew, so that it is not dropped before what
    /// refers to it.
    pub fn knows(&self, id: &Id) -> bool {
        let limits = self.files.limits();
        self.known.get(id).is_some_and(|known| {
            let age_ms = self.now_ms.saturating_sub(known.at_ms);
            Duration::from_millis(age_ms) < limits.age / 2
                && self.written - known.written < limits.bytes / 2
        })
    }

    /// Counts that something happened again of which there is a record, so that it needs
    /// none of its own. `event` names it, for who wants to look it up.
    pub fn again<R: Record>(&mut self, id: Id, event: &str) {
        let now_ms = self.now_ms;
        self.again_since_ms.get_or_insert(now_ms);
        let first = || Again::first::<R>(now_ms, event);
        let (last_ms, again) = self.again.entry(id).or_insert_with(|| (now_ms, first()));
        *last_ms = now_ms;
        again.count += 1;
    }

    /// Seals a text with its subject's key; `None`, with the reason in the log, when
    /// that cannot be.
    pub fn seal(&mut self, subject: &str, text: &str) -> Option<Sealed> {
        match self.secrets.seal(subject, text) {
            Ok(sealed) => Some(sealed),
            Err(error) => {
                self.fails(&error);
                None
            }
        }
    }

    /// Whether there is time for what can as well be left out: over any longer while
    /// a twentieth of one processor is spent on notes.
    pub fn has_time(&mut self) -> bool {
        let now = Instant::now();
        match self.closes_at {
            Some(closes_at) => now < closes_at,
            None => self.cpu_budget.has_some(now),
        }
    }

    /// Takes a note in.
    pub(crate) fn take(&mut self, now_ms: u64, note: impl FnOnce(&mut Self)) {
        // Counts of a file end where a clock was set back.
        self.now_ms = now_ms;
        let begun = Instant::now();
        note(self);
        self.cpu_budget.spend(begun.elapsed());
    }

    /// So many notes did not get here, or came to nothing.
    pub(crate) fn lose(&mut self, count: u64) {
        if count == 0 {
            return;
        }
        let head = (LOST, self.now_ms, None);
        record::write(head, &Lost { count }, &mut self.lines);
    }

    /// A note broke off.
    pub(crate) fn fail(&mut self) {
        self.counters.lost.add(1);
        self.lose(1);
    }

    /// Whether counts wait to be written.
    pub(crate) fn has_counts(&self) -> bool {
        !self.again.is_empty()
    }

    /// Brings to the files what is due; `is_quiet`: everything, since nothing more
    /// comes for now.
    pub(crate) fn settle(&mut self, now_ms: u64, is_quiet: bool) {
        self.now_ms = now_ms;
        let is_due = |since: u64| now_ms.saturating_sub(since) >= AGAIN_MS;
        if is_quiet || self.again_since_ms.is_some_and(is_due) {
            self.again_since_ms = None;
            for (id, (last_ms, again)) in std::mem::take(&mut self.again) {
                record::write((AGAIN, last_ms, Some(id)), &again, &mut self.lines);
            }
        }
        self.write_out();
        // A key that was destroyed is not used for longer than this.
        self.secrets.let_go();
    }

    /// Drops what is too old, also when nothing is written.
    pub(crate) fn drop_old(&mut self, now_ms: u64) {
        if let Err(error) = self.files.make_room(0, now_ms) {
            self.fails(&error);
        }
        self.counters.bytes.set(self.files.bytes());
    }

    /// From now on what can be left out may take no more than a moment in all.
    pub(crate) fn hurry(&mut self) {
        self.closes_at = Some(Instant::now() + CLOSING);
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
                // What was known may be among them.
                self.known.clear();
                self.fails(&error);
            }
        }
        self.written += self.lines.len() as u64;
        self.counters.bytes.set(self.files.bytes());
        self.lines.clear();
    }

    fn fails(&mut self, error: &io::Error) {
        if !self.is_failing {
            tracing::warn!(%error, "cannot write history; run `kgents check`");
        }
        self.is_failing = true;
    }
}
