//! The session pool for a legacy server, and the calls that wait for client input. Each client
//! gets its own upstream session, so server-side state is never shared. Notifications do not
//! name their request, so a client without a session gets an upstream session per request,
//! which is reused only after the response. An agent has separate sessions for each original
//! caller; see `delegated`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::debug;

use super::delegated::{self, Index};
use super::notification_stream::NotificationStream;
use super::pending_request::{RequestSubject, Work};
use super::task_call::TaskTools;
use super::{Outgoing, Wire};
use crate::ask::Client;
use crate::header_params;
use crate::legacy::SESSION;
use crate::object::Object;
use crate::session_files::{IDLE, SessionFile, SessionFiles};

/// The session limit per server; the least recently used one is evicted.
const SESSIONS_MAX: usize = 1024;
/// The limit of spare sessions per server.
const SPARE_MAX: usize = 64;
/// How long a spare session is reused. It is ended with the next call after that.
const SPARE_IDLE: Duration = Duration::from_secs(5);
/// How long a suspended request waits for client input.
pub(super) const INPUT_TIMEOUT: Duration = Duration::from_secs(600);
/// The maximum number of requests that wait for input.
const WAITING_MAX: usize = 1024;
/// The same limit per caller, so that one caller cannot starve the others.
const WAITING_PER_CALLER_MAX: usize = 64;

/// An upstream session. Dropping it ends the session on the server.
pub(super) struct Session {
    wire: Arc<dyn Wire>,
    id: Option<HeaderValue>,
    version: HeaderValue,
    /// The server's `initialize` result.
    pub initialize_result: Object,
    /// The log level last sent, to avoid repeating it.
    pub level: tokio::sync::Mutex<Option<String>>,
    /// The standalone notification stream.
    pub standalone: NotificationStream,
    pub task_tools: TaskTools,
    pub opened_at: Instant,
    has_ended: AtomicBool,
    file: Mutex<Option<SessionFile>>,
    /// The [`Index`] that lists it, which must not expire before `file`.
    index: Mutex<Option<SessionFile>>,
}

/// The content of an upstream session's file.
#[derive(Serialize, Deserialize)]
struct Record {
    id: String,
    initialize_result: Object,
}

impl Session {
    pub fn new(wire: Arc<dyn Wire>, id: Option<String>, initialize_result: Object) -> Self {
        let version = initialize_result
            .text("protocolVersion")
            .unwrap_or_default();
        let newest = HeaderValue::from_static(crate::version::LEGACY[0]);
        Self {
            wire,
            id: id.and_then(|id| HeaderValue::try_from(id).ok()),
            version: HeaderValue::try_from(version).unwrap_or(newest),
            initialize_result,
            level: tokio::sync::Mutex::default(),
            standalone: NotificationStream::default(),
            task_tools: TaskTools::default(),
            opened_at: Instant::now(),
            has_ended: AtomicBool::new(false),
            file: Mutex::default(),
            index: Mutex::default(),
        }
    }

    /// Whether the server assigned a session id.
    pub const fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// The id that the server assigned.
    pub fn id(&self) -> Option<&str> {
        self.id.as_ref()?.to_str().ok()
    }

    /// Returns the HTTP headers for a request in this session.
    pub fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header_params::VERSION, self.version.clone());
        if let Some(id) = &self.id {
            headers.insert(SESSION, id.clone());
        }
        headers
    }

    /// Whether the status means that the server lost the session. The specification says 404, but
    /// many servers send 400.
    pub fn is_gone(&self, status: StatusCode) -> bool {
        let is_rejected = matches!(status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST);
        self.id.is_some() && is_rejected
    }

    fn remove_file(&self) {
        if let Some(file) = self.file.lock().take() {
            file.remove();
        }
    }

    /// Leaves a saved session open on the server, for the next process.
    fn detach_if_saved(&self) {
        if self.file.lock().take().is_some() {
            self.has_ended.store(true, Ordering::Relaxed);
        }
    }

    /// Builds the request that ends the session, at most once.
    fn end(&self) -> Option<Outgoing> {
        self.remove_file();
        // Servers on the Python SDK 1.8 or 1.9 stop serving all clients when one session is ended.
        // They report the SDK's version as their own.
        let version = self.initialize_result.object("serverInfo").text("version");
        let is_fragile = version
            .is_some_and(|version| version.starts_with("1.8.") || version.starts_with("1.9."));
        let must_notify =
            self.has_id() && !is_fragile && !self.has_ended.swap(true, Ordering::Relaxed);
        must_notify.then(|| Outgoing {
            headers: self.headers(),
            ends: true,
            ..Outgoing::default()
        })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(end) = self.end() {
            super::send_detached(&self.wire, end, None);
        }
    }
}

