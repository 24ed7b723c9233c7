//! Serializes changes to the documents in `identity/` among the nucleus and commands.

use kgents_storage_api::Documents;
use kgents_svid::{Error, documents};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, Instant};

const FILE: &str = "lock";
/// In a database, this document exists while a process has the lock. It holds a random number.
const HOLDER: &str = "lock-holder";
/// A holder needs milliseconds, or up to 30 s during a failover of the database.
const ABANDONED_AFTER: Duration = Duration::from_secs(45);
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// Held until it is dropped.
pub(crate) enum Lock {
    File { _file: File },
    Document { folder: Documents, holder: [u8; 16] },
}

impl Lock {
    /// Waits for the lock of a folder.
    pub fn acquire(folder: &Documents) -> Result<Self, Error> {
        match folder.file(FILE) {
            Some(path) => Self::file(&path).map_err(documents::at(folder, FILE)),
            None => Self::document(folder, ABANDONED_AFTER).map_err(documents::at(folder, HOLDER)),
        }
    }

    fn file(path: &Path) -> io::Result<Self> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.create(true).append(true).open(path)?;
        file.lock().map(|()| Self::File { _file: file })
    }

    /// Takes over from a holder that it has seen for `abandoned_after`, so no clocks are compared.
    fn document(folder: &Documents, abandoned_after: Duration) -> io::Result<Self> {
        let mut holder = [0; 16];
        getrandom::fill(&mut holder).map_err(|error| io::Error::other(error.to_string()))?;
        let mut seen = None;
        let mut since = Instant::now();
        loop {
            match folder.create(HOLDER, &holder) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => {
                    let folder = folder.clone();
                    return created.map(|()| Self::Document { folder, holder });
                }
            }
            let current = folder.read(HOLDER)?;
            if current != seen {
                seen = current;
                since = Instant::now();
            } else if seen.is_some() && since.elapsed() >= abandoned_after {
                tracing::warn!("taking over an abandoned lock of the sidecars' keys");
                folder.remove(HOLDER)?;
            }
            std::thread::sleep(RETRY_EVERY);
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let Self::Document { folder, holder } = self else {
            return;
        };
        let released = folder.read(HOLDER).and_then(|current| {
            let is_own = current.as_deref() == Some(holder.as_slice());
            if is_own {
                folder.remove(HOLDER)
            } else {
                Ok(false)
            }
        });
        if let Err(error) = released {
            tracing::warn!(%error, "cannot release the lock of the sidecars' keys; it expires");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_storage_api::MemoryStore;
    use std::sync::Arc;

    #[test]
    fn an_abandoned_lock_is_taken_over_and_only_its_new_holder_releases_it() {
        let folder = Documents::new(Arc::new(MemoryStore::default()));
        let abandoned = Lock::acquire(&folder).unwrap();
        let current = Lock::document(&folder, Duration::ZERO).unwrap();
        drop(abandoned);
        assert_eq!(folder.list().unwrap(), [HOLDER]);
        drop(current);
        assert!(folder.list().unwrap().is_empty());
    }
}
