//! Measures the free space of a data folder's disk, and keeps a reserve on it.
//!
//! Freeing space takes some: the `EXPIRE` event and the retention note precede a deletion, and a
//! start or a stop writes a few files. The reserve is an allocated file that is given up for that
//! work and taken back after it, so that calls do not use it up. All functions block briefly.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// Backups and transfers leave out names that start with a dot.
const FILE: &str = ".reserve";
/// Enough for a start, a few commits of the store, and the calls that arrive during a loan.
const RESERVE_BYTES_MAX: u64 = 4 << 20;
/// The reserve takes at most one part in this many of a small disk.
const RESERVE_PARTS: u64 = 16;
const BLOCK_BYTES: u64 = 4096;

/// The space of a file system, without the blocks that it keeps for root.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The bytes that can still be written.
    pub free_bytes: u64,
    /// The free and the used bytes.
    pub total_bytes: u64,
}

impl Space {
    /// Measures the file system of `path`.
    ///
    /// # Errors
    /// What the operating system reports.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let used = found.f_blocks.saturating_sub(found.f_bfree);
        Ok(Self {
            free_bytes: bytes(found.f_bavail),
            total_bytes: bytes(used.saturating_add(found.f_bavail)),
        })
    }

    /// Whether less is free than the reserve holds, so that small writes may fail.
    #[must_use]
    pub fn is_full(self) -> bool {
        self.free_bytes < self.reserve_bytes()
    }

    fn reserve_bytes(self) -> u64 {
        RESERVE_BYTES_MAX.min(self.total_bytes / RESERVE_PARTS)
    }
}

/// The reserve's space is free until this is dropped. Dropping it also creates a missing reserve.
#[must_use = "dropping it takes the space back"]
pub struct Loan {
    data_dir: PathBuf,
}

impl Loan {
    /// Lends the whole reserve, for the work of retention.
    pub fn for_retention(data_dir: &Path) -> Self {
        Self::keeping(data_dir, 0)
    }

    /// Lends three quarters. Another program may take what is free during a start, and retention
    /// must still find some.
    pub fn for_start(data_dir: &Path) -> Self {
        let keep_bytes = Space::of(data_dir).map_or(0, |space| space.reserve_bytes() / 4);
        Self::keeping(data_dir, keep_bytes)
    }

    /// Lends as much as for a start, for the last writes of a process.
    pub fn for_stop(data_dir: &Path) -> Self {
        Self::for_start(data_dir)
    }

    fn keeping(data_dir: &Path, keep_bytes: u64) -> Self {
        // Without a reserve, the work still succeeds on a disk that has room.
        let _ = File::options()
            .write(true)
            .open(data_dir.join(FILE))
            .and_then(|file| {
                file.set_len(keep_bytes.min(file.metadata()?.len()))?;
                // A journaling file system reuses the blocks only after a commit.
                file.sync_all()
            });
        Self {
            data_dir: data_dir.to_owned(),
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if let Err(error) = refill(&self.data_dir) {
            tracing::debug!(%error, "cannot refill the disk reserve");
        }
    }
}

/// Completes a reserve that a full disk left short, once there is so much room that no [`Loan`]
/// can depend on it.
///
/// # Errors
/// What the operating system reports.
pub fn top_up(data_dir: &Path) -> io::Result<()> {
    let space = Space::of(data_dir)?;
    if space.free_bytes < space.reserve_bytes().saturating_mul(2) {
        return Ok(());
    }
    refill(data_dir)
}

/// Grows the reserve to its size, or as far as the disk allows.
fn refill(data_dir: &Path) -> io::Result<()> {
    let wanted = Space::of(data_dir)?.reserve_bytes();
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(data_dir.join(FILE))?;
    let mut length = file.metadata()?.len();
    let mut step = wanted;
    while length < wanted {
        step = step.min(wanted - length);
        match fallocate(&file, FallocateFlags::empty(), length, step) {
            Ok(()) => length += step,
            Err(_) if step > BLOCK_BYTES => step /= 2,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_free_only_during_a_loan() {
        let dir = tempfile::tempdir().unwrap();
        let length = || dir.path().join(FILE).metadata().unwrap().len();
        let size = Space::of(dir.path()).unwrap().reserve_bytes();
        drop(Loan::for_start(dir.path()));
        assert_eq!(length(), size);
        for (lend, kept) in [
            (Loan::for_start as fn(&Path) -> Loan, size / 4),
            (Loan::for_retention, 0),
        ] {
            let loan = lend(dir.path());
            assert_eq!(length(), kept);
            drop(loan);
            assert_eq!(length(), size);
        }
    }
}
