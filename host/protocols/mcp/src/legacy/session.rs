//! Session state: the client's identity, pending server-to-client requests, and cancellable
//! requests.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::Serving;
use super::resumable_stream::ResumableStreams;
use crate::ask::{Client, Service};
use crate::fault::Fault;
use crate::message::Id;
use crate::object::Object;
use crate::session_files::{SessionFile, first_number};
use crate::session_state::{Record, SessionState};
use crate::version;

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

/// The service of one HTTP request. It carries that request's token and `baggage` headers.
#[derive(Clone)]
pub(super) struct Handler {
    pub service: Arc<dyn Service>,
    baggage: Vec<HeaderValue>,
}

impl Handler {
    pub fn new(headers: &HeaderMap, serving: &Serving) -> Self {
        Self {
            service: Arc::clone(&serving.service),
            baggage: headers.get_all("baggage").iter().cloned().collect(),
        }
    }

    /// Takes the token of the session's latest request, unless that may be for another user.
    pub fn renew(&mut self, session: &Session) {
        let latest = session.handler.lock().clone();
        if latest.baggage == self.baggage {
            *self = latest;
        }
    }
}

pub(super) struct Session {
    pub id: String,
    /// The caller that opened the session.
    pub owner: String,
    /// The server that the session's path addresses.
    agent: Option<String>,
    /// Whether the session was opened by an earlier process.
    pub is_resumed: bool,
    pub state: Arc<SessionState>,
    /// The negotiated revision.
    pub version: &'static str,
    client: Client,
    /// That of the latest request.
    handler: Mutex<Handler>,
    pub watched: watch::Sender<Subscriptions>,
    /// `None` until the service replies.
    pub acknowledged: watch::Sender<Option<Subscription>>,
    /// Server-to-client requests that await a response.
    pending: Mutex<PendingResponses>,
    /// The client's requests in flight, by id. Dropping an entry cancels its request.
    running: Mutex<HashMap<String, oneshot::Sender<()>>>,
    next: AtomicU64,
    /// The most recent responses, for resumption.
    pub streams: ResumableStreams,
    used: Mutex<Instant>,
    /// Set when the session ends.
    pub ended: watch::Sender<bool>,
}

impl Session {
    pub fn new(serving: &Serving, client: Client, version: &'static str) -> Self {
        // The id must be unique, but not secret: using it also needs the owner's token.
        let mut random = [0; 16];
        let _ = getrandom::fill(&mut random);
        let record = Record {
            owner: serving.caller.clone(),
            agent: serving.agent.clone(),
            version: version.to_owned(),
            capabilities: client.capabilities,
            info: client.info,
            ..Record::default()
        };
        Self::of(hex::encode(random), record, None, serving)
    }

    /// Continues the session that an earlier process saved in `file`.
    pub fn resumed(id: &str, record: Record, file: SessionFile, serving: &Serving) -> Self {
        Self::of(id.to_owned(), record, Some(file), serving)
    }

    fn of(id: String, record: Record, file: Option<SessionFile>, serving: &Serving) -> Self {
        let is_resumed = file.is_some();
        let first = if is_resumed {
            first_number(SystemTime::now())
        } else {
            0
        };
        Self {
            id,
            owner: record.owner.clone(),
            agent: record.agent.clone(),
            is_resumed,
            version: version::negotiated(&record.version),
            client: Client {
                capabilities: record.capabilities.clone(),
                info: record.info.clone(),
                is_legacy: true,
                ..Client::default()
            },
            state: Arc::new(SessionState::new(record, file)),
            handler: Mutex::new(Handler::new(&HeaderMap::new(), serving)),
            watched: watch::Sender::default(),
            acknowledged: watch::Sender::default(),
            pending: Mutex::default(),
            running: Mutex::default(),
            next: AtomicU64::new(first + 1),
            streams: ResumableStreams::numbered_from(first),
            used: Mutex::new(Instant::now()),
            ended: watch::Sender::default(),
        }
    }

    /// Whether it was opened by this caller at this path.
    pub fn is_opened_by(&self, serving: &Serving) -> bool {
        self.owner == serving.caller && self.agent == serving.agent
    }

    /// Returns the client description to pass with each request.
    pub fn client(&self) -> Client {
        Client {
            log_level: self.state.log_level(),
            state: Some(Arc::clone(&self.state)),
            lists: Some(self.state.lists()),
            session: self.id.clone(),
            ..self.client.clone()
        }
    }

    /// Replaces the service. It carries the caller's token, which expires sooner than the session.
    pub fn serve(&self, handler: Handler) {
        *self.handler.lock() = handler;
    }

    pub fn service(&self) -> Arc<dyn Service> {
        Arc::clone(&self.handler.lock().service)
    }

    /// Adds or removes a subscription and returns the new change count. Returns `None` if there
    /// are too many subscriptions or the URI is too long.
    pub fn watch(&self, uri: String, on: bool) -> Option<u64> {
        let is_full = self.watched.borrow().uris.len() >= WATCHED_MAX;
        if on && (is_full || uri.len() > URI_BYTES_MAX) {
            return None;
        }
        self.watched.send_if_modified(|watched| {
            let is_changed = if on {
                watched.uris.insert(uri)
            } else {
                watched.uris.remove(&uri)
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

    /// Registers a request to the client. Returns its id and the receiver for the response.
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

    /// Cancels the request with this id, in JSON. Returns false if there is none.
    pub fn cancel(&self, id: &str) -> bool {
        self.running.lock().remove(id).is_some()
    }

    /// The ids of the requests that wait for the client's response, and of those that it can cancel.
    pub fn open_requests(&self) -> [Vec<String>; 2] {
        fn open<T>(all: &HashMap<String, oneshot::Sender<T>>) -> Vec<String> {
            let open = all.iter().filter(|(_, sender)| !sender.is_closed());
            open.map(|(id, _)| id.clone()).collect()
        }
        [open(&self.pending.lock()), open(&self.running.lock())]
    }

    pub fn touch(&self) {
        *self.used.lock() = Instant::now();
        self.state.touch();
    }

    pub fn used(&self) -> Instant {
        *self.used.lock()
    }

    /// Whether it has ended, or has been idle for longer than `limit`.
    pub fn is_over(&self, now: Instant, limit: Duration) -> bool {
        let is_idle = now.saturating_duration_since(self.used()) > limit && !self.listens();
        is_idle || self.state.has_ended()
    }

    /// Closes the notification streams.
    pub fn close_streams(&self) {
        self.ended.send_replace(true);
    }

    /// Ends the session. Requests in flight continue.
    pub fn expire(&self) {
        self.state.end();
        self.close_streams();
    }

    /// Ends the session, and cancels its requests.
    pub fn end(&self) {
        self.expire();
        self.running.lock().clear();
        self.pending.lock().clear();
    }
}

/// Requests in flight hold the session, so none is left when it drops. A saved session keeps its
/// upstream sessions for the next process.
impl Drop for Session {
    fn drop(&mut self) {
        if !self.state.is_saved() {
            self.service().release(&self.id, &self.state.servers());
        }
    }
}