/// Builds a client's pool key. It includes the capabilities, which are fixed per session.
pub(super) fn key(client: &Client) -> String {
    let capabilities = serde_json::to_string(&client.capabilities).unwrap_or_default();
    format!("{} {capabilities}", client.session)
}

/// Returns the caller that the client belongs to.
pub(super) fn owner(client: &Client) -> &str {
    let owner = client.session.rsplit_once('/');
    owner.map_or("", |(owner, _)| owner)
}

/// Whether the caller is unknown. False for the mesh itself, whose session is empty.
fn is_anonymous(client: &Client) -> bool {
    client.session.starts_with('/') || delegated::has_anonymous_origin(&client.session)
}

/// The [`Client::session`] in a pool key.
fn session_of(key: &str) -> &str {
    key.split_once(" {").map_or(key, |(session, _)| session)
}

/// Whether a pool key belongs to this [`Client::session`], for any original caller.
fn is_of(key: &str, session: &str) -> bool {
    delegated::ends_with(session_of(key), session)
}

#[derive(Default)]
pub(super) struct Sessions {
    open: Mutex<HashMap<String, (Arc<Session>, Instant)>>,
    /// The further sessions that concurrent requests have opened, by pool key, oldest use first.
    /// Without them, most calls of a busy caller would need a handshake.
    spare: Mutex<Vec<(String, Arc<Session>, Instant)>>,
    waiting: Mutex<HashMap<String, Waiting>>,
    pub files: Option<SessionFiles>,
    /// See [`super::Remote::for_chain`].
    pub chain: OnceLock<String>,
}

/// A suspended request and its client.
struct Waiting {
    owner: String,
    client: String,
    work: Work,
}

impl Sessions {
    pub fn saved_in(files: Option<SessionFiles>) -> Self {
        Self {
            files,
            ..Self::default()
        }
    }

    /// Saves the upstream session of a [`Client::session`], if the server gave it an id.
    pub fn save(&self, client: &str, session: &Session) {
        if let Some((files, id)) = self.files.as_ref().zip(session.id()) {
            *session.file.lock() = files.file(client).save(&Record {
                id: id.to_owned(),
                initialize_result: session.initialize_result.clone(),
            });
            *session.index.lock() = Index::load(files, client).add(client, SESSIONS_MAX);
        }
    }

    /// Loads the saved upstream session of a [`Client::session`].
    pub fn load(&self, wire: &Arc<dyn Wire>, client: &str) -> Option<Session> {
        let files = self.files.as_ref()?;
        let (file, record) = delegated::find_saved::<Record>(files, client)?;
        let session = Session::new(Arc::clone(wire), Some(record.id), record.initialize_result);
        file.touch();
        *session.file.lock() = Some(file);
        *session.index.lock() = Index::load(files, client).add(client, SESSIONS_MAX);
        Some(session)
    }

    /// Whether the client session of `client` has used this shared session, for any original caller.
    pub fn has_used(&self, client: &str, shared: &Arc<Session>) -> bool {
        let is_same = |key: &str| delegated::id(session_of(key)) == delegated::id(client);
        let open = self.open.lock();
        open.iter()
            .any(|(key, (known, _))| Arc::ptr_eq(known, shared) && is_same(key))
    }

    pub fn get(&self, key: &str) -> Option<Arc<Session>> {
        let mut open = self.open.lock();
        let (session, used) = open.get_mut(key)?;
        *used = Instant::now();
        for file in [&session.file, &session.index] {
            file.lock().iter().for_each(SessionFile::touch);
        }
        Some(Arc::clone(session))
    }

    /// Checks out the client's pooled session for exclusive use until it is given back.
    pub fn take(&self, key: &str) -> Option<Arc<Session>> {
        let taken = self.open.lock().remove(key);
        let mut spare = self.spare.lock();
        spare.retain(|(_, _, used)| used.elapsed() < SPARE_IDLE);
        taken.map(|(session, _)| session).or_else(|| {
            let index = spare.iter().rposition(|(known, ..)| known == key)?;
            Some(spare.remove(index).1)
        })
    }

