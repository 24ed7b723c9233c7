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

/// The maximum number of subscribed resources per session.
const WATCHED_MAX: usize = 1024;
/// The maximum length of a subscribed URI.
const URI_BYTES_MAX: usize = 4096;

/// A session's resource subscriptions.
#[derive(Clone, Default)]
pub(super) struct Subscriptions {
    pub uris: BTreeSet<String>,
    /// Incremented on every change to `uris`.
    pub changes: u64,
}

/// The service's reply to a subscription.
pub(super) struct Subscription {
    /// The value of [`Subscriptions::changes`] when it was requested.
    pub changes: u64,
    /// The accepted URIs, or the error.
    pub agreed: Result<Vec<String>, Fault>,
}

pub(super) struct Session {
    pub id: String,
    /// The caller that opened the session.
    pub owner: String,
    /// The revision that was agreed on.
    pub version: &'static str,
    client: Client,
    /// The service of the latest request.
    service: Mutex<Arc<dyn Service>>,
    level: Mutex<Option<Raw>>,
    pub watched: watch::Sender<Subscriptions>,
    /// `None` until the service replies.
    pub acknowledged: watch::Sender<Option<Subscription>>,
    /// Requests to the client that it has not answered.
    pending: Mutex<PendingResponses>,
    /// Requests of the client that are worked on, by id; dropping one cancels it.
    running: Mutex<HashMap<String, oneshot::Sender<()>>>,
    next: AtomicU64,
    /// Its latest answers.
    pub streams: ResumableStreams,
    used: Mutex<Instant>,
    /// True from when it has ended.
    pub ended: watch::Sender<bool>,
}

impl Session {
    pub fn new(serving: Serving, client: Client, version: &'static str) -> Self {
        // The id must be unique, but not secret: using it also needs the owner's token.
        let mut random = [0; 16];
        let _ = getrandom::fill(&mut random);
        Self {
            id: hex::encode(random),
            owner: serving.caller,
            version,
            client,
            service: Mutex::new(serving.service),
            level: Mutex::default(),
            watched: watch::Sender::default(),
            acknowledged: watch::Sender::default(),
            pending: Mutex::default(),
            running: Mutex::default(),
            next: AtomicU64::new(1),
            streams: ResumableStreams::default(),
            used: Mutex::new(Instant::now()),
            ended: watch::Sender::default(),
        }
    }

    /// Returns the client description to pass with each request.
    pub fn client(&self) -> Client {
        let log_level = self.level.lock().clone();
        Client {
            log_level,
            session: self.id.clone(),
            ..self.client.clone()
        }
    }

    /// Replaces the service. It carries the caller's token, which expires sooner than the session.
    pub fn serve(&self, service: Arc<dyn Service>) {
        *self.service.lock() = service;
    }

    pub fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.service.lock())
    }

    pub fn set_level(&self, level: Raw) {
        *self.level.lock() = Some(level);
    }

    /// Adds or removes a subscription and returns the new change count. Returns `None` if there
    /// are too many subscriptions or the URI is too long.
    pub fn watch(&self, uri: String, on: bool) -> Option<u64> {
        let is_full = self.watched.borrow().uris.len() >= WATCHED_MAX;
        if on && (is_full || uri.len() > URI_BYTES_MAX) {
            return None;
        }
        self.watched.send_if_modified(|watched| {
            let is_changed = match on {
                true => watched.uris.insert(uri),
                false => watched.uris.remove(&uri),
            };
            watched.changes += u64::from(is_changed);
            is_changed
        });
        Some(self.watched.borrow().changes)
    }

    /// Removes a rejected subscription without triggering a resubscribe.
    pub fn forget(&self, uri: &str) {
        self.watched.send_if_modified(|watched| {
            watched.uris.remove(uri);
            false
        });
    }

    /// Whether the client has a notification stream open.
    pub fn listens(&self) -> bool {
        self.ended.receiver_count() > 0
    }

    /// An id for a request to the client, and where its answer comes.
    pub fn ask(&self) -> Option<(Id, oneshot::Receiver<Result<Object, Fault>>)> {
        let id = Id::number(self.next.fetch_add(1, Ordering::Relaxed))?;
        let (answer, answered) = oneshot::channel();
        let mut pending = self.pending.lock();
        pending.retain(|_, waiting| !waiting.is_closed());
        pending.insert(id.as_str().to_owned(), answer);
        Some((id, answered))
    }

    /// Delivers the client's response. Returns false if no request waits for it.
    pub fn answered(&self, id: &Id, outcome: Result<Object, Fault>) -> bool {
        let waiting = self.pending.lock().remove(id.as_str());
        waiting.is_some_and(|waiting| waiting.send(outcome).is_ok())
    }

    /// Registers a running request. The receiver resolves when it is cancelled.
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

    /// Closes the notification streams.
    pub fn close_streams(&self) {
        self.ended.send_replace(true);
    }

    pub fn end(&self) {
        self.close_streams();
        self.running.lock().clear();
        self.pending.lock().clear();
    }
}

/// Requests in flight hold the session, so none is left when it drops.
impl Drop for Session {
    fn drop(&mut self) {
        self.service().release(&self.id);
    }
}
