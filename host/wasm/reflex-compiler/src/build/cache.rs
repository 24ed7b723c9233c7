//! A content-addressed cache of build outputs. Files are written atomically, so several
//! processes can share the directory.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kgents_engine::cache::{touch, unused};
use sha2::{Digest, Sha256};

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
        Self(format!("{:x}", digest.finalize()))
    }
}

/// The cache folder.
#[derive(Clone, Debug)]
pub(super) struct Cache(pub(super) PathBuf);

/// The file extension of cached components.
const EXTENSION: &str = ".reflex";
/// Length of the checksum that precedes each cached component.
const CHECKSUM_BYTES: usize = 32;

impl Cache {
    /// Returns a cached component, if it exists and its checksum matches.
    pub(super) fn component(&self, key: &Key) -> Option<Vec<u8>> {
        let bytes = fs::read(self.path(key)).ok()?;
        let (sum, component) = bytes.split_at_checked(CHECKSUM_BYTES)?;
        let is_intact = Sha256::digest(component).as_slice() == sum;
        if is_intact {
            touch(&self.path(key));
        }
        is_intact.then(|| component.to_vec())
    }

    /// Deletes entries that have long been unused: old rule versions, runtimes of old compilers, and
    /// work folders of killed processes.
    pub(super) fn prune(&self, now: SystemTime) {
        const PREFIXES: [&str; 3] = ["libruntime-", "refused-", "work-"];
        for path in unused(&self.0, now) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_ours =
                name.ends_with(EXTENSION) || PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            let removed = match is_ours {
                true if path.is_dir() => fs::remove_dir_all(&path),
                true => fs::remove_file(&path),
                false => Ok(()),
            };
            if let Err(error) = removed {
                tracing::warn!(path = %path.display(), %error, "cannot delete an unused cache entry");
            }
        }
    }

    /// Stores a compiled component.
    pub(super) fn keep(&self, key: &Key, component: &[u8]) -> Result<(), Error> {
        let sum = Sha256::digest(component);
        self.put(&self.path(key), &[&sum, component])
    }

    fn path(&self, key: &Key) -> PathBuf {
        self.0.join(format!("{}{EXTENSION}", key.0))
    }

    /// Returns the path for the compiled runtime, with a file name that rustc accepts.
    pub(super) fn runtime(&self, key: &Key) -> PathBuf {
        self.0.join(format!("libruntime-{}.rlib", key.0))
    }

    /// Creates a temporary work folder, which is deleted on drop.
    pub(super) fn folder(&self) -> Result<tempfile::TempDir, Error> {
        fs::create_dir_all(&self.0).map_err(at(&self.0))?;
        tempfile::TempDir::with_prefix_in("work-", &self.0).map_err(at(&self.0))
    }

    fn put(&self, path: &Path, parts: &[&[u8]]) -> Result<(), Error> {
        let mut file = tempfile::NamedTempFile::new_in(&self.0).map_err(at(&self.0))?;
        for part in parts {
            file.write_all(part).map_err(at(path))?;
        }
        file.persist(path).map_err(|error| at(path)(error.error))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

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
        assert_eq!(cache.component(&key).as_deref(), Some(&b"component"[..]));
        cache.prune(SystemTime::now() + Duration::from_secs(31 * 24 * 3600));
        assert_eq!(names(), ["deployed"]);
    }
}
