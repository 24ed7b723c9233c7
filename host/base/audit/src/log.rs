//! The log's public handle: append, wait for durability, and read.

use std::cell::Cell;
use std::future::Future;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kgents_storage_api::Documents;

use crate::compression::{self, Compressed};
use crate::config::Config;
use crate::disk::Disk;
use crate::error::{Error, Failure};
use crate::frame;
use crate::keyring::{Keyring, SharedSigning};
use crate::keys::{self, Keys, NEXT_SIGNER_FILE};
use crate::note::{Head, VerifierKey};
use crate::position::Position;
use crate::queue::{Arrival, Shared};
use crate::recent::Recent;
use crate::record::Record;
use crate::recovery::{Recovery, recover};
use crate::replay::Replay;
use crate::retention::{self, Segment};
use crate::segment::{Part, file_name};
use crate::store::Spans;
use crate::writer::Writer;

/// The largest buffer that a thread keeps. A usual record has about 1 KB.
const FRAME_BYTES_KEPT: usize = 16 * 1024;

thread_local! {
    /// The buffer that a thread encodes its records in, outside the queue's lock.
    static FRAME: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A cloneable handle to the log. Dropping the last clone writes and signs the pending records.
/// [`Log::close`] does the same and reports errors.
#[derive(Clone)]
pub struct Log {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    keys: Keys,
    disk: Arc<dyn Disk>,
    spans: Spans,
    signing: SharedSigning,
    seal: Arc<AtomicBool>,
    recent: Arc<Recent>,
    first_kept: AtomicU64,
    /// Held while finished segments are replaced, so that a compression cannot undo a deletion.
    replacing: Mutex<()>,
    writer: Writer,
}

impl Log {
    /// Opens or creates the log on `disk`. Scans the last segment, truncates a torn write, and
    /// starts the writer thread.
    ///
    /// # Errors
    /// [`Error::Config`], [`Error::KeyChanged`], [`Error::Corrupt`] or a disk error.
    pub fn open(
        disk: Arc<dyn Disk>,
        config: Config,
        keys: Keys,
    ) -> Result<(Self, Recovery), Error> {
        let head_ms = config.head_ms;
        let buffer_bytes = config.buffer_bytes;
        let (mut store, recovery) = recover(&disk, config, &keys)?;
        let signing = store.signing.clone();
        let first_kept = retention::first_kept(&*disk, Some(&signing.lock().keyring))?;
        signing.lock().expired = first_kept;
        let seal = Arc::clone(&store.seal);
        let recent = Arc::clone(&store.recent);
        // Sign the records that a crash left unsigned before adding any. Unsigned records from
        // two runs would look as if heads had been removed.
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
            signing,
            seal,
            recent,
            first_kept: first_kept.into(),
            replacing: Mutex::default(),
            writer,
        };
        let log = Self {
            inner: Arc::new(inner),
        };
        Ok((log, recovery))
    }

    /// Queues a record for the next group, without waiting for the disk. Blocks only while another
    /// append copies its bytes.
    ///
    /// # Errors
    /// [`Error::Record`] for an invalid record, and [`Error::Closed`]. [`Error::Full`] if the write
    /// buffer is full: waiting could block an async thread, so the caller must shed the request
    /// or retry.
    pub fn append(&self, record: Record) -> Result<Position, Error> {
        Ok(self.append_measured(record)?.0)
    }

    /// Like [`Self::append`], and also returns the record's size in bytes.
    pub fn append_measured(&self, record: Record) -> Result<(Position, usize), Error> {
        self.enqueue(record, Arrival::Alone)
    }

    /// Like [`Self::append_measured`], for one of several records that have arrived together and
    /// should share a write. Call [`Self::end_batch`] after the last one.
    pub fn append_to_batch(&self, record: Record) -> Result<(Position, usize), Error> {
        self.enqueue(record, Arrival::InBatch)
    }

    /// Has the records so far written without waiting for more callers. The sender of a batch has
    /// gathered its callers already, and sends no more records until these are durable.
    pub fn end_batch(&self) {
        self.inner.shared.end_batch();
    }

    fn enqueue(&self, record: Record, arrival: Arrival) -> Result<(Position, usize), Error> {
        let mut framed = FRAME.take();
        frame::encode_in_place(&record, &mut framed)?;
        let (index, group) = self.inner.shared.append(&framed, record, arrival)?;
        let bytes = framed.len();
        if framed.capacity() <= FRAME_BYTES_KEPT {
            FRAME.set(framed);
        }
        Ok((Position { index, group }, bytes))
    }

    /// Waits until the record at `position` is durable.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::DiskFailed`] or [`Error::Displaced`] if the write failed. The
    /// record is then dropped, along with all records appended before the failure was detected, so
    /// order is preserved and it is safe to append it again. It can reappear only if the machine
    /// crashes before the next successful write, like any record in flight during a crash.
    ///
    /// [`Error::Closed`] if the writer stopped first.
    pub fn durable(&self, position: Position) -> impl Future<Output = Result<(), Error>> + use<> {
        let shared = Arc::clone(&self.inner.shared);
        async move {
            shared.mark_awaited(position.group);
            loop {
                if let Some(outcome) = shared.outcome(position.group) {
                    return outcome;
                }
                let mut resolved = pin!(shared.resolved(position.group));
                // Register before checking again, so that no wakeup is missed.
                resolved.as_mut().enable();
                if let Some(outcome) = shared.outcome(position.group) {
                    return outcome;
                }
                resolved.await;
                if let Some(outcome) = shared.outcome(position.group) {
                    // The writer wakes only one waiter. Waking the rest from inside the runtime
                    // needs no system call.
                    shared.wake_remaining_waiters(position.group);
                    return outcome;
                }
            }
        }
    }

    /// Iterates in order over the currently durable records, starting at `from`.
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

    /// Keeps new records in up to `bytes_max` of memory, until [`Self::follow`] takes them.
    pub fn keep_recent(&self, bytes_max: usize) {
        self.inner.recent.set_limit(bytes_max);
    }

    /// The stored note of the head at `size` records. Blocks.
    pub(crate) fn note_at(&self, size: u64) -> Result<Option<String>, Error> {
        let spans = self.inner.spans.lock();
        let spans = spans.unwrap_or_else(PoisonError::into_inner);
        let segments = Vec::from_iter(spans.iter().map(|span| (span.number, span.first)));
        drop(spans);
        crate::heads::note_in(self.disk(), &segments, size)
    }

    pub(crate) fn recent(&self) -> &Recent {
        &self.inner.recent
    }

    /// Deletes the segments that end before `index`, and returns the first remaining index. The
    /// log stays writable, but no longer passes [`verify`](fn@crate::verify). Blocks.
    pub fn discard_before(&self, index: u64) -> Result<u64, Error> {
        let _replacing = self.lock_finished_segments();
        let spans = self.inner.spans.lock();
        let spans = spans.unwrap_or_else(PoisonError::into_inner).clone();
        let first = crate::discard::before(&*self.inner.disk, &spans, index)?;
        for span in spans.iter().take_while(|span| span.first < first) {
            // The file is missing if an earlier call removed it.
            let _ = self
                .inner
                .disk
                .remove(&file_name(span.number, Part::Leaves));
        }
        Ok(first)
    }

    /// Replaces a finished segment with its [compressed](compression) form, which may take up to
    /// `room_bytes`. Returns `None` if the segment is active, compressed or without records. Blocks
    /// the caller and expiry, but not the writer.
    ///
    /// # Errors
    /// [`Error::DiskFull`] if there is too little room, otherwise [`Error::DiskFailed`], also if the
    /// log is closed meanwhile. The segment is then whole, in one form or the other.
    pub fn compress(&self, segment: u64, room_bytes: u64) -> Result<Option<Compressed>, Error> {
        let _replacing = self.lock_finished_segments();
        let spans = self.inner.spans.lock();
        let spans = spans.unwrap_or_else(PoisonError::into_inner);
        let mut finished = spans.iter().rev().skip(1);
        let span = finished.find(|span| span.number == segment).copied();
        drop(spans);
        let Some(span) = span else {
            return Ok(None);
        };
        let may_write = |bytes| {
            if self.inner.shared.ended().is_some() {
                Err(std::io::Error::other(Error::Closed))
            } else if bytes > room_bytes {
                Err(ErrorKind::StorageFull.into())
            } else {
                Ok(())
            }
        };
        let finished = compression::Finished {
            number: span.number,
            header_bytes: span.start,
        };
        compression::compress(self.disk(), finished, may_write)
            .map_err(|error| Failure::new("compress", &file_name(segment, Part::Log), error).into())
    }

    pub(crate) fn lock_finished_segments(&self) -> MutexGuard<'_, ()> {
        let replacing = self.inner.replacing.lock();
        replacing.unwrap_or_else(PoisonError::into_inner)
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

    /// Returns when a segment's last head was signed, in milliseconds since the epoch. Blocks.
    pub fn signed_ms(&self, segment: u64) -> Result<Option<u64>, Error> {
        retention::signed_ms(self.disk(), segment, &self.keyring())
    }

    /// Makes the next write start a new segment.
    pub fn seal(&self) {
        self.inner.seal.store(true, Ordering::Relaxed);
    }

    /// Deletes the records before `index`, which must be the first of a segment. The remaining
    /// records stay verifiable. Blocks.
    pub fn expire_before(&self, index: u64) -> Result<(), Error> {
        let _replacing = self.lock_finished_segments();
        let spans = self
            .inner
            .spans
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if !spans.iter().any(|span| span.first == index) {
            return Err(retention::invalid("records expire only in whole segments"));
        }
        let mut signing = self.inner.signing.lock();
        if signing.next.is_some() {
            return Err(Error::Key {
                file: NEXT_SIGNER_FILE.to_owned(),
                why: "is not in use yet, so records cannot expire; try again".to_owned(),
            });
        }
        signing.expired = signing.expired.max(index);
        retention::write_note(self.disk(), index, &signing.signer)?;
        drop(signing);
        crate::discard::before(self.disk(), &spans, index)?;
        self.inner.first_kept.store(index, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether the last write failed or the log was displaced, so the next may fail too.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.inner.shared.is_failing()
    }

    /// Like [`Self::is_failing`], but also ends without a write, once the disk is usable again.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        self.inner.shared.is_unavailable()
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
        // Ed25519 is deterministic, so this is the note on the disk, unless the key was just rotated.
        let signer = &self.inner.signing.lock().signer;
        let note = String::from_utf8(signer.sign(&head.text())).ok()?;
        Some((head, note, signer.verifier().clone()))
    }

    /// The log's public keys.
    #[must_use]
    pub fn keyring(&self) -> Keyring {
        self.inner.signing.lock().keyring.clone()
    }

    /// Returns the key that [`Keys::request_rotation`] has stored in `dir`, if any. The log adopts it
    /// before it writes the next record. Call [`Self::finish_rotation`] once that is durable. Blocks.
    pub fn begin_rotation(&self, dir: &Documents) -> Result<Option<VerifierKey>, Error> {
        let Some(seed) = keys::stored_secret(dir, NEXT_SIGNER_FILE)? else {
            return Ok(None);
        };
        let mut signing = self.inner.signing.lock();
        let next = keys::signer_of(signing.keyring.current.name(), &seed)?;
        let key = next.verifier().clone();
        if key != signing.keyring.current {
            signing.next.get_or_insert(next);
        }
        Ok(Some(key))
    }

    /// Destroys the retired secret in `dir`, if the log has adopted the next one. Blocks.
    pub fn finish_rotation(&self, dir: &Documents) -> Result<(), Error> {
        let current = self.keyring().current;
        match keys::stored_secret(dir, NEXT_SIGNER_FILE)? {
            Some(seed) if *keys::signer_of(current.name(), &seed)?.verifier() == current => {
                keys::promote(dir, &seed)
            }
            _ => Ok(()),
        }
    }

    /// Returns the log's storage, for [`consistency`](crate::consistency).
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.inner.disk
    }

    /// Returns the log's files, for reading.
    #[must_use]
    pub fn trail(&self) -> crate::Trail {
        Arc::clone(&self.inner.disk).into()
    }

    /// The keyed hash of an input, for `spec.action.input_hash`.
    #[must_use]
    pub fn input_hash(&self, bytes: &[u8]) -> smol_str::SmolStr {
        self.inner.keys.input_hash(bytes)
    }

    /// Writes the pending records, signs the final head and stops the writer. Later appends fail.
    /// Calling it again returns the same result.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::DiskFailed`] or [`Error::Displaced`] if the final head could
    /// not be written. Durable records are unaffected.
    pub async fn close(&self) -> Result<(), Error> {
        let shared = &self.inner.shared;
        shared.close();
        loop {
            if let Some(ended) = shared.ended() {
                // The thread is about to exit, so this does not block for long.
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
