//! The storage abstraction: a directory of append-only files.
//!
//! The log relies only on the durability guarantees of these traits, so the same code can be
//! tested on a simulated disk that loses unsynced writes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::error::{Error, Failure};

/// Held by the process that writes the log.
pub(crate) const LOCK: &str = "lock";

/// Identifies a file independently of its name. Unique among the files that currently exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    /// The device number.
    pub device: u64,
    /// The inode number on that device.
    pub inode: u64,
}

/// The identity and size of the file that currently has a given name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStat {
    /// The file's identity.
    pub file: FileId,
    /// The file's size in bytes.
    pub length: u64,
}

/// A flat directory of files.
///
/// A create, rename or remove survives a crash only after [`Disk::sync_dir`] has returned.
pub trait Disk: Send + Sync + 'static {
    /// Creates an empty file. Fails with `AlreadyExists` if the name is taken.
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Opens an existing file. Fails with `NotFound` if there is none.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Looks a file up by name, or fails with `NotFound`. Never cached, since an open file can be
    /// removed or replaced.
    fn find(&self, name: &str) -> io::Result<FileStat>;
    /// Returns a text that changes whenever the file is written to or replaced, without reading it.
    /// `None` if this disk cannot tell.
    fn stamp(&self, _name: &str) -> io::Result<Option<String>> {
        Ok(None)
    }
    /// Renames a file atomically, replacing any file named `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Deletes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Returns the names of all files, unordered.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes the directory entries durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Describes the location, for messages.
    fn place(&self) -> String;
}

/// An open file. Its content survives a crash only up to the last successful [`DiskFile::sync`].
pub trait DiskFile: Send {
    /// Appends `bytes`. After an error, such as `StorageFull`, a prefix may have been written.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the content and length durable (`fdatasync`). After an error, the state of all
    /// writes since the last successful sync is unknown.
    fn sync(&mut self) -> io::Result<()>;
    /// Truncates or extends the file to `length` bytes.
    fn truncate(&mut self, length: u64) -> io::Result<()>;
    /// Reads at `offset` into `buffer`, and returns the byte count: 0 at the end of the file.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Returns the file's size in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Returns the file's identity.
    fn id(&self) -> io::Result<FileId>;
}

/// A [`Disk`] backed by a file system directory.
#[derive(Debug)]
pub struct FsDisk {
    dir: PathBuf,
    /// `None` if read-only. The operating system releases the lock when the process exits or dies.
    lock: Option<File>,
}

impl FsDisk {
    /// Opens `dir` for exclusive writing, creating it (mode 0700) if needed.
    ///
    /// # Errors
    /// [`Error::Locked`] if another process holds the lock, otherwise [`Error::DiskFailed`].
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let fail = |operation| {
            move |source| Error::from(Failure::new(operation, &dir.display().to_string(), source))
        };
        let fresh = !dir.exists();
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(fail("create"))?;
        if let (true, Some(parent)) = (fresh, dir.canonicalize().map_err(fail("open"))?.parent()) {
            // Sync the parent, so that the new folder's directory entry survives a crash.
            File::open(parent)
                .and_then(|parent| parent.sync_all())
                .map_err(fail("sync"))?;
        }
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let lock = options.open(dir.join(LOCK)).map_err(fail("open"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                dir: dir.to_owned(),
                lock: Some(lock),
            }),
            Err(fs::TryLockError::WouldBlock) => Err(Error::Locked {
                dir: dir.display().to_string(),
            }),
            Err(fs::TryLockError::Error(source)) => Err(fail("lock")(source)),
        }
    }

    /// Opens `dir` for reading. Another process may be writing to it.
    #[must_use]
    pub fn read_only(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            lock: None,
        }
    }

    fn writable(&self) -> io::Result<()> {
        match self.lock {
            Some(_) => Ok(()),
            None => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the log is open read-only",
            )),
        }
    }
}

