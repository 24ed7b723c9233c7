//! Gets copies of the databases from a running mesh. No other process can read them consistently.
//!
//! The backup creates a folder in `.backup/`, with the file `.request`. The mesh removes that file,
//! copies its databases into the folder, and writes `.done`, which is empty or holds its error.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use kgents_config::run::is_locked;
use tempfile::TempDir;

use kgents_types::error_chain;

use crate::archive::create_private_dir;
use crate::error::{Error, cannot};

/// How often a mesh should call [`serve`].
pub const POLL_EVERY: Duration = Duration::from_millis(500);
/// How long a mesh may take to notice a request. It may still be starting.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);
const REQUESTS: &str = ".backup";
/// Locked by a backup for as long as it needs its folder.
const REQUEST_LOCK: &str = ".lock";
const REQUEST: &str = ".request";
const DONE: &str = ".done";

/// A folder with copies of the databases, which is removed when this is dropped.
pub(crate) struct Snapshot {
    pub folder: TempDir,
    _lock: File,
}

/// Asks the running mesh for a snapshot, and waits for it.
pub(crate) fn request(data_dir: &Path) -> Result<Snapshot, Error> {
    let requests = data_dir.join(REQUESTS);
    let ask = || {
        create_private_dir(&requests)?;
        let folder = tempfile::tempdir_in(&requests)?;
        let lock = File::create(folder.path().join(REQUEST_LOCK))?;
        lock.lock()?;
        File::create(folder.path().join(REQUEST))?;
        Ok(Snapshot {
            folder,
            _lock: lock,
        })
    };
    let snapshot = ask().map_err(cannot("write to", &requests))?;
    let folder = snapshot.folder.path();
    let asked_at = Instant::now();
    let why = loop {
        match fs::read_to_string(folder.join(DONE)) {
            Ok(why) if why.is_empty() => return Ok(snapshot),
            Ok(why) => break why,
            Err(error) if error.kind() != io::ErrorKind::NotFound => break error.to_string(),
            Err(_) if !folder.exists() => break "its disk may be full".to_owned(),
            Err(_) if !is_locked(data_dir) => break "it has stopped; try again".to_owned(),
            Err(_) if asked_at.elapsed() > NOTICE_TIMEOUT && folder.join(REQUEST).exists() => {
                break "it does not answer; run this as the mesh's user, or stop the mesh first"
                    .to_owned();
            }
            Err(_) => std::thread::sleep(POLL_EVERY / 10),
        }
    };
    Err(Error::Snapshot(why))
}

/// Why the mesh could not copy its databases. The backup shows it.
pub type CopyError = Box<dyn std::error::Error>;

/// Answers pending requests: `copy` writes the databases into the folder that it gets. Also removes
/// the copies that a killed backup left behind.
///
/// # Errors
/// If a request's folder cannot be used.
pub fn serve(data_dir: &Path, copy: impl Fn(&Path) -> Result<(), CopyError>) -> io::Result<()> {
    let requests = match fs::read_dir(data_dir.join(REQUESTS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        requests => requests?,
    };
    for entry in requests {
        let folder = entry?.path();
        let request = folder.join(REQUEST);
        let done = folder.join(DONE);
        // Once the folder has an entry besides the lock file, the backup has taken the lock.
        let is_begun = fs::read_dir(&folder).is_ok_and(|entries| entries.count() > 1);
        let Some(lock) = File::open(folder.join(REQUEST_LOCK))
            .ok()
            .filter(|_| is_begun)
        else {
            continue;
        };
        if lock.try_lock().is_ok() {
            fs::remove_dir_all(&folder)?;
        } else if fs::remove_file(request).is_ok() {
            let why = copy(&folder).map_or_else(|error| error_chain(&*error), |()| String::new());
            let written =
                kgents_atomic_file::write(&done, why.as_bytes(), kgents_atomic_file::PRIVATE);
            // If the disk is too full for `.done`, removing the folder makes the backup fail.
            written.or_else(|_| fs::remove_dir_all(&folder))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_the_mesh_reaches_the_backup() {
        let dir = tempfile::tempdir().unwrap();
        let lock = File::create(dir.path().join("lock")).unwrap();
        lock.lock().unwrap();
        std::thread::scope(|scope| {
            let asking = scope.spawn(|| request(dir.path()).err().unwrap());
            while !asking.is_finished() {
                let _ = serve(dir.path(), |_| Err("no space".into()));
            }
            assert!(asking.join().unwrap().to_string().contains("no space"));
        });
    }

    #[test]
    fn the_copies_of_a_killed_backup_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join(REQUESTS).join("killed");
        fs::create_dir_all(&folder).unwrap();
        for name in [REQUEST_LOCK, DONE, "state.redb"] {
            fs::write(folder.join(name), "").unwrap();
        }
        serve(dir.path(), |_| Ok(())).unwrap();
        assert!(!folder.exists());
    }
}
