//! A write-behind cache of the MCP sessions in a database. No call waits for a commit, and a leader
//! that is killed loses the changes of its last moment.
//!
//! A session's document is written when the session begins, changes or ends. Uses are not written,
//! so the idle timeouts start again with each leader.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use kgents_mcp::SessionStore;
use kgents_storage_api::{Change, Tables};
use kgents_storage_backend::postgres::DOCUMENTS;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The documents have the paths of a data folder's files, so an import or export carries them.
const PREFIX: &str = "mcp-sessions/";
/// The sessions in one commit. Most have under 1 KiB, and a client's can have 128 KiB.
const BATCH_MAX: usize = 100;
/// The delay after each write, which bounds the commits that clients can cause.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Sessions {
    tables: Arc<dyn Tables>,
    by_name: Mutex<HashMap<String, Session>>,
    /// The names whose documents are outdated.
    changed: Mutex<HashSet<String>>,
    has_changed: Notify,
    /// Held during a write, so that an older content cannot overtake a newer one.
    writing: Mutex<()>,
}

struct Session {
    bytes: Vec<u8>,
    used: SystemTime,
}

impl Sessions {
    /// Reads all sessions. Blocks.
    pub fn load(tables: Arc<dyn Tables>) -> io::Result<Arc<Self>> {
        let used = SystemTime::now();
        let rows = tables.scan(DOCUMENTS, PREFIX)?.into_iter();
        let by_name = rows.filter_map(|(path, bytes)| {
            let name = path.strip_prefix(PREFIX)?.to_owned();
            Some((name, Session { bytes, used }))
        });
        Ok(Arc::new(Self {
            by_name: Mutex::new(by_name.collect()),
            tables,
            changed: Mutex::default(),
            has_changed: Notify::new(),
            writing: Mutex::default(),
        }))
    }

    /// Writes the changes until the future is dropped.
    pub async fn run(self: &Arc<Self>) {
        loop {
            self.has_changed.notified().await;
            let is_written = self.flush().await;
            tokio::time::sleep(if is_written {
                WRITE_INTERVAL
            } else {
                RETRY_DELAY
            })
            .await;
        }
    }

    /// Writes the changes so far, and returns whether that succeeded. If not, they stay pending.
    pub async fn flush(self: &Arc<Self>) -> bool {
        let sessions = Arc::clone(self);
        let written = tokio::task::spawn_blocking(move || sessions.write_changes()).await;
        // A panic in the task has already been logged.
        written.unwrap_or(false)
    }

    fn write_changes(&self) -> bool {
        let _writing = self.writing.lock();
        let names: Vec<String> = self.changed.lock().drain().collect();
        let change = |name: &String| {
            let bytes = self.by_name.lock().get(name).map(|it| it.bytes.clone());
            DOCUMENTS.change(format!("{PREFIX}{name}"), bytes)
        };
        for batch in names.chunks(BATCH_MAX) {
            let changes: Vec<Change> = batch.iter().map(change).collect();
            if let Err(error) = self.tables.commit(&changes) {
                tracing::warn!(%error, "cannot save MCP sessions; a change of leader would end them");
                names.iter().for_each(|name| self.note_change(name));
                return false;
            }
        }
        true
    }

    fn note_change(&self, name: &str) {
        self.changed.lock().insert(name.to_owned());
        self.has_changed.notify_one();
    }
}

impl SessionStore for Sessions {
    fn read(&self, name: &str, cutoff: SystemTime) -> Option<Vec<u8>> {
        let by_name = self.by_name.lock();
        let session = by_name.get(name).filter(|it| it.used >= cutoff)?;
        Some(session.bytes.clone())
    }

    fn write(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let session = Session {
            bytes,
            used: SystemTime::now(),
        };
        self.by_name.lock().insert(name.to_owned(), session);
        self.note_change(name);
        Ok(())
    }

    fn touch(&self, name: &str) {
        if let Some(session) = self.by_name.lock().get_mut(name) {
            session.used = SystemTime::now();
        }
    }

    fn remove(&self, name: &str) {
        self.by_name.lock().remove(name);
        self.note_change(name);
    }

    fn remove_unused(&self, cutoff: SystemTime) {
        let mut by_name = self.by_name.lock();
        for (name, _) in by_name.extract_if(|_, it| it.used < cutoff) {
            self.note_change(&name);
        }
    }
}

/// Leaves out the sessions, which hold the session ids of servers.
impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_expiry_are_written_and_uses_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let file = kgents_records::store::FileTables::open(&dir.path().join("a"), &[DOCUMENTS]);
        let tables: Arc<dyn Tables> = Arc::new(file.unwrap());
        let stored = |name| {
            let next = Sessions::load(Arc::clone(&tables)).unwrap();
            next.read(name, SystemTime::UNIX_EPOCH)
        };
        let sessions = Sessions::load(Arc::clone(&tables)).unwrap();
        for name in ["kept", "ended"] {
            sessions.write(name, vec![1]).unwrap();
        }
        assert!(sessions.write_changes());
        sessions.touch("kept");
        assert!(sessions.changed.lock().is_empty());
        sessions.remove("ended");
        assert!(sessions.write_changes());
        assert_eq!((stored("kept"), stored("ended")), (Some(vec![1]), None));

        let later = SystemTime::now() + RETRY_DELAY;
        assert_eq!(sessions.read("kept", later), None);
        sessions.remove_unused(later);
        assert!(sessions.write_changes());
        assert_eq!(stored("kept"), None);
    }
}
