//! The log's public handle: append, wait for durability, and read.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use crate::config::Config;
use crate::disk::Disk;
use crate::error::Error;
use crate::frame;
use crate::keys::Keys;
use crate::note::{Head, NoteSigner, VerifierKey};
use crate::position::Position;
use crate::queue::Shared;
use crate::record::{Record, RecordSummary};
use crate::recovery::{Recovery, recover};
use crate::replay::Replay;
use crate::retention::{self, Segment};
use crate::segment::{Part, file_name};
use crate::store::Spans;
use crate::writer::Writer;

/// The log. Clones are the same log. When the last is dropped, what was
/// appended is written and signed, which [`Log::close`] does with an answer.
#[derive(Clone)]
pub struct Log {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    keys: Keys,
    disk: Arc<dyn Disk>,
    spans: Spans,
    signer: NoteSigner,
    seal: Arc<AtomicBool>,
    first_kept: AtomicU64,
    writer: Writer,
}

impl Log {
    /// Opens the log on `disk`, or makes one. Reads the last segment through,
    /// cuts what a crash left half-written, and starts the writer's thread.
    ///
    /// # Errors
    /// [`Error::Config`], [`Error::KeyChanged`], [`Error::Corrupt`] if
    /// something was changed or damaged, or what the disk says.
    pub fn open(
        disk: Arc<dyn Disk>,
        config: Config,
        keys: Keys,
    ) -> Result<(Self, Recovery), Error> {
        let head_ms = config.head_ms;
        let buffer_bytes = config.buffer_bytes;
        let origin = config.origin();
        let (mut store, recovery) = recover(&disk, config, &keys)?;
        let signer = NoteSigner::new(&origin, keys.signer()).ok_or(Error::Closed)?;
        let first_kept = retention::first_kept(&*disk, Some(signer.verifier()))?.into();
        let seal = Arc::clone(&store.seal);
        // What a crash left unsigned is signed before anything is added, so
        // that records of two runs never lie there unsigned together.
        if store.count() > 0
            && let Err(failure) = store.sign()
        {
            let error = Error::from(failure);
            tracing::warn!(code = error.code(), %error, "cannot write the audit head");
        }
        let spans = store.spans();
        let shared = Arc::new(Shared::new(&store, buffer_bytes));
        let writer = Writer::start(Arc::clone(&shared), store, head_ms)?;
        let inner = Inner {
            shared,
            keys,
            disk,
            spans,
            signer,
            seal,
            first_kept,
            writer,
        };
        let log = Self {
            inner: Arc::new(inner),
        };
        Ok((log, recovery))
    }

    /// Puts a record into the log's order, without waiting for the disk: it
    /// is written with the next group. Never blocks for longer than another
    /// append takes to copy its bytes.
    ///
    /// # Errors
    /// [`Error::Record`] if it cannot be kept, [`Error::Full`] if
    /// `Config::buffer_bytes` wait for the disk (an error and not a wait,
    /// since this may run on a thread that others need; the caller knows
    /// whether to shed the request or to try again), [`Error::Closed`].
    pub fn append(&self, record: &Record) -> Result<Position, Error> {
        let mut payload = Vec::with_capacity(1024);
        record.encode(&mut payload)?;
        let mut framed = Vec::with_capacity(payload.len().saturating_add(frame::PREFIX_BYTES));
        frame::encode_record(&payload, &mut framed);
        let (index, group) = self
            .inner
            .shared
            .append(&framed, RecordSummary::of(record))?;
        Ok(Position { index, group })
    }

    /// Returns once the record at `position` is on the disk.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::DiskFailed`] or [`Error::Displaced`] if it
    /// could not be written. It is then not in the log, nor is anything appended
    /// after it before the failure was known, so nothing overtakes it;
    /// appending again is right.
    /// (Only if the machine crashes before the disk has taken anything again
    /// may it be found, like any record under way at a crash.)
    /// [`Error::Closed`] if the writer ended before.
    pub fn durable(&self, position: Position) -> impl Future<Output = Result<(), Error>> + use<> {
        let shared = Arc::clone(&self.inner.shared);
        async move {
            shared.want(position.group);
            loop {
                if let Some(outcome) = shared.outcome(position.group) {
                    return outcome;
                }
                let mut resolved = pin!(shared.resolved(position.group));
                // Listening first, looking then: what happens between is seen.
                resolved.as_mut().enable();
                if let Some(outcome) = shared.outcome(position.group) {
                    return outcome;
                }
                resolved.await;
                if let Some(outcome) = shared.outcome(position.group) {
                    // The writer woke one; the others are woken from here, on
                    // a thread of their own runtime, which costs no system call.
                    shared.wake_the_others(position.group);
                    return outcome;
                }
            }
        }
    }

