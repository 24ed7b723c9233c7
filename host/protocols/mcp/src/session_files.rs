//! Keeps one small file per session, so that sessions survive a restart. A second file,
//! `NAME.used`, has the time of the session's last use.
//!
//! Files are replaced atomically but not synced. They survive the death of the process, and a
//! file that a power loss damages reads as absent. A [`SessionStore`] can replace the folder.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

/// The idle timeout of a session. Clients start a new one after it expires.
pub(crate) const IDLE: Duration = Duration::from_secs(3600);
/// The minimum interval between updates of a session's last use.
pub(crate) const TOUCH_INTERVAL: Duration = Duration::from_secs(60);
/// The name of the subfolder in the data folder.
const FOLDER: &str = "mcp-sessions";
/// The extension of the file with a session's last use, in Unix seconds.
const USED: &str = "used";

/// Stores sessions by name. Only `remove_unused` may wait for more than a local disk, since the
/// others run on the async runtime and under locks.
pub trait SessionStore: std::fmt::Debug + Send + Sync {
    /// Reads a session, unless it is absent or was last used before `cutoff`.
    fn read(&self, name: &str, cutoff: SystemTime) -> Option<Vec<u8>>;
    /// Creates or replaces a session, which counts as a use.
    fn write(&self, name: &str, bytes: Vec<u8>) -> io::Result<()>;
    /// Records a use of a session.
    fn touch(&self, name: &str);
    /// Removes a session, if it exists.
    fn remove(&self, name: &str);
    /// Removes the sessions that were last used before `cutoff`.
    fn remove_unused(&self, cutoff: SystemTime);
}

/// The session files of one endpoint or upstream server.
#[derive(Clone, Debug)]
pub struct SessionFiles {
    store: Arc<dyn SessionStore>,
    scope: Sha256,
}

impl SessionFiles {
    /// Uses the files in this data folder. Nothing is created until a session is saved.
    #[must_use]
    pub fn in_data_folder(data: &Path) -> Self {
        Self::in_store(Arc::new(Folder(data.join(FOLDER))))
    }

    /// Uses a store in place of a folder.
    #[must_use]
    pub fn in_store(store: Arc<dyn SessionStore>) -> Self {
        Self {
            store,
            scope: Sha256::new(),
        }
    }

    /// A separate set of files in the same store.
    #[must_use]
    pub fn scoped(&self, name: &str) -> Self {
        let scope = self.scope.clone().chain_update(Sha256::digest(name));
        Self {
            store: Arc::clone(&self.store),
            scope,
        }
    }

    /// The file of a session. Its name is a digest, because clients supply `key`.
    pub(crate) fn file(&self, key: &str) -> SessionFile {
        SessionFile {
            store: Arc::clone(&self.store),
            name: hex::encode(self.scoped(key).scope.finalize()),
            touched: Mutex::default(),
        }
    }

    /// Removes the files of expired sessions, in all scopes.
    pub(crate) fn remove_expired(&self, now: SystemTime) {
        self.store.remove_unused(now - IDLE);
    }
}

/// The file of one session, which may not exist.
#[derive(Debug)]
pub(crate) struct SessionFile {
    store: Arc<dyn SessionStore>,
    name: String,
    touched: Mutex<Option<Instant>>,
}

impl SessionFile {
    /// Reads the file. Returns `None` if it is absent, damaged or expired.
    pub fn load<T: DeserializeOwned>(&self, now: SystemTime) -> Option<T> {
        serde_json::from_slice(&self.store.read(&self.name, now - IDLE)?).ok()
    }

    /// Replaces the file. On failure, removes it so that stale content is not loaded, and returns
    /// `None`.
    pub fn save(self, content: &impl Serialize) -> Option<Self> {
        let json = serde_json::to_vec(content).map_err(io::Error::from);
        if let Err(error) = json.and_then(|json| self.store.write(&self.name, json)) {
            tracing::warn!(%error, "cannot save an MCP session; it will not survive a restart");
            self.remove();
            return None;
        }
        Some(self)
    }

    /// Records a use of the session.
    pub fn touch(&self) {
        let mut touched = self.touched.lock();
        if touched.is_some_and(|touched| touched.elapsed() < TOUCH_INTERVAL) {
            return;
        }
        *touched = Some(Instant::now());
        self.store.touch(&self.name);
    }

    pub fn remove(self) {
        self.store.remove(&self.name);
    }
}

#[derive(Debug)]
struct Folder(PathBuf);

