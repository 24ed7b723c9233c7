//! A content-addressed cache of build outputs. Files are written atomically, so several
//! processes can share the directory.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kgents_engine::cache::{touch, unused};
use sha2::{Digest, Sha256};

use super::error::{Error, at};

/// Names of files: a digest over all that went into one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key(pub(super) String);

impl Key {
    /// Over these, each with its length, so that no two lists are one text.
    pub(super) fn of(parts: &[&str]) -> Self {
        let mut digest = Sha256::new();
        for part in parts {
            digest.update(part.len().to_le_bytes());
            digest.update(part);
        }
        Self(format!("{:x}", digest.finalize()))
    }
}

/// The folder.
#[derive(Clone, Debug)]
pub(super) struct Cache(pub(super) PathBuf);

/// How kept components end.
const ENDING: &str = ".reflex";
/// Bytes of the checksum before each kept component.
const SUM: usize = 32;

impl Cache {
    /// A compiled component, if it is there and whole.
    pub(super) fn component(&self, key: &Key) -> Option<Vec<u8>> {
        let bytes = fs::read(self.path(key)).ok()?;
        let (sum, component) = bytes.split_at_checked(SUM)?;
        let is_whole = Sha256::digest(component).as_slice() == sum;
        if is_whole {
            touch(&self.path(key));
        }
        is_whole.then(|| component.to_vec())
    }

    /// Drops what nobody used for long: each version of a rule, and each compiler, leaves
    /// something behind; and so does who was killed at it.
    pub(super) fn prune(&self, now: SystemTime) {
        const OURS: [&str; 3] = ["libruntime-", "refused-", "work-"];
        for path in unused(&self.0, now) {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_ours = name.ends_with(ENDING) || OURS.iter().any(|one| name.starts_with(one));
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

    /// Keeps a compiled component.
    pub(super) fn keep(&self, key: &Key, component: &[u8]) -> Result<(), Error> {
        let sum = Sha256::digest(component);
        self.put(&self.path(key), &[&sum, component])
    }

    fn path(&self, key: &Key) -> PathBuf {
        self.0.join(format!("{}{ENDING}", key.0))
    }

    /// Where the runtime lies, or would, under a name that rustc takes.
    pub(super) fn runtime(&self, key: &Key) -> PathBuf {
        self.0.join(format!("libruntime-{}.rlib", key.0))
    }

    /// A folder of one's own, gone when it is dropped.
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
    fn what_nobody_used_for_long_is_dropped() {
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
