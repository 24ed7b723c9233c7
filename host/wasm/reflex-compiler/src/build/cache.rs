//! A content-addressed cache of build outputs. Files are written atomically, so several
//! processes can share the directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kgents_engine::cache::{touch, unused};
use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use super::error::{Error, at};

/// A cache key: the SHA-256 digest of all build inputs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key(pub(super) String);

impl Key {
    /// Hashes `parts`, each prefixed with its length so that different lists cannot collide.
    pub(super) fn of(parts: &[&str]) -> Self {
        let mut digest = Sha256::new();
        for part in parts {
            digest.update(part.len().to_le_bytes());
            digest.update(part);
        }
        Self(hex::encode(digest.finalize()))
    }
}

/// The cache folder.
#[derive(Clone, Debug)]
pub(super) struct Cache(pub(super) PathBuf);

/// The file extension of checksummed build outputs.
const EXTENSION: &str = ".reflex";
/// Starts the name of a temporary file or folder.
const WORK_PREFIX: &str = "work-";
/// Length of the checksum that precedes each cached output.
const CHECKSUM_BYTES: usize = 32;

impl Cache {
    /// Opens and prunes a cache outside the data folder. `None` if it cannot be made private to this
    /// user, because its contents become part of every reflex.
    pub(super) fn open_shared(folder: &Path) -> Option<Self> {
        if let Err(error) = create_private(folder) {
            tracing::info!(folder = %folder.display(), %error, "cannot share the reflex runtime library");
            return None;
        }
        let cache = Self(folder.to_owned());
        cache.remove_abandoned_work();
        cache.prune(SystemTime::now());
        Some(cache)
    }

    /// Returns a cached build output, if it exists and its checksum matches.
    pub(super) fn get(&self, key: &Key) -> Option<Vec<u8>> {
        let bytes = fs::read(self.path(key)).ok()?;
        let (sum, component) = bytes.split_at_checked(CHECKSUM_BYTES)?;
        let is_intact = *Sha256::digest(component) == *sum;
        if is_intact {
            touch(&self.path(key));
        }
        is_intact.then(|| component.to_vec())
    }

    /// Creates the folder, and takes a shared lock that protects the caller's temporary files. The
    /// kernel releases it if the process is killed.
    pub(super) fn lock_for_work(&self) -> Result<Option<File>, Error> {
        fs::create_dir_all(&self.0).map_err(at(&self.0))?;
        // Where a folder cannot be locked, no process gets the exclusive lock either.
        let folder = File::open(&self.0).ok();
        Ok(folder.filter(|folder| folder.lock_shared().is_ok()))
    }

    /// Deletes the temporary files of killed processes, unless a process is compiling.
    pub(super) fn remove_abandoned_work(&self) {
        let folder = File::open(&self.0).ok();
        let Some(_lock) = folder.filter(|folder| folder.try_lock().is_ok()) else {
            return;
        };
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(WORK_PREFIX) {
                remove(&entry.path());
            }
        }
    }

    /// Deletes entries that have long been unused: old rule versions, runtimes of old compilers, and
    /// work folders on a file system without locks.
    pub(super) fn prune(&self, now: SystemTime) {
        const PREFIXES: [&str; 3] = ["libruntime-", "refused-", WORK_PREFIX];
        for path in unused(&self.0, now) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_ours =
                name.ends_with(EXTENSION) || PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            if is_ours {
                remove(&path);
            }
        }
    }

    /// Stores a build output with its checksum.
    pub(super) fn keep(&self, key: &Key, output: &[u8]) -> Result<(), Error> {
        let path = self.path(key);
        let file = self.write_temporary(&[&Sha256::digest(output), output])?;
        file.persist(&path)
            .map_err(|error| at(&path)(error.error))?;
        Ok(())
    }

    /// Stores the runtime library as rustc reads it, and returns its path.
    pub(super) fn keep_runtime(&self, key: &Key, library: &[u8]) -> Result<PathBuf, Error> {
        let path = self.runtime(key);
        // Two processes can race here. The first library must stay: a linker may be reading it, and a
        // second build has different symbol names.
        match self.write_temporary(&[library])?.persist_noclobber(&path) {
            Err(error) if error.error.kind() != io::ErrorKind::AlreadyExists => {
                Err(at(&path)(error.error))
            }
            _ => Ok(path),
        }
    }

    fn path(&self, key: &Key) -> PathBuf {
        self.0.join(format!("{}{EXTENSION}", key.0))
    }

    /// Returns the path for the compiled runtime, with a file name that rustc accepts.
    pub(super) fn runtime(&self, key: &Key) -> PathBuf {
        self.0.join(format!("libruntime-{}.rlib", key.0))
    }

    /// Creates a temporary work folder, which is deleted on drop. The caller must hold
    /// [the lock](Self::lock_for_work).
    pub(super) fn folder(&self) -> Result<tempfile::TempDir, Error> {
        tempfile::TempDir::with_prefix_in(WORK_PREFIX, &self.0).map_err(at(&self.0))
    }

    fn write_temporary(&self, parts: &[&[u8]]) -> Result<NamedTempFile, Error> {
        let mut file = NamedTempFile::with_prefix_in(WORK_PREFIX, &self.0).map_err(at(&self.0))?;
        for part in parts {
            file.write_all(part).map_err(at(&self.0))?;
        }
        Ok(file)
    }
}

fn remove(path: &Path) {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    if let Err(error) = removed {
        tracing::warn!(path = %path.display(), %error, "cannot delete an unused cache entry");
    }
}

/// Creates a folder with mode 0700. Fails if it exists and another user can write to it.
#[cfg(unix)]
fn create_private(folder: &Path) -> io::Result<()> {
    use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(folder)?;
    // The owner of a new file is this user. The file also shows that the folder is writable.
    let user = tempfile::tempfile_in(folder)?.metadata()?.uid();
    let metadata = fs::metadata(folder)?;
    if metadata.uid() != user || metadata.mode() & 0o022 != 0 {
        return Err(io::Error::other("another user can write to the folder"));
    }
    Ok(())
}

#[cfg(not(unix))]
fn create_private(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_work_of_a_killed_process_is_deleted_and_that_of_a_live_one_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache(folder.path().to_owned());
        let lock = cache.lock_for_work().unwrap().unwrap();
        let work = cache.folder().unwrap().keep();
        cache.remove_abandoned_work();
        assert!(work.exists());
        lock.unlock().unwrap();
        cache.remove_abandoned_work();
        assert!(!work.exists());
    }

    #[test]
    fn unused_entries_are_pruned() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache(folder.path().to_owned());
        let key = Key::of(&["rule"]);
        cache.keep(&key, b"component").unwrap();
        fs::write(cache.runtime(&key), "library").unwrap();
        for (name, file) in [
            ("refused-a", "rustc.txt"),
            ("work-1", "lib.rs"),
            ("deployed", "a.wasm"),
        ] {
            fs::create_dir(folder.path().join(name)).unwrap();
            fs::write(folder.path().join(name).join(file), "").unwrap();
        }
        let names = || {
            let entries = fs::read_dir(folder.path()).unwrap();
            entries
                .map(|entry| entry.unwrap().file_name())
                .collect::<Vec<_>>()
        };
        cache.prune(SystemTime::now());
        assert_eq!(names().len(), 5);
        assert_eq!(cache.get(&key).as_deref(), Some(&b"component"[..]));
        cache.prune(SystemTime::now() + Duration::from_secs(31 * 24 * 3600));
        assert_eq!(names(), ["deployed"]);
    }
}