impl SessionStore for Folder {
    fn read(&self, name: &str, cutoff: SystemTime) -> Option<Vec<u8>> {
        let path = self.0.join(name);
        if is_unused(&path, cutoff) {
            return None;
        }
        fs::read(path).ok()
    }

    fn write(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        // `NamedTempFile` creates the file readable only by its owner.
        let mut file = tempfile::NamedTempFile::new_in(&self.0)?;
        file.write_all(&bytes)?;
        file.persist(self.0.join(name))?;
        self.touch(name);
        Ok(())
    }

    fn touch(&self, name: &str) {
        record_use(&self.0.join(name), SystemTime::now());
    }

    fn remove(&self, name: &str) {
        remove(&self.0.join(name));
    }

    fn remove_unused(&self, cutoff: SystemTime) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            if is_unused(&entry.path(), cutoff) {
                remove(&entry.path());
            }
        }
    }
}

fn record_use(path: &Path, at: SystemTime) {
    let since_epoch = at.duration_since(SystemTime::UNIX_EPOCH);
    let seconds = since_epoch.unwrap_or_default().as_secs().to_string();
    let written = tempfile::NamedTempFile::new_in(path.with_file_name("")).and_then(|mut file| {
        file.write_all(seconds.as_bytes())?;
        Ok(file.persist(path.with_extension(USED))?)
    });
    if let Err(error) = written {
        tracing::debug!(%error, "cannot record the use of an MCP session");
    }
}

/// A session without a time, such as one of an earlier release, starts its idle timeout now.
fn is_unused(path: &Path, cutoff: SystemTime) -> bool {
    let text = fs::read_to_string(path.with_extension(USED)).unwrap_or_default();
    let since_epoch = text.parse().ok().map(Duration::from_secs);
    let used = since_epoch.and_then(|since| SystemTime::UNIX_EPOCH.checked_add(since));
    if used.is_none() && path.exists() {
        record_use(path, SystemTime::now());
    }
    used.is_some_and(|used| used < cutoff)
}

/// Removes both files of a session, given either.
fn remove(path: &Path) {
    for path in ["", USED].map(|extension| path.with_extension(extension)) {
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, path = %path.display(), "cannot remove the file of an MCP session");
        }
    }
}

/// Returns the first request or stream number of a resumed session. It is derived from the clock,
/// to avoid the previous process's numbers, and leaves room below 2^31 for peers with 32-bit ids.
pub(crate) fn first_number(now: SystemTime) -> u64 {
    let since_epoch = now.duration_since(SystemTime::UNIX_EPOCH);
    let ms = since_epoch.unwrap_or_default().as_millis();
    u64::try_from(ms % (1 << 30)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_found_only_in_its_scope_and_until_it_expires() {
        let data = tempfile::tempdir().unwrap();
        let files = SessionFiles::in_data_folder(data.path());
        let own = files.scoped("a");
        let other = files.scoped("b");
        own.file("../1").save(&7).unwrap();
        let now = SystemTime::now();
        let later = now + IDLE + TOUCH_INTERVAL;
        files.remove_expired(now);
        assert_eq!(own.file("../1").load(now), Some(7));
        assert_eq!(other.file("../1").load::<u8>(now), None);
        assert_eq!(own.file("../1").load::<u8>(later), None);
        files.remove_expired(later);
        assert_eq!(fs::read_dir(data.path().join(FOLDER)).unwrap().count(), 0);
    }

    #[test]
    fn a_use_postpones_the_expiry() {
        let data = tempfile::tempdir().unwrap();
        let files = SessionFiles::in_data_folder(data.path());
        let file = files.file("1").save(&7).unwrap();
        let now = SystemTime::now();
        let path = data.path().join(FOLDER).join(&file.name);
        record_use(&path, now - 2 * IDLE);
        assert_eq!(file.load::<u8>(now), None);
        file.touch();
        assert_eq!(file.load(now), Some(7));
    }

    #[test]
    fn a_copied_file_of_an_earlier_release_opens_and_then_expires() {
        let data = tempfile::tempdir().unwrap();
        let file = SessionFiles::in_data_folder(data.path()).file("1");
        fs::create_dir(data.path().join(FOLDER)).unwrap();
        let mut copy = fs::File::create(data.path().join(FOLDER).join(&file.name)).unwrap();
        copy.write_all(b"7").unwrap();
        copy.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(file.load(SystemTime::now()), Some(7));
        assert_eq!(file.load::<u8>(SystemTime::now() + 2 * IDLE), None);
    }
}
