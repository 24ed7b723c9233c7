//! Reads a segment's plain bytes, in whichever form they are stored.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::ops::Deref;

use super::table::SeekTable;
use super::{decode, invalid, is_compressed};
use crate::disk::{Disk, DiskFile, FileId, read_exactly, read_up_to};

/// Enough for the frame of a usual segment header.
const FIRST_FRAME_BYTES: usize = 16 * 1024;

/// A read-only view of a segment as it was written. `D` is a reference or a pointer to its disk.
///
/// It holds one frame in memory. A damaged compressed file fails with `InvalidData`.
pub struct SegmentFile<D> {
    disk: D,
    name: String,
    opened: RefCell<Opened>,
}

struct Opened {
    file: Box<dyn DiskFile>,
    /// `None` if the file is plain.
    frames: Option<Frames>,
}

/// The parts of a compressed file that were read so far.
#[derive(Default)]
struct Frames {
    table: Option<SeekTable>,
    /// The content of the last frame that was read, and its offset in the segment.
    content: Vec<u8>,
    start: u64,
}

impl<D: Deref<Target = dyn Disk>> SegmentFile<D> {
    /// Opens the segment file `name`.
    ///
    /// # Errors
    /// If it is missing or cannot be read.
    pub fn open(disk: D, name: &str) -> io::Result<Self> {
        Self::open_known(disk, name, None)
    }

    /// Like [`Self::open`], but reads nothing if the file still is `plain_file`.
    pub(crate) fn open_known(disk: D, name: &str, plain_file: Option<FileId>) -> io::Result<Self> {
        let opened = match Opened::new(&*disk, name, plain_file) {
            // It may have been replaced just after it was opened.
            Err(error) if error.kind() == ErrorKind::NotFound => Opened::new(&*disk, name, None),
            opened => opened,
        };
        Ok(Self {
            opened: RefCell::new(opened?),
            name: name.to_owned(),
            disk,
        })
    }

    /// Whether the file is stored compressed.
    pub fn is_compressed(&self) -> bool {
        self.opened.borrow().frames.is_some()
    }

    /// The file's identity; `None` if it is compressed.
    pub(crate) fn plain_file(&self) -> io::Result<Option<FileId>> {
        let id = (!self.is_compressed()).then(|| self.opened.borrow().file.id());
        id.transpose()
    }

    /// Runs `read`, and again on the compressed file if that has replaced the open one. A database
    /// deletes a replaced file under its readers.
    fn following<T>(&self, mut read: impl FnMut(&mut Opened) -> io::Result<T>) -> io::Result<T> {
        let mut opened = self.opened.borrow_mut();
        match read(&mut opened) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let replacement = Opened::new(&*self.disk, &self.name, None)?;
                if replacement.frames.is_none() {
                    return Err(error);
                }
                tracing::debug!(file = self.name, "continuing in the compressed segment");
                *opened = replacement;
                read(&mut opened)
            }
            result => result,
        }
    }
}

impl<D: Deref<Target = dyn Disk> + Send> DiskFile for SegmentFile<D> {
    fn append(&mut self, _: &[u8]) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }

    fn sync(&mut self) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }

    fn truncate(&mut self, _: u64) -> io::Result<()> {
        Err(ErrorKind::PermissionDenied.into())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.following(|Opened { file, frames }| match frames {
            Some(frames) => frames.read(&**file, offset, buffer),
            None => file.read(offset, buffer),
        })
    }

    fn length(&self) -> io::Result<u64> {
        self.following(|Opened { file, frames }| match frames {
            Some(frames) => frames.table(&**file).map(SeekTable::plain_bytes),
            None => file.length(),
        })
    }

    fn id(&self) -> io::Result<FileId> {
        self.opened.borrow().file.id()
    }
}

impl Opened {
    fn new(disk: &dyn Disk, name: &str, plain_file: Option<FileId>) -> io::Result<Self> {
        let file = disk.open(name)?;
        let is_plain = plain_file == Some(file.id()?) || !is_compressed(&*file)?;
        let frames = (!is_plain).then(Frames::default);
        Ok(Self { file, frames })
    }
}

impl Frames {
    fn read(&mut self, file: &dyn DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if offset == 0 && self.content.is_empty() {
            // The header needs no table, so the mesh starts although an old segment is truncated.
            // If this fails, `seek` reads the whole frame and reports any damage.
            let stored = read_up_to(file, 0, FIRST_FRAME_BYTES)?;
            self.content = decode(&mut stored.as_slice()).unwrap_or_default();
        }
        if self.rest(offset).is_empty() {
            self.seek(file, offset)?;
        }
        io::Read::read(&mut self.rest(offset), buffer)
    }

    /// The bytes in memory from the segment's byte `offset` on.
    fn rest(&self, offset: u64) -> &[u8] {
        let skipped = offset.checked_sub(self.start);
        let rest = skipped.and_then(|skipped| self.content.get(usize::try_from(skipped).ok()?..));
        rest.unwrap_or_default()
    }

    /// Decompresses the frame with the segment's byte `offset`, if there is one.
    fn seek(&mut self, file: &dyn DiskFile, offset: u64) -> io::Result<()> {
        let Some(frame) = self.table(file)?.frame_at(offset).cloned() else {
            return Ok(());
        };
        let at = frame.stored.start;
        let damaged = |why: &dyn std::fmt::Display| {
            invalid(format!("cannot decompress the frame at byte {at}: {why}"))
        };
        let stored = read_exactly(file, frame.stored)?;
        let mut rest = stored.as_slice();
        let content = decode(&mut rest).map_err(|error| damaged(&error))?;
        let end = frame.plain.start.saturating_add(content.len() as u64);
        if !rest.is_empty() || end != frame.plain.end {
            return Err(damaged(&"its size differs from the seek table"));
        }
        self.content = content;
        self.start = frame.plain.start;
        Ok(())
    }

    fn table(&mut self, file: &dyn DiskFile) -> io::Result<&SeekTable> {
        let table = self
            .table
            .take()
            .map_or_else(|| SeekTable::read(file), Ok)?;
        Ok(self.table.insert(table))
    }
}