    /// The durable records from `from` on, in order, as of now.
    #[must_use]
    pub fn replay(&self, from: Position) -> Replay {
        let spans = self.inner.spans.lock();
        let spans = spans.unwrap_or_else(PoisonError::into_inner).clone();
        let from = Position::at(
            from.index()
                .max(self.inner.first_kept.load(Ordering::Relaxed)),
        );
        Replay::new(Arc::clone(&self.inner.disk), spans, from)
    }

    /// Deletes the records before `index`, in whole segments, and returns the first one left. The
    /// log goes on, but no longer passes [`verify`](fn@crate::verify). Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn discard_before(&self, index: u64) -> Result<u64, Error> {
        let spans = self.inner.spans.lock();
        let spans = spans.unwrap_or_else(PoisonError::into_inner).clone();
        let first = crate::discard::before(&*self.inner.disk, &spans, index)?;
        for span in spans.iter().take_while(|span| span.first < first) {
            // It is absent if it was discarded before.
            let _ = self
                .inner
                .disk
                .remove(&file_name(span.number, Part::Leaves));
        }
        Ok(first)
    }

    /// The segments that have not expired, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<Segment> {
        let spans = self
            .inner
            .spans
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let ends = spans
            .iter()
            .skip(1)
            .map(|next| Some(next.first))
            .chain([None]);
        let all = spans.iter().zip(ends).map(|(span, end)| Segment {
            number: span.number,
            first: span.first,
            end,
        });
        let kept = self.inner.first_kept.load(Ordering::Relaxed);
        all.filter(|segment| segment.first >= kept && segment.end != Some(segment.first))
            .collect()
    }

    /// When a segment's last head was signed, in milliseconds since the epoch. Blocks.
    ///
    /// # Errors
    /// When its heads cannot be read.
    pub fn signed_ms(&self, segment: u64) -> Result<Option<u64>, Error> {
        retention::signed_ms(self.disk(), segment, self.inner.signer.verifier())
    }

    /// Has the next write begin a new segment.
    pub fn seal(&self) {
        self.inner.seal.store(true, Ordering::Relaxed);
    }

    /// Deletes the records before `index`, where a segment must begin. The rest stays verifiable.
    /// Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn expire_before(&self, index: u64) -> Result<(), Error> {
        let spans = self
            .inner
            .spans
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if !spans.iter().any(|span| span.first == index) {
            return Err(retention::invalid("records expire only in whole segments"));
        }
        retention::write_note(self.disk(), index, &self.inner.signer)?;
        crate::discard::before(self.disk(), &spans, index)?;
        self.inner.first_kept.store(index, Ordering::Relaxed);
        Ok(())
    }

    /// Whether what was last appended could not be written, so that what is
    /// appended next may not be either.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.inner.shared.is_failing()
    }

    /// Number of durable records.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.inner.shared.records()
    }

    /// The last head that is on the disk.
    #[must_use]
    pub fn head(&self) -> Option<Head> {
        self.inner.shared.head()
    }

    /// The last head as a signed note, with the key that verifies it.
    #[must_use]
    pub fn checkpoint(&self) -> Option<(Head, String, VerifierKey)> {
        let head = self.head()?;
        // Ed25519 is deterministic, so this is the note on the disk.
        let signer = &self.inner.signer;
        let note = String::from_utf8(signer.sign(&head.text())).ok()?;
        Some((head, note, signer.verifier().clone()))
    }

    /// Where it is stored, for [`consistency`](crate::consistency).
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.inner.disk
    }

    /// The keyed hash of an input, for `spec.action.input_hash`.
    #[must_use]
    pub fn input_hash(&self, bytes: &[u8]) -> String {
        self.inner.keys.input_hash(bytes)
    }

    /// Writes what was appended, signs the final head and ends. Later appends
    /// are refused. Calling it again gives the same answer.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::DiskFailed`] or [`Error::Displaced`] if the
    /// final head could not be written; what was durable stays so.
    pub async fn close(&self) -> Result<(), Error> {
        let shared = &self.inner.shared;
        shared.close();
        loop {
            if let Some(ended) = shared.ended() {
                // It has nothing left to do but to return.
                self.inner.writer.join();
                return ended;
            }
            let mut done = pin!(shared.done());
            done.as_mut().enable();
            if shared.ended().is_none() {
                done.await;
            }
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shared.close();
        self.writer.join();
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log")
            .field("place", &self.inner.disk.place())
            .field("records", &self.records())
            .finish_non_exhaustive()
    }
}