impl Disk for FsDisk {
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.writable()?;
        let mut options = OpenOptions::new();
        options.read(true).append(true).create_new(true).mode(0o600);
        Ok(Box::new(options.open(self.dir.join(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).append(self.lock.is_some());
        Ok(Box::new(options.open(self.dir.join(name))?))
    }

    fn find(&self, name: &str) -> io::Result<FileStat> {
        // This runs for every group, and `join` would allocate twice.
        let mut path = PathBuf::with_capacity(self.dir.as_os_str().len() + 1 + name.len());
        path.extend([&self.dir, Path::new(name)]);
        let found = fs::metadata(path)?;
        Ok(FileStat {
            file: id_of(&found),
            length: found.len(),
        })
    }

    fn stamp(&self, name: &str) -> io::Result<Option<String>> {
        let it = fs::metadata(self.dir.join(name))?;
        let facts = (it.dev(), it.ino(), it.len(), it.ctime(), it.ctime_nsec());
        Ok(Some(format!("{facts:?}")))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.writable()?;
        fs::rename(self.dir.join(from), self.dir.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.writable()?;
        fs::remove_file(self.dir.join(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            // The log creates only UTF-8 names, so skip any other.
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.dir)?.sync_all()
    }

    fn place(&self) -> String {
        self.dir.display().to_string()
    }
}

impl DiskFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.read_at(buffer, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn id(&self) -> io::Result<FileId> {
        Ok(id_of(&self.metadata()?))
    }
}

fn id_of(metadata: &fs::Metadata) -> FileId {
    FileId {
        device: metadata.dev(),
        inode: metadata.ino(),
    }
}

/// Reads a file from `offset` to its end.
pub(crate) fn read_all(file: &dyn DiskFile, mut offset: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let read = file.read(offset, &mut chunk)?;
        if read == 0 {
            return Ok(bytes);
        }
        bytes.extend_from_slice(chunk.get(..read).unwrap_or_default());
        offset = offset.saturating_add(read as u64);
    }
}

/// Reads `limit` bytes from `offset` on, or fewer at the end of the file. Memory grows with the bytes
/// that are there, so `limit` may come from a damaged file.
pub(crate) fn read_up_to(file: &dyn DiskFile, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
    const STEP_BYTES: usize = 1 << 20;
    let mut bytes = Vec::new();
    let mut filled = 0;
    while filled < limit {
        bytes.resize(limit.min(filled.saturating_add(STEP_BYTES)), 0);
        let rest = bytes.get_mut(filled..).unwrap_or_default();
        match file.read(offset.saturating_add(filled as u64), rest)? {
            0 => break,
            read => filled = filled.saturating_add(read),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Reads a range of a file. Fails with `UnexpectedEof` if the file ends first.
pub(crate) fn read_exactly(file: &dyn DiskFile, range: Range<u64>) -> io::Result<Vec<u8>> {
    let count = usize::try_from(range.end.saturating_sub(range.start)).map_err(io::Error::other)?;
    let bytes = read_up_to(file, range.start, count)?;
    if bytes.len() < count {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

/// Creates or replaces a file atomically and durably.
pub(crate) fn write_atomically(disk: &dyn Disk, name: &str, bytes: &[u8]) -> Result<(), Failure> {
    let temporary = format!("{name}.new");
    // Remove any leftover file, since `create` fails if one exists.
    if disk.open(&temporary).is_ok() {
        let _ = disk.remove(&temporary);
    }
    let written = disk.create(&temporary).and_then(|mut file| {
        file.append(bytes)?;
        file.sync()?;
        disk.rename(&temporary, name)?;
        disk.sync_dir()
    });
    written.map_err(|error| Failure::new("write", name, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_writer_is_refused_and_readers_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let first = FsDisk::open(dir.path()).unwrap();
        assert_eq!(FsDisk::open(dir.path()).unwrap_err().code(), "audit-locked");
        let reader = FsDisk::read_only(dir.path());
        assert_eq!(reader.list().unwrap(), [LOCK]);
        let refused = reader.create("x").map(|_| ()).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
        drop(first);
        FsDisk::open(dir.path()).unwrap();
    }

    #[test]
    fn an_append_after_truncation_starts_at_the_new_end() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FsDisk::open(dir.path()).unwrap();
        let mut file = disk.create("a").unwrap();
        file.append(b"hello").unwrap();
        file.truncate(2).unwrap();
        file.append(b"y").unwrap();
        file.sync().unwrap();
        disk.rename("a", "b").unwrap();
        disk.sync_dir().unwrap();
        let file = disk.open("b").unwrap();
        assert_eq!(
            (file.length().unwrap(), read_all(&*file, 1).unwrap()),
            (3, b"ey".to_vec())
        );
        disk.remove("b").unwrap();
        assert!(disk.open("b").is_err());
    }

    #[test]
    fn find_detects_a_renamed_or_replaced_file() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FsDisk::open(dir.path()).unwrap();
        let mut file = disk.create("a").unwrap();
        file.append(b"hello").unwrap();
        let stat = disk.find("a").unwrap();
        assert_eq!((stat.file, stat.length), (file.id().unwrap(), 5));
        disk.rename("a", "b").unwrap();
        assert_eq!(disk.find("a").unwrap_err().kind(), io::ErrorKind::NotFound);
        disk.create("a").unwrap();
        assert_ne!(disk.find("a").unwrap().file, file.id().unwrap());
        assert_eq!(disk.find("b").unwrap().file, file.id().unwrap());
    }
}