    /// Returns a session to the pool. The oldest one is used first, since it may hold server-side state.
    pub fn return_to_pool(&self, client: &Client, session: &Arc<Session>) {
        if is_anonymous(client) {
            return;
        }
        let key = key(client);
        let mut session = Arc::clone(session);
        let mut open = self.open.lock();
        let Some((known, used)) = open.get_mut(&key) else {
            drop(open);
            return self.put(key, session);
        };
        if session.opened_at < known.opened_at {
            std::mem::swap(known, &mut session);
            *used = Instant::now();
        }
        let mut spare = self.spare.lock();
        let is_same = |other: &Arc<Session>| Arc::ptr_eq(other, &session);
        let is_pooled = is_same(known) || spare.iter().any(|(_, other, _)| is_same(other));
        if !is_pooled && spare.len() < SPARE_MAX {
            spare.push((key, session, Instant::now()));
        }
    }

    pub fn put(&self, key: String, session: Arc<Session>) {
        let now = Instant::now();
        let mut open = self.open.lock();
        open.retain(|_, (_, used)| now.saturating_duration_since(*used) < IDLE);
        if open.len() >= SESSIONS_MAX {
            // The many users of an agent must not evict every other client.
            let is_delegated = |key: &str| delegated::is_delegated(session_of(key));
            let is_crowded = open.keys().filter(|key| is_delegated(key)).count() > SESSIONS_MAX / 2;
            let evictable = open
                .iter()
                .filter(|(key, _)| !is_crowded || is_delegated(key));
            let oldest = evictable.min_by_key(|(_, (_, used))| *used);
            let oldest = oldest.map(|(key, _)| key.clone());
            debug!(
                limit = SESSIONS_MAX,
                is_crowded, "evicting the least recently used upstream MCP session"
            );
            oldest.and_then(|key| open.remove(&key));
        }
        open.insert(key, (session, now));
    }

    /// Removes this session, unless another has already replaced it.
    pub fn forget(&self, key: &str, session: &Arc<Session>) {
        debug!("dropping an upstream MCP session that no longer works");
        session.remove_file();
        // The server has probably lost them too, and a call is repeated only once.
        self.spare.lock().clear();
        let mut open = self.open.lock();
        let known = open.get(key);
        if known.is_some_and(|(known, _)| Arc::ptr_eq(known, session)) {
            open.remove(key);
        }
    }

    /// Drops all state of a client whose downstream session has ended.
    pub fn release(&self, session: &str) {
        let mut open = self.open.lock();
        for (_, (upstream, _)) in open.extract_if(|key, _| is_of(key, session)) {
            upstream.remove_file();
        }
        drop(open);
        self.spare.lock().retain(|(key, ..)| !is_of(key, session));
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, waiting| !is_of(&waiting.client, session));
    }

    /// Ends idle sessions and those of suspended requests, unless they are saved. Resolves once the
    /// server is notified.
    pub fn close(&self) -> BoxFuture<'static, ()> {
        let open = std::mem::take(&mut *self.open.lock());
        for (session, _) in open.values() {
            session.detach_if_saved();
        }
        let unused = open.into_values().map(|(session, _)| session);
        let spare = std::mem::take(&mut *self.spare.lock());
        let unused = unused.chain(spare.into_iter().map(|(_, session, _)| session));
        let unused = unused.filter(|session| Arc::strong_count(session) == 1);
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let waiting = waiting.into_values().map(|waiting| waiting.work.session);
        let requests = unused.chain(waiting).filter_map(|session| {
            let end = session.end()?;
            Some(session.wire.send(end))
        });
        let requests: Vec<_> = requests.collect();
        Box::pin(async move {
            join_all(requests).await;
        })
    }

    /// Suspends work and returns its `requestState`. Returns `None` if the per-caller or total
    /// limit is reached.
    pub fn park(&self, client: &Client, work: Work) -> Option<String> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).ok()?;
        let request_state = hex::encode(random);
        let mut waiting = self.waiting.lock();
        let owner = owner(client).to_owned();
        let of_caller = waiting.values().filter(|other| other.owner == owner);
        if of_caller.count() >= WAITING_PER_CALLER_MAX || waiting.len() >= WAITING_MAX {
            return None;
        }
        let client = key(client);
        let new = Waiting {
            owner,
            client,
            work,
        };
        waiting.insert(request_state.clone(), new);
        Some(request_state)
    }

    /// Drops suspended work, if it is still waiting.
    pub fn give_up(&self, request_state: &str) {
        self.waiting.lock().remove(request_state);
    }

    /// Takes the suspended work with this `requestState`, if the client and subject match.
    pub fn resume(
        &self,
        client: &Client,
        request_state: &str,
        about: &RequestSubject,
    ) -> Option<Work> {
        let mut waiting = self.waiting.lock();
        let is_theirs = waiting
            .get(request_state)
            .is_some_and(|waiting| waiting.client == key(client) && waiting.work.what.is_of(about));
        if !is_theirs {
            return None;
        }
        waiting.remove(request_state).map(|waiting| waiting.work)
    }
}

