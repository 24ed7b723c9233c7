//! Reads a trail that another process may be writing, wherever it is stored.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::chain;
use crate::compression::SegmentFile;
use crate::disk::{Disk, DiskFile, FsDisk};
use crate::error::{Error, Failure};
use crate::keyring::{Keyring, VERIFIER_FILE};
use crate::note::VerifierKey;
use crate::position::Position;
use crate::record::Record;
use crate::replay::{Bookmark, Replay, Span, replay};
use crate::retention::first_kept;
use crate::segment::{Part, parse_name};

/// Bytes per read. With a database, each read is a round trip.
const READ_BYTES: u64 = 1 << 20;

/// An audit trail, for reading. Cheap to clone. A path converts into the trail in that folder.
#[derive(Clone)]
pub struct Trail {
    disk: Arc<dyn Disk>,
    has_crashed: bool,
}

impl From<Arc<dyn Disk>> for Trail {
    fn from(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            has_crashed: false,
        }
    }
}

impl From<&Path> for Trail {
    fn from(folder: &Path) -> Self {
        Self::from(Arc::new(FsDisk::read_only(folder)) as Arc<dyn Disk>)
    }
}

impl From<&PathBuf> for Trail {
    fn from(folder: &PathBuf) -> Self {
        folder.as_path().into()
    }
}

impl From<&Self> for Trail {
    fn from(trail: &Self) -> Self {
        trail.clone()
    }
}

impl Trail {
    /// Its files.
    #[must_use]
    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Notes that its writer has crashed and not started again, which no record says yet.
    #[must_use]
    pub fn after_crash(self) -> Self {
        Self {
            has_crashed: true,
            ..self
        }
    }

    /// See [`Self::after_crash`].
    #[must_use]
    pub const fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    /// Checks that its folder exists.
    ///
    /// # Errors
    /// [`Error::Absent`] if it does not, and [`Error::DiskFailed`] if it cannot be listed.
    pub fn require(&self) -> Result<(), Error> {
        match self.disk.list() {
            Ok(_) => Ok(()),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Err(Error::Absent {
                    dir: self.disk.place(),
                    file: VERIFIER_FILE,
                })
            }
            Err(error) => Err(Failure::new("list", &self.disk.place(), error).into()),
        }
    }

    /// Its current verifier key; `None` if that is missing or invalid.
    ///
    /// # Errors
    /// If the key cannot be read.
    pub fn key(&self) -> Result<Option<VerifierKey>, Error> {
        match Keyring::read(self.disk()) {
            Err(Error::Absent { .. } | Error::Corrupt(_)) => Ok(None),
            read => read.map(|keys| Some(keys.current)),
        }
    }

    /// Reads its records from `from` on.
    ///
    /// # Errors
    /// As [`replay()`].
    pub fn replay(&self, from: Position) -> Result<Replay, Error> {
        replay(Arc::clone(&self.disk), from)
    }

    /// Opens one of its files as it was written, so a compressed segment reads as a plain one.
    ///
    /// # Errors
    /// If the file is missing or cannot be read.
    pub fn open_file(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        match parse_name(name) {
            Some((_, Part::Log)) => Ok(Box::new(SegmentFile::open(Arc::clone(&self.disk), name)?)),
            _ => self.disk.open(name),
        }
    }

    /// Reads a range of a file's bytes, as [`Self::open_file`] has them. Returns fewer only at the end
    /// of the file.
    ///
    /// # Errors
    /// If the file is missing or cannot be read.
    pub fn read_file(&self, name: &str, mut range: Range<u64>) -> io::Result<Vec<u8>> {
        let file = self.open_file(name)?;
        let mut bytes = Vec::new();
        let mut chunk = Vec::new();
        while !range.is_empty() {
            let count = range.end.saturating_sub(range.start).min(READ_BYTES);
            chunk.resize(usize::try_from(count).map_err(io::Error::other)?, 0);
            let read = file.read(range.start, &mut chunk)?;
            if read == 0 {
                break;
            }
            bytes.extend_from_slice(chunk.get(..read).unwrap_or_default());
            range.start = range.start.saturating_add(read as u64);
        }
        Ok(bytes)
    }
}

/// Polls one trail for new records. A poll reads the segments' headers only after a new segment has
/// appeared, and does not read a record twice.
#[derive(Debug, Default)]
pub struct Cursor {
    spans: Vec<Span>,
    /// The index of the next record.
    next: u64,
    bookmark: Option<Bookmark>,
}

impl Cursor {
    /// Calls `visit` with each record that was appended since the last poll.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::DiskFailed`]. The next poll continues after the last record.
    pub fn poll(
        &mut self,
        trail: &Trail,
        mut visit: impl FnMut(Position, Record),
    ) -> Result<(), Error> {
        let disk = trail.disk();
        let names = disk.list();
        let names = names.map_err(|error| Failure::new("list", &disk.place(), error))?;
        let files = names.iter().filter_map(|name| parse_name(name));
        if files.map(|(number, _)| number).max() != self.spans.last().map(|span| span.number) {
            self.spans = chain::load(disk)?.links.iter().map(Span::of).collect();
        }
        let from = Position::at(self.next.max(first_kept(disk, None)?));
        let mut records =
            Replay::new(Arc::clone(&trail.disk), self.spans.clone(), from).resuming(self.bookmark);
        while let Some((position, record)) = records.next().transpose()? {
            self.next = position.next().index();
            self.bookmark = records.bookmark();
            visit(position, record);
        }
        Ok(())
    }
}
