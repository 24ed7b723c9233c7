//! The handle for submitting records, and the writer thread's loop.

use crate::counters::{Counters, Counts};
use crate::files::Limits;
use crate::queue::{Note, Queue};
use crate::record::Record;
use crate::writer::Writer;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// How much the thread stands back behind others: half way to the most.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;
/// How long notes gather before they are taken in together.
const PAUSE: Duration = Duration::from_millis(100);
/// How often it is looked for what has become too old.
const DROP_EVERY: Duration = Duration::from_secs(60 * 60);

/// The history that is written. Cheap to clone; it ends with the last clone, or with
/// [`History::close`].
#[derive(Clone)]
pub struct History(Arc<Inner>);

struct Inner {
    queue: Arc<Queue>,
    now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    counters: Arc<Counters>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl History {
    /// Begins a file in this folder, which is made if it is not there, and drops what
    /// is beyond the limits. `now_ms` tells milliseconds since the epoch.
    ///
    /// # Errors
    /// When the folder cannot be made or read, or the system gives no thread.
    pub fn open(
        dir: &Path,
        limits: Limits,
        now_ms: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let now_ms: Arc<dyn Fn() -> u64 + Send + Sync> = Arc::new(now_ms);
        let (queue, counters) = (Arc::new(Queue::default()), Arc::new(Counters::default()));
        let book = Writer::open(dir, limits, now_ms(), Arc::clone(&counters))?;
        let (waiting, clock) = (Arc::clone(&queue), Arc::clone(&now_ms));
        let thread = std::thread::Builder::new()
            .name("history".to_owned())
            .spawn(move || write(&waiting, book, &*clock))?;
        Ok(Self(Arc::new(Inner {
            queue,
            now_ms,
            counters,
            thread: Mutex::new(Some(thread)),
        })))
    }

    /// Takes a note: `take` runs on the writer's thread, soon, and writes what is
    /// worth it. Never waits; what finds no room is left out and counted.
    pub fn note(&self, take: impl FnOnce(&mut Writer) + Send + 'static) {
        let note = Note {
            at_ms: (self.0.now_ms)(),
            take: Box::new(take),
        };
        if !self.0.queue.push(note) {
            self.0.counters.lost.add(1);
        }
    }

    /// Notes a record as it is.
    pub fn record<R: Record + Send + 'static>(&self, record: R) {
        self.note(move |book| book.write(None, &record));
    }

    /// What was written so far.
    pub fn counts(&self) -> Counts {
        self.0.counters.counts()
    }

    /// Tells what was written so far, and does not keep the history open.
    pub fn counter(&self) -> impl Fn() -> Counts + Send + Sync + 'static {
        let counters = Arc::clone(&self.0.counters);
        move || counters.counts()
    }

    /// Writes what waits, and nothing that comes later. Blocks for some milliseconds.
    pub fn close(&self) {
        self.0.close();
    }
}

impl Inner {
    fn close(&self) {
        self.queue.close();
        let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take()
            // The last clone may be inside a note that is taken in just now.
            && thread.thread().id() != std::thread::current().id()
        {
            // A panic in it was logged when it happened.
            let _ = thread.join();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

fn write(queue: &Queue, mut book: Writer, now_ms: &dyn Fn() -> u64) {
    // Elsewhere than on Linux it would be that of the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of the history writer");
    }
    loop {
        let patience = if book.has_counts() { PAUSE } else { DROP_EVERY };
        let taken = queue.take(patience);
        let is_quiet = taken.notes.is_empty();
        if taken.is_closed {
            book.hurry();
        }
        book.lose(taken.lost);
        for Note { at_ms, take } in taken.notes {
            let taking = AssertUnwindSafe(|| book.take(at_ms, take));
            if std::panic::catch_unwind(taking).is_err() {
                tracing::error!("a history write panicked and was dropped");
                book.fail();
            }
        }
        book.settle(now_ms(), is_quiet || taken.is_closed);
        if taken.is_closed {
            return;
        }
        if is_quiet {
            book.drop_old(now_ms());
        } else {
            queue.gather(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Id;
    use crate::{Told, read};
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

    /// What lies in the folder, in short.
    fn told(dir: &tempfile::TempDir) -> Vec<String> {
        let short = |told| match told {
            Told::Record(entry) => entry.get::<Seen>().unwrap().unwrap().0,
            Told::Again { again, .. } => format!("{} more, as {}", again.count, again.event),
            Told::Lost { count, .. } => format!("{count} lost"),
        };
        let told = read(dir.path()).unwrap();
        told.map(|told| short(told.unwrap())).collect()
    }

    #[test]
    fn what_happens_again_is_counted_and_not_written_each_time() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        for event in ["e1", "e2", "e3"] {
            history.note(move |book| {
                let id = Id::of(&[b"question"]);
                if book.knows(&id) {
                    book.again::<Seen>(id, event);
                } else {
                    book.write(Some(id), &seen(event));
                }
            });
        }
        history.record(seen("other"));
        history.close();
        history.record(seen("too late"));
        assert_eq!(told(&dir), ["e1", "other", "2 more, as e2"]);
        let counts = history.counts();
        assert_eq!((counts.records, counts.lost), (2, 1));
        assert!(counts.bytes > 0);
    }

    #[test]
    fn what_finds_no_room_is_left_out_at_once_and_told() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        let (begun, is_begun) = mpsc::channel();
        let (go_on, told_to) = mpsc::channel();
        history.note(move |_| {
            begun.send(()).unwrap();
            told_to.recv().unwrap();
        });
        is_begun.recv_timeout(TIMEOUT).unwrap();
        // The writer is busy: nobody who takes a note waits for it.
        let deadline = Instant::now() + TIMEOUT;
        while history.counts().lost < 5 {
            assert!(Instant::now() < deadline, "nothing was dropped");
            history.note(|_| {});
        }
        go_on.send(()).unwrap();
        history.close();
        assert_eq!(told(&dir), ["5 lost"]);
    }

    #[test]
    fn a_note_that_panics_is_lost_alone() {
        let dir = tempfile::tempdir().unwrap();
        let history = open(&dir, Limits::default());
        history.note(|_| panic!("a bug"));
        history.record(seen("after"));
        // The last clone goes where it would have to wait for itself.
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
        while waiting.strong_count() > 0 || told(&dir).len() < 2 {
            assert!(Instant::now() < deadline, "the writer never finished");
            std::thread::yield_now();
        }
        assert_eq!(told(&dir), ["1 lost", "after"]);
    }

    #[test]
    fn a_record_is_written_anew_before_it_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let limits = Limits {
            bytes: 16_000,
            ..Limits::default()
        };
        let history = open(&dir, limits);
        let popular = Id::of(&[b"popular"]);
        for _ in 0..200 {
            history.note(move |book| {
                if !book.knows(&popular) {
                    book.write(Some(popular), &seen("popular"));
                }
                book.write(None, &seen(&"x".repeat(400)));
                book.settle(1_000, true);
            });
        }
        history.close();
        let told = told(&dir);
        assert!(told.len() < 40, "{}", told.len());
        let first = told.iter().position(|one| one == "popular");
        assert!(first.is_some_and(|first| first < 20), "{told:?}");
    }
}
