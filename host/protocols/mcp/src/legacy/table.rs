//! The live sessions of an endpoint: lookup, resumption after a restart, eviction and expiry.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Serving;
use super::session::Session;
use crate::session_files::{IDLE, SessionFiles, TOUCH_INTERVAL};
use crate::session_state::Record;

/// The session limit per caller; the least recently used one is evicted.
const SESSIONS_MAX: usize = 256;

type Live = HashMap<String, Arc<Session>>;

#[derive(Default)]
pub(super) struct Table {
    live: Mutex<Live>,
    files: Option<SessionFiles>,
    /// Each `initialize` in flight holds a clone.
    pub opening: Arc<()>,
}

impl Table {
    /// A table that saves its sessions, and expires them in a task of the current runtime.
    pub fn saved_in(files: SessionFiles) -> Arc<Self> {
        let table = Arc::new(Self {
            files: Some(files.clone()),
            ..Self::default()
        });
        tokio::spawn(keep_expiring(Arc::downgrade(&table), files));
        table
    }

    pub fn add(&self, session: Arc<Session>) {
        if let Some(files) = &self.files {
            session.state.save_in(files.file(&session.id));
        }
        insert(&mut self.live.lock(), session);
    }

    /// Returns a session of this caller and path, from memory or from its file.
    pub fn find(&self, id: &str, serving: &Serving) -> Option<Arc<Session>> {
        let mut live = self.live.lock();
        if let Some(session) = live.get(id) {
            let is_live = !session.is_over(Instant::now(), IDLE);
            return (is_live && session.is_opened_by(serving)).then(|| Arc::clone(session));
        }
        let file = self.files.as_ref()?.file(id);
        let record: Record = file.load(SystemTime::now())?;
        let session = Arc::new(Session::resumed(id, record, file, serving));
        if !session.is_opened_by(serving) {
            return None;
        }
        insert(&mut live, Arc::clone(&session));
        Some(session)
    }

    /// Removes the sessions that have ended or expired.
    pub fn remove_ended(&self) {
        remove_ended(&mut self.live.lock());
    }

    pub fn all(&self) -> Vec<Arc<Session>> {
        self.live.lock().values().cloned().collect()
    }
}

fn remove_ended(live: &mut Live) {
    let now = Instant::now();
    live.retain(|_, session| {
        let is_over = session.is_over(now, IDLE);
        if is_over {
            session.expire();
        }
        !is_over
    });
}

fn insert(live: &mut Live, session: Arc<Session>) {
    remove_ended(live);
    let owned = live.values().filter(|other| other.owner == session.owner);
    let owned: Vec<(Instant, String)> = owned.map(|o| (o.used(), o.id.clone())).collect();
    if owned.len() >= SESSIONS_MAX
        && let Some((_, oldest)) = owned.into_iter().min()
        && let Some(evicted) = live.remove(&oldest)
    {
        evicted.end();
    }
    live.insert(session.id.clone(), session);
}

async fn keep_expiring(table: Weak<Table>, files: SessionFiles) {
    loop {
        tokio::time::sleep(TOUCH_INTERVAL).await;
        let Some(table) = table.upgrade() else {
            return;
        };
        table.remove_ended();
        for session in table.all() {
            session.streams.remove_expired(Instant::now());
            // A client with an open notification stream is not idle.
            if session.listens() {
                session.touch();
            }
        }
        let files = files.clone();
        tokio::task::spawn_blocking(move || files.remove_expired(SystemTime::now()));
    }
}