#[cfg(test)]
mod tests {
    use super::super::pending_request::WorkKind;
    use super::super::{Fault, Received};
    use super::*;
    use futures_util::stream::{self, StreamExt};

    struct HangingWire;

    impl Wire for HangingWire {
        fn send(&self, _: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
            Box::pin(std::future::pending())
        }
    }

    fn client(session: &str) -> Client {
        Client {
            session: session.to_owned(),
            ..Client::default()
        }
    }

    fn session() -> Arc<Session> {
        Arc::new(Session::new(Arc::new(HangingWire), None, Object::default()))
    }

    #[test]
    fn release_drops_only_that_clients_sessions() {
        let sessions = Sessions::default();
        let clients = ["user/ada/1", "user/ada/11", "user/ada/"].map(|name| key(&client(name)));
        for key in &clients {
            sessions.put(key.clone(), session());
        }
        sessions.release("1");
        sessions.release("user/eve/11");
        sessions.release("user/ada/1");
        let kept = clients.map(|key| sessions.get(&key).is_some());
        assert_eq!(kept, [false, true, true]);
    }

    #[test]
    fn an_agents_many_users_evict_only_each_other() {
        let sessions = Sessions::default();
        let of_user = |number: usize| key(&client(&format!("agent/a/~{number}/1")));
        sessions.put(key(&client("user/ada/1")), session());
        (0..2 * SESSIONS_MAX).for_each(|number| sessions.put(of_user(number), session()));
        assert!(sessions.get(&key(&client("user/ada/1"))).is_some());
        assert_eq!(sessions.open.lock().len(), SESSIONS_MAX);
        sessions.release("agent/a/1");
        assert_eq!(sessions.open.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn spare_sessions_are_limited_and_end_when_idle_or_when_one_is_lost() {
        let sessions = Sessions::default();
        let ada = client("user/ada/");
        let fill = || (0..2 * SPARE_MAX).for_each(|_| sessions.return_to_pool(&ada, &session()));
        let count = || std::iter::from_fn(|| sessions.take(&key(&ada))).count();
        fill();
        assert_eq!(count(), 1 + SPARE_MAX);
        fill();
        tokio::time::advance(SPARE_IDLE).await;
        assert_eq!(count(), 1);
        fill();
        sessions.forget(&key(&ada), &sessions.take(&key(&ada)).unwrap());
        assert_eq!(count(), 0);
    }

    #[test]
    fn the_oldest_session_is_reused_except_for_anonymous_clients() {
        let sessions = Sessions::default();
        let older = session();
        let newer = session();
        let ada = client("user/ada/");
        for given in [&newer, &older, &newer] {
            sessions.return_to_pool(&ada, given);
        }
        let kept = sessions.take(&key(&ada)).unwrap();
        assert!(Arc::ptr_eq(&kept, &older));
        assert!(sessions.take(&key(&client("user/eve/"))).is_none());
        assert!(Arc::ptr_eq(&sessions.take(&key(&ada)).unwrap(), &newer));
        assert!(
            sessions.take(&key(&ada)).is_none(),
            "both sessions are checked out"
        );
        let anonymous = client("/");
        sessions.return_to_pool(&anonymous, &older);
        assert!(sessions.take(&key(&anonymous)).is_none());
    }

    #[test]
    fn suspended_requests_are_limited_per_caller() {
        let sessions = Sessions::default();
        let suspend = |name: String| {
            let client = client(&name);
            let work = Work {
                session: session(),
                messages: stream::pending().boxed(),
                input_request: None,
                what: WorkKind::Changes(Object::default()),
            };
            sessions.park(&client, work).is_some()
        };
        let of_caller =
            (0..=WAITING_PER_CALLER_MAX).filter(|number| suspend(format!("user/eve/{number}")));
        assert_eq!(of_caller.count(), WAITING_PER_CALLER_MAX);
        assert!(suspend("user/ada/".to_owned()));
    }
}
