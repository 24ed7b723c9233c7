//! The handle for submitting records, and the writer thread's loop.

use crate::counters::{Counters, Counts};
use crate::files::Limits;
use crate::queue::{Note, Queue, Take};
use crate::record::{Id, Record};
use crate::writer::Writer;
use smallvec::SmallVec;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// Nice value of the writer thread: half way to the lowest priority.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;
/// How long queued writes (notes) are batched before they are processed.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval for deleting expired files while idle.
const DROP_EVERY: Duration = Duration::from_secs(60 * 60);

/// A handle for writing history. Cheap to clone. The writer stops when the last clone is dropped, or
/// on [`History::close`].
#[derive(Clone)]
pub struct History(Arc<Inner>);

struct Inner {
    queue: Arc<Queue>,
    now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    counters: Arc<Counters>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl History {
    /// Opens or creates the folder, applies the retention limits, and starts the writer thread.
    /// `now_ms` returns milliseconds since the epoch.
    ///
    /// # Errors
    /// When the folder cannot be created or read, or the thread cannot be spawned.
    pub fn open(
        dir: &Path,
        limits: Limits,
        now_ms: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let now_ms: Arc<dyn Fn() -> u64 + Send + Sync> = Arc::new(now_ms);
        let queue = Arc::new(Queue::default());
        let counters = Arc::new(Counters::default());
        let writer = Writer::open(dir, limits, now_ms(), Arc::clone(&counters))?;
        let waiting = Arc::clone(&queue);
        let clock = Arc::clone(&now_ms);
        let thread = std::thread::Builder::new()
            .name("history".to_owned())
            .spawn(move || write(&waiting, writer, &*clock))?;
        Ok(Self(Arc::new(Inner {
            queue,
            now_ms,
            counters,
            thread: Mutex::new(Some(thread)),
        })))
    }

    /// Queues `take` to run on the writer thread. Never blocks: if the queue is full, the note is
    /// dropped and counted.
    pub fn note(&self, take: impl FnOnce(&mut Writer) + Send + 'static) {
        self.push(Box::new(|writer, _| take(writer)), None);
    }

    /// Like [`Self::note`], for a record that often repeats. While a note with the same `key` is queued,
    /// this only counts a repeat with the audit event `event`, and does not call `make_note`. The note
    /// returns the id of its record.
    pub fn note_or_count<R: Record, N>(
        &self,
        key: &[&str],
        event: &str,
        make_note: impl FnOnce() -> N,
    ) where
        N: FnOnce(&mut Writer) -> Id + Send + 'static,
    {
        let mut joined = SmallVec::<u8, 256>::new();
        for part in key {
            joined.extend(part.as_bytes());
            // No text has this byte.
            joined.push(0xff);
        }
        if self.0.queue.count_repeat(&joined, event, (self.0.now_ms)()) {
            return;
        }
        let take = make_note();
        let take: Take = Box::new(|writer, repeats| {
            let id = take(writer);
            if let Some(repeats) = repeats {
                writer.add_repeats::<R>(id, &repeats);
            }
        });
        self.push(take, Some(&joined));
    }

    fn push(&self, take: Take, key: Option<&[u8]>) {
        let note = Note {
            at_ms: (self.0.now_ms)(),
            take,
            repeats: None,
        };
        if !self.0.queue.push(note, key) {
            self.0.counters.lost.add(1);
        }
    }

    /// Queues a record.
    pub fn record<R: Record + Send + 'static>(&self, record: R) {
        self.note(move |writer| writer.write(None, &record));
    }

    /// Returns the statistics so far.
    pub fn counts(&self) -> Counts {
        self.0.counters.counts()
    }

    /// Returns a function that reads the statistics without keeping the history open.
    pub fn counter(&self) -> impl Fn() -> Counts + Send + Sync + 'static {
        let counters = Arc::clone(&self.0.counters);
        move || counters.counts()
    }

    /// Writes the queued notes and rejects later ones. Blocks for a few milliseconds.
    pub fn close(&self) {
        self.0.close();
    }
}

