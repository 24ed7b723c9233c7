//! The writer's state machine: commits groups, rolls segments and signs heads. It has no
//! threads and no clock.

use std::io::{Error, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::config::Config;
use crate::derived_file::DerivedFile;
use crate::disk::{Disk, DiskFile, FileId};
use crate::error::Failure;
use crate::event::timestamp;
use crate::frame::Marker;
use crate::group::Group;
use crate::keyring::SharedSigning;
use crate::merkle::{Tree, leaf};
use crate::note::Head;
use crate::open_intents::OpenIntents;
use crate::recent::Recent;
use crate::replay::Span;
use crate::segment::{Header, Part, PreviousSegment, file_name};

/// A head is signed before the next group once the last one is `LATE_HEADS` times
/// `Config::head_ms` old, and at least `LATE_MS` milliseconds.
const LATE_HEADS: u64 = 10;
const LATE_MS: u64 = 10_000;

/// The active segment.
pub(crate) struct Current {
    pub(crate) number: u64,
    /// The name of `file`.
    pub(crate) name: String,
    pub(crate) first: u64,
    pub(crate) file: Box<dyn DiskFile>,
    /// The identity of `file`, for detecting its replacement.
    pub(crate) id: FileId,
    /// Length of the synced prefix.
    pub(crate) durable: u64,
    /// False once a write or sync has failed. The bytes beyond `durable` are then unknown, so the
    /// segment is never appended to again.
    pub(crate) usable: bool,
    pub(crate) leaves: DerivedFile,
    pub(crate) heads: DerivedFile,
}

/// The state that continues from one segment to the next.
#[derive(Default)]
pub(crate) struct CarriedState {
    /// The Merkle tree of all durable records.
    pub(crate) tree: Tree,
    pub(crate) open: OpenIntents,
    /// The last durable head.
    pub(crate) head: Option<Head>,
    /// Segment numbers are never reused, since a deleted file may reappear after a crash.
    pub(crate) next_number: u64,
}

/// The segments' byte ranges, shared with readers.
pub(crate) type Spans = Arc<Mutex<Vec<Span>>>;

pub(crate) struct Store {
    disk: Arc<dyn Disk>,
    config: Config,
    pub(crate) signing: SharedSigning,
    current: Current,
    carried: CarriedState,
    spans: Spans,
    head_signed_ms: u64,
    /// Asks for a new segment with the next group.
    pub(crate) seal: Arc<AtomicBool>,
    pub(crate) recent: Arc<Recent>,
}

impl Store {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        config: Config,
        signing: SharedSigning,
        current: Current,
        carried: CarriedState,
        spans: Vec<Span>,
    ) -> Self {
        Self {
            head_signed_ms: (config.now_ms)(),
            seal: Arc::default(),
            recent: Arc::default(),
            disk,
            config,
            signing,
            current,
            carried,
            spans: Arc::new(Mutex::new(spans)),
        }
    }

    /// Number of durable records.
    pub(crate) fn count(&self) -> u64 {
        self.carried.tree.size()
    }

    pub(crate) fn head(&self) -> Option<&Head> {
        self.carried.head.as_ref()
    }

    pub(crate) fn spans(&self) -> Spans {
        Arc::clone(&self.spans)
    }

    /// Makes sure that the active segment can take the next group, or starts a new one.
    pub(crate) fn prepare(&mut self) -> Result<(), Failure> {
        // A sync also succeeds on a deleted file, so check that the segment still has its name.
        self.check_in_place()?;
        if self.signing.lock().next.is_some() {
            self.sign()?;
            if let Some(head) = &self.carried.head {
                self.signing.lock().rotate(&*self.disk, head)?;
            }
        }
        let full = self.current.durable >= self.config.segment_bytes
            || self.seal.swap(false, Ordering::Relaxed);
        if !self.current.usable || (full && self.count() > self.current.first) {
            self.rotate()?;
        }
        Ok(())
    }

    /// Persists a group with one write and one sync. On failure the entire group is discarded: the
    /// next group starts a new segment, whose header records this segment's last durable byte.
    pub(crate) fn commit(&mut self, group: &mut Group) -> Result<(), Failure> {
        self.prepare()?;
        let current = &mut self.current;
        let marker = Marker {
            segment: current.number,
            offset: current.durable,
            first: self.carried.tree.size(),
        };
        group.mark(marker);
        let written = current
            .file
            .append(group.bytes())
            .map_err(|error| ("write", error));
        let synced = written.and_then(|()| current.file.sync().map_err(|error| ("sync", error)));
        if let Err((operation, error)) = synced {
            let failure = Failure::new(operation, &current.name, error);
            self.abandon();
            return Err(failure);
        }
        current.durable = current.durable.saturating_add(group.bytes().len() as u64);
        self.recent.extend(group.take_records(marker));
        let spans = self.spans.lock();
        if let Some(last) = spans.unwrap_or_else(PoisonError::into_inner).last_mut() {
            last.end = current.durable;
        }
        Ok(())
    }

    /// Adds a committed group to the tree, and empties the group. Separate from `commit`, so that
    /// callers do not wait for the hashing.
    pub(crate) fn absorb(&mut self, group: &mut Group) {
        let carried = &mut self.carried;
        for (summary, payload) in group.drain() {
            let hash = leaf(payload);
            carried.open.note(summary, carried.tree.size(), payload);
            carried.tree.push(hash);
            self.current.leaves.push(&hash);
        }
        group.clear();
    }

    /// Whether there are durable records that no head covers.
    pub(crate) fn is_unsigned(&self) -> bool {
        self.head().map(|head| head.size) != Some(self.count())
    }

    /// Signs a head if enough records were written, or enough time has passed, since the last one.
    pub(crate) fn sign_if_due(&mut self) -> Result<(), Failure> {
        let signed = self.head().map_or(0, |head| head.size);
        let records = self.count().saturating_sub(signed);
        // If the clock went backwards the elapsed time is unknown, so sign now.
        let waited = (self.config.now_ms)().checked_sub(self.head_signed_ms);
        let late = waited.is_none_or(|waited| waited >= self.config.head_ms);
        if records >= self.config.head_records || late {
            self.sign()?;
        }
        Ok(())
    }

    /// Signs a head before the next write if one is long overdue, such as after a suspend.
    /// Otherwise old and new records would briefly be unsigned together, which looks as if heads
    /// had been removed.
    pub(crate) fn sign_if_late(&mut self) -> Result<(), Failure> {
        let waited = (self.config.now_ms)().saturating_sub(self.head_signed_ms);
        if waited >= self.config.head_ms.saturating_mul(LATE_HEADS).max(LATE_MS) {
            self.sign()?;
        }
        Ok(())
    }

    /// Signs a head over all durable records, unless one exists. Fails in either case if the
    /// active segment was displaced.
    ///
    /// Leaf hashes are flushed first. Those under a head identify an altered record, so they must
    /// not be torn.
    pub(crate) fn sign(&mut self) -> Result<(), Failure> {
        self.check_in_place()?;
        if !self.is_unsigned() {
            return Ok(());
        }
        let now_ms = (self.config.now_ms)();
        // Updated even if signing fails, which limits retries on a failing disk.
        self.head_signed_ms = now_ms;
        self.current.leaves.flush()?;
        let head = Head {
            size: self.count(),
            root: self.carried.tree.root(),
            signed_at: Some(timestamp(now_ms)),
            origin: self.config.origin(),
        };
        // A head that failed to be written before is superseded.
        self.current.heads.forget_pending();
        let note = self.signing.lock().signer.sign(&head.text());
        self.current.heads.push(&note);
        self.current.heads.flush()?;
        self.carried.head = Some(head);
        Ok(())
    }

    /// Fails if the active segment was removed, replaced or truncated. Acknowledged records would
    /// otherwise be lost silently.
    fn check_in_place(&self) -> Result<(), Failure> {
        let current = &self.current;
        let name = &current.name;
        let displaced = |why| Failure::displaced(name, why);
        let stat = self.disk.find(name).map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => displaced(error),
            _ => Failure::new("stat", name, error),
        })?;
        if stat.file != current.id {
            return Err(displaced(Error::other("the file was replaced")));
        }
        if stat.length < current.durable {
            let length = stat.length;
            let durable = current.durable;
            let why = format!("the file was truncated to {length} of {durable} bytes");
            return Err(displaced(Error::other(why)));
        }
        Ok(())
    }

    /// Seals the active segment and starts a new one.
    fn rotate(&mut self) -> Result<(), Failure> {
        self.sign()?;
        let follows = PreviousSegment {
            segment: self.current.number,
            bytes: self.current.durable,
        };
        let (current, span) = begin(&*self.disk, &mut self.carried, Some(follows))?;
        self.current = current;
        let spans = self.spans.lock();
        spans.unwrap_or_else(PoisonError::into_inner).push(span);
        Ok(())
    }

    /// Stops using the active segment after a failed write. The truncation is best effort: it frees
    /// space, and helps if the process exits before the next segment exists. That segment's header
    /// defines the valid length.
    fn abandon(&mut self) {
        let current = &mut self.current;
        current.usable = false;
        let truncated = current.file.truncate(current.durable);
        if let Err(error) = truncated.and_then(|()| current.file.sync()) {
            tracing::warn!(segment = current.number, %error, "cannot truncate the segment after a failed write");
        }
    }
}

