//! Session state: the client's identity, pending server-to-client requests, and cancellable
//! requests.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::Serving;
use super::resumable_stream::ResumableStreams;
use crate::ask::{Client, Service};
use crate::fault::Fault;
use crate::message::Id;
use crate::object::{Object, Raw};

type PendingResponses = HashMap<String, oneshot::Sender<Result<Object, Fault>>>;

/// Resources, at most, that one session watches,
const WATCHED_MAX: usize = 1024;
/// and the length of their URIs.
const URI_BYTES_MAX: usize = 4096;

/// Resources of whose changes a session wants to be told.
#[derive(Clone, Default)]
pub(super) struct Subscriptions {
    pub uris: BTreeSet<String>,
    /// How often they have become others.
    pub changes: u64,
}

/// What came of listening to the service.
pub(super) struct Subscription {
    /// How often what the session watches had changed when that began.
    pub changes: u64,
    /// The resources of whose changes it is told; or why it is told nothing.
    pub agreed: Result<Vec<String>, Fault>,
}

pub(super) struct Session {
    pub id: String,
    /// Whose it is.
    pub owner: String,
    /// The revision that was agreed on.
    pub version: &'static str,
    client: Client,
    /// What answered the latest request.
    service: Mutex<Arc<dyn Service>>,
    level: Mutex<Option<Raw>>,
    pub watched: watch::Sender<Subscriptions>,
    /// None until the service has said something.
    pub heard: watch::Sender<Option<Subscription>>,
    /// Requests to the client that it has not answered.
    asked: Mutex<PendingResponses>,
    /// Requests of the client that are worked on, by id; dropping one cancels it.
    running: Mutex<HashMap<String, oneshot::Sender<()>>>,
    next: AtomicU64,
    /// Its latest answers.
    pub lines: ResumableStreams,
    used: Mutex<Instant>,
    /// True from when it has ended.
    pub ended: watch::Sender<bool>,
}

impl Session {
    pub fn new(to: Serving, client: Client, version: &'static str) -> Self {
        // Whoever knows it and has the owner's token is the owner: it need not be secret,
        // but must not be anybody else's.
        let mut random = [0; 16];
        let _ = getrandom::fill(&mut random);
        Self {
            id: hex::encode(random),
            owner: to.caller,
            version,
            client,
            service: Mutex::new(to.service),
            level: Mutex::default(),
            watched: watch::Sender::default(),
            heard: watch::Sender::default(),
            asked: Mutex::default(),
            running: Mutex::default(),
            next: AtomicU64::new(1),
            lines: ResumableStreams::default(),
            used: Mutex::new(Instant::now()),
            ended: watch::Sender::default(),
        }
    }

    /// Who the client is, as each request tells the service.
    pub fn client(&self) -> Client {
        let log_level = self.level.lock().clone();
        Client {
            log_level,
            session: self.id.clone(),
            ..self.client.clone()
        }
    }

    /// What answers from now on. It asks as the caller has shown who it is, which expires sooner
    /// than sessions and what lasts in them.
    pub fn serve(&self, service: Arc<dyn Service>) {
        *self.service.lock() = service;
    }

    pub fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.service.lock())
    }

    pub fn set_level(&self, level: Raw) {
        *self.level.lock() = Some(level);
    }

    /// Begins or ends to watch a resource. What is heard of that has so many changes behind it;
    /// none when it watches too many, or that has too long a name.
    pub fn watch(&self, uri: String, on: bool) -> Option<u64> {
        let is_full = self.watched.borrow().uris.len() >= WATCHED_MAX;
        if on && (is_full || uri.len() > URI_BYTES_MAX) {
            return None;
        }
        self.watched.send_if_modified(|watched| {
            let is_other = match on {
                true => watched.uris.insert(uri),
                false => watched.uris.remove(&uri),
            };
            watched.changes += u64::from(is_other);
            is_other
        });
        Some(self.watched.borrow().changes)
    }

    /// Forgets a resource of whose changes nobody tells: nothing is to be heard anew for that.
    pub fn forget(&self, uri: &str) {
        self.watched.send_if_modified(|watched| {
            watched.uris.remove(uri);
            false
        });
    }

    /// Whether its client listens to what changes.
    pub fn listens(&self) -> bool {
        self.ended.receiver_count() > 0
    }

    /// An id for a request to the client, and where its answer comes.
    pub fn ask(&self) -> Option<(Id, oneshot::Receiver<Result<Object, Fault>>)> {
        let id = Id::number(self.next.fetch_add(1, Ordering::Relaxed))?;
        let (answer, answered) = oneshot::channel();
        let mut asked = self.asked.lock();
        asked.retain(|_, waiting| !waiting.is_closed());
        asked.insert(id.as_str().to_owned(), answer);
        Some((id, answered))
    }

    /// Takes the client's answer; false when nobody waits for it.
    pub fn answered(&self, id: &Id, outcome: Result<Object, Fault>) -> bool {
        let waiting = self.asked.lock().remove(id.as_str());
        waiting.is_some_and(|waiting| waiting.send(outcome).is_ok())
    }

    /// Notes that a request is worked on. What it gives resolves when that is cancelled.
    pub fn run(&self, id: &Id) -> oneshot::Receiver<()> {
        let (cancel, cancelled) = oneshot::channel();
        let mut running = self.running.lock();
        running.retain(|_, running| !running.is_closed());
        running.insert(id.as_str().to_owned(), cancel);
        cancelled
    }

    /// The client does not want that answer any more.
    pub fn cancel(&self, params: &Object) {
        if let Some(id) = params.get("requestId") {
            self.running.lock().remove(id.get());
        }
    }

    pub fn touch(&self) {
        *self.used.lock() = Instant::now();
    }

    pub fn used(&self) -> Instant {
        *self.used.lock()
    }

    pub fn is_idle(&self, now: Instant, limit: Duration) -> bool {
        now.saturating_duration_since(self.used()) > limit && !self.listens()
    }

    /// Ends the streams on which it is told what changes.
    pub fn close_streams(&self) {
        self.ended.send_replace(true);
    }

    pub fn end(&self) {
        self.close_streams();
        self.running.lock().clear();
        self.asked.lock().clear();
    }
}

/// Whatever is under way in a session holds it, so its client is gone for good by then.
impl Drop for Session {
    fn drop(&mut self) {
        self.service().release(&self.id);
    }
}