impl Inner {
    fn close(&self) {
        self.queue.close();
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take()
            // A note on the writer thread may drop the last clone; it must not join itself.
            && thread.thread().id() != std::thread::current().id()
        {
            // A panic on the writer thread has already been logged.
            let _ = thread.join();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

fn write(queue: &Queue, mut writer: Writer, now_ms: &dyn Fn() -> u64) {
    // On other systems, `nice` affects the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of the history writer");
    }
    loop {
        let timeout = if writer.has_counts() {
            PAUSE
        } else {
            DROP_EVERY
        };
        let batch = queue.take(timeout);
        let is_quiet = batch.notes.is_empty();
        if batch.is_closed {
            writer.start_shutdown_deadline();
        }
        writer.lose(batch.lost);
        for Note {
            at_ms,
            take,
            repeats,
        } in batch.notes
        {
            let run = AssertUnwindSafe(|| writer.take(at_ms, |writer| take(writer, repeats)));
            if std::panic::catch_unwind(run).is_err() {
                tracing::error!("a history write panicked and was dropped");
                writer.fail();
            }
        }
        writer.settle(now_ms(), is_quiet || batch.is_closed);
        if batch.is_closed {
            return;
        }
        if is_quiet {
            writer.drop_old(now_ms());
        } else {
            queue.gather(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Id;
    use crate::{HistoryLine, read};
    use serde::{Deserialize, Serialize};
    use std::sync::mpsc;
    use std::time::Instant;

    /// Far above any real wait: a test fails instead of hanging.
    const TIMEOUT: Duration = Duration::from_secs(60);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Seen(String);

    impl Record for Seen {
        const KIND: &'static str = "seen/1";
    }

    fn seen(what: &str) -> Seen {
        Seen(what.to_owned())
    }

    fn open(dir: &tempfile::TempDir, limits: Limits) -> History {
        History::open(dir.path(), limits, || 1_000).unwrap()
    }

    /// Summarises each line in the folder.
    fn read_summary(dir: &tempfile::TempDir) -> Vec<String> {
        let short = |line| match line {
            HistoryLine::Record(entry) => entry.get::<Seen>().unwrap().unwrap().0,
            HistoryLine::Again { again, .. } => format!("{} more, as {}", again.count, again.event),
            HistoryLine::Lost { count, .. } => format!("{count} lost"),
        };
        let line = read(dir.path()).unwrap();
        line.map(|line| short(line.unwrap())).collect()
    }

    #[test]
    fn repeats_are_counted_instead_of_written() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        for event in ["e1", "e2", "e3"] {
            history.note(move |writer| {
                let id = Id::of(&[b"question"]);
                if writer.has_recent_record(&id) {
                    writer.again::<Seen>(id, event);
                } else {
                    writer.write(Some(id), &seen(event));
                }
            });
        }
        history.record(seen("other"));
        history.close();
        history.record(seen("too late"));
        assert_eq!(read_summary(&dir), ["e1", "other", "2 more, as e2"]);
        let counts = history.counts();
        assert_eq!((counts.records, counts.lost), (2, 1));
        assert!(counts.bytes > 0);
    }

    #[test]
    fn repeats_of_a_queued_note_are_counted_and_take_no_room() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        let (begun, is_begun) = mpsc::channel();
        let (go_on, may_go_on) = mpsc::channel();
        history.note(move |_| {
            begun.send(()).unwrap();
            may_go_on.recv().unwrap();
        });
        is_begun.recv_timeout(TIMEOUT).unwrap();
        let note = |key: [&'static str; 2], event: &str| {
            history.note_or_count::<Seen, _>(&key, event, || {
                move |writer| {
                    let id = Id::of(&key.map(str::as_bytes));
                    writer.write(Some(id), &seen(&key.join("+")));
                    id
                }
            });
        };
        note(["a", "bc"], "first");
        note(["ab", "c"], "other");
        (0..20_000).for_each(|number| note(["a", "bc"], &format!("e{number}")));
        go_on.send(()).unwrap();
        history.close();
        note(["a", "bc"], "too late");
        assert_eq!(read_summary(&dir), ["a+bc", "ab+c", "20000 more, as e0"]);
        assert_eq!(history.counts().lost, 1);
    }

    #[test]
    fn a_full_queue_drops_and_counts_notes() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        let (begun, is_begun) = mpsc::channel();
        let (go_on, may_go_on) = mpsc::channel();
        history.note(move |_| {
            begun.send(()).unwrap();
            may_go_on.recv().unwrap();
        });
        is_begun.recv_timeout(TIMEOUT).unwrap();
        // The writer is busy, and callers do not wait for it.
        let deadline = Instant::now() + TIMEOUT;
        while history.counts().lost < 5 {
            assert!(Instant::now() < deadline, "nothing was dropped");
            history.note(|_| {});
        }
        go_on.send(()).unwrap();
        history.close();
        assert_eq!(read_summary(&dir), ["5 lost"]);
    }

    #[test]
    fn a_panicking_note_does_not_affect_others() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        history.note(|_| panic!("a bug"));
        history.record(seen("after"));
        // The last clone is dropped on the writer thread.
        let (kept, is_kept) = mpsc::channel();
        let last = history.clone();
        history.note(move |_| {
            is_kept.recv().unwrap();
            drop(last);
        });
        let waiting = Arc::downgrade(&history.0);
        drop(history);
        kept.send(()).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        while waiting.strong_count() > 0 || read_summary(&dir).len() < 2 {
            assert!(Instant::now() < deadline, "the writer never finished");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(read_summary(&dir), ["1 lost", "after"]);
    }

    #[test]
    fn a_repeated_record_is_rewritten_before_it_expires() {
        let dir = tempfile::tempdir().unwrap();
        let limits = Limits {
            bytes: 16_000,
            ..Limits::default()
        };
        let history = open(&dir, limits);
        let popular = Id::of(&[b"popular"]);
        for _ in 0..200 {
            history.note(move |writer| {
                if !writer.has_recent_record(&popular) {
                    writer.write(Some(popular), &seen("popular"));
                }
                writer.write(None, &seen(&"x".repeat(400)));
                writer.settle(1_000, true);
            });
        }
        history.close();
        let summary = read_summary(&dir);
        assert!(summary.len() < 40, "{}", summary.len());
        let first = summary.iter().position(|one| one == "popular");
        assert!(first.is_some_and(|first| first < 20), "{summary:?}");
    }
}