/// Creates a segment and makes it durable, so that its header cannot be torn once it has a group.
pub(crate) fn begin(
    disk: &dyn Disk,
    carried: &mut CarriedState,
    follows: Option<PreviousSegment>,
) -> Result<(Current, Span), Failure> {
    let number = carried.next_number;
    carried.next_number = number.saturating_add(1);
    let header = Header {
        segment: number,
        first: carried.tree.size(),
        follows,
        peaks: Header::peaks_of(&carried.tree),
        open: carried.open.to_header(),
    };
    let created = create_files(disk, &header);
    if created.is_err() {
        for part in [Part::Log, Part::Leaves, Part::Heads] {
            // The file may not exist. If removal fails, recovery deletes it as an orphan.
            let _ = disk.remove(&file_name(number, part));
        }
    }
    created
}

fn create_files(disk: &dyn Disk, header: &Header) -> Result<(Current, Span), Failure> {
    let number = header.segment;
    let name = file_name(number, Part::Log);
    let fail = |operation| {
        let name = name.clone();
        move |error| Failure::new(operation, &name, error)
    };
    let bytes = header.encode().map_err(fail("write"))?;
    let mut file = disk.create(&name).map_err(fail("create"))?;
    file.append(&bytes).map_err(fail("write"))?;
    file.sync().map_err(fail("sync"))?;
    let id = file.id().map_err(fail("read"))?;
    let leaves = DerivedFile::create(disk, number, Part::Leaves)?;
    let heads = DerivedFile::create(disk, number, Part::Heads)?;
    disk.sync_dir().map_err(fail("sync the directory of"))?;
    let durable = bytes.len() as u64;
    let current = Current {
        number,
        name,
        first: header.first,
        file,
        id,
        durable,
        usable: true,
        leaves,
        heads,
    };
    let span = Span {
        number,
        first: header.first,
        start: durable,
        end: durable,
        plain_file: Some(id),
    };
    Ok((current, span))
}
