//! The session pool for a legacy server, and the calls that wait for client input. Each client
//! gets its own upstream session, so server-side state is never shared. Notifications do not
//! name their request, so a client without a session gets an upstream session per request,
//! which is reused only after the response.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::notification_stream::NotificationStream;
use super::pending_request::{RequestSubject, Work};
use super::{Outgoing, Wire};
use crate::ask::Client;
use crate::header_params;
use crate::legacy::SESSION;
use crate::object::Object;

/// How long a session is kept that nobody uses.
const IDLE: Duration = Duration::from_secs(3600);
/// Sessions with one server, at most; the one not used for longest makes room.
const SESSIONS_MAX: usize = 1024;
/// How long work waits for a client's answers.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);
/// Requests that wait for answers at the same time, at most,
const WAITING_MAX: usize = 1024;
/// and those of one caller, so that nobody takes others the room.
const OWN_WAITING_MAX: usize = 64;

/// A session with a server, which is told when nobody uses it any more.
pub(super) struct Session {
    wire: Arc<dyn Wire>,
    id: Option<HeaderValue>,
    version: HeaderValue,
    /// What the server said of itself.
    pub introduced: Object,
    /// The level of its log that it was told, to tell it once.
    pub level: tokio::sync::Mutex<Option<String>>,
    /// What the server says beside its answers.
    pub beside: NotificationStream,
    begun: Instant,
    has_ended: AtomicBool,
}

impl Session {
    pub fn new(wire: Arc<dyn Wire>, id: Option<String>, introduced: Object) -> Self {
        let version = introduced.text("protocolVersion").unwrap_or_default();
        let newest = HeaderValue::from_static(crate::version::LEGACY[0]);
        Self {
            wire,
            id: id.and_then(|id| HeaderValue::try_from(id).ok()),
            version: HeaderValue::try_from(version).unwrap_or(newest),
            introduced,
            level: tokio::sync::Mutex::default(),
            beside: NotificationStream::default(),
            begun: Instant::now(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Whether the server can tell it from others, and so to whom it speaks there.
    pub const fn is_named(&self) -> bool {
        self.id.is_some()
    }

    /// What each request in it has over HTTP.
    pub fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header_params::VERSION, self.version.clone());
        if let Some(id) = &self.id {
            headers.insert(SESSION, id.clone());
        }
        headers
    }

    /// Whether an answer shows that the server does not know it any more. The revisions say
    /// 404, and many servers 400.
    pub fn is_gone(&self, status: StatusCode) -> bool {
        let says_so = matches!(status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST);
        self.id.is_some() && says_so
    }

    /// What tells the server that it has ended; nothing where that was told.
    fn end(&self) -> Option<Outgoing> {
        // A server on the Python SDK 1.8 or 1.9, which gives the SDK's version as its own, stops
        // serving everybody when one session is ended.
        let version = self.introduced.object("serverInfo").text("version");
        let is_fragile = version
            .is_some_and(|version| version.starts_with("1.8.") || version.starts_with("1.9."));
        let is_untold =
            self.is_named() && !is_fragile && !self.has_ended.swap(true, Ordering::Relaxed);
        is_untold.then(|| Outgoing {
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

/// The key of a client: what it can do is agreed on when a session begins.
pub(super) fn key(client: &Client) -> String {
    let capabilities = serde_json::to_string(&client.capabilities).unwrap_or_default();
    format!("{} {capabilities}", client.session)
}

/// Whose client it is.
pub(super) fn owner(client: &Client) -> &str {
    let owner = client.session.rsplit_once('/');
    owner.map_or("", |(owner, _)| owner)
}

/// Whether nobody can tell whose client it is. The mesh itself has no session at all.
fn is_anonymous(client: &Client) -> bool {
    client.session.starts_with('/')
}

/// Whether a key is that of the client with this session here, whoever's it is.
fn is_of(key: &str, session: &str) -> bool {
    let client = key.split_once(" {").map_or(key, |(client, _)| client);
    client.rsplit('/').next() == Some(session)
}

#[derive(Default)]
pub(super) struct Sessions {
    open: Mutex<HashMap<String, (Arc<Session>, Instant)>>,
    waiting: Mutex<HashMap<String, Waiting>>,
}

/// Work that waits, and for whom.
struct Waiting {
    owner: String,
    client: String,
    work: Work,
}

impl Sessions {
    pub fn get(&self, key: &str) -> Option<Arc<Session>> {
        let mut open = self.open.lock();
        let (session, used) = open.get_mut(key)?;
        *used = Instant::now();
        Some(Arc::clone(session))
    }

    /// The session in which this client's last request was answered. No other request has it until
    /// it is given back.
    pub fn take(&self, key: &str) -> Option<Arc<Session>> {
        let taken = self.open.lock().remove(key);
        taken.map(|(session, _)| session)
    }

    /// Keeps a session for the next request of a client: of several the oldest, in which the
    /// server may keep something for it.
    pub fn give_back(&self, client: &Client, session: &Arc<Session>) {
        let key = key(client);
        let is_older = |(known, _): &(Arc<Session>, Instant)| known.begun <= session.begun;
        let has_older = self.open.lock().get(&key).is_some_and(is_older);
        if !has_older && !is_anonymous(client) {
            self.put(key, Arc::clone(session));
        }
    }

    pub fn put(&self, key: String, session: Arc<Session>) {
        let now = Instant::now();
        let mut open = self.open.lock();
        open.retain(|_, (_, used)| now.saturating_duration_since(*used) < IDLE);
        if open.len() >= SESSIONS_MAX {
            let oldest = open.iter().min_by_key(|(_, (_, used))| *used);
            let oldest = oldest.map(|(key, _)| key.clone());
            oldest.and_then(|key| open.remove(&key));
        }
        open.insert(key, (session, now));
    }

    /// Forgets this one, but not another that somebody has begun in its place.
    pub fn forget(&self, key: &str, session: &Arc<Session>) {
        let mut open = self.open.lock();
        let known = open.get(key);
        if known.is_some_and(|(known, _)| Arc::ptr_eq(known, session)) {
            open.remove(key);
        }
    }

    /// Forgets all that is kept for a client whose own session here has ended.
    pub fn release(&self, session: &str) {
        self.open.lock().retain(|key, _| !is_of(key, session));
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, waiting| !is_of(&waiting.client, session));
    }

    /// Ends all that no request has, or one that waits for a client's answers; resolves when the
    /// server has been told.
    pub fn close(&self) -> BoxFuture<'static, ()> {
        let open = std::mem::take(&mut *self.open.lock());
        let unused = open.into_values().map(|(session, _)| session);
        let unused = unused.filter(|session| Arc::strong_count(session) == 1);
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let waiting = waiting.into_values().map(|waiting| waiting.work.session);
        let telling = unused.chain(waiting).filter_map(|session| {
            let end = session.end()?;
            Some(session.wire.send(end))
        });
        let telling: Vec<_> = telling.collect();
        Box::pin(async move {
            join_all(telling).await;
        })
    }

    /// Has work wait; gives the word under which its client finds it again. Nothing where
    /// too much waits, of this caller or in all.
    pub fn park(&self, client: &Client, work: Work) -> Option<String> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).ok()?;
        let word = hex::encode(random);
        let mut waiting = self.waiting.lock();
        let owner = owner(client).to_owned();
        let own = waiting.values().filter(|other| other.owner == owner);
        if own.count() >= OWN_WAITING_MAX || waiting.len() >= WAITING_MAX {
            return None;
        }
        let client = key(client);
        let new = Waiting {
            owner,
            client,
            work,
        };
        waiting.insert(word.clone(), new);
        Some(word)
    }

    /// Gives up work that waits, if it still does.
    pub fn give_up(&self, word: &str) {
        self.waiting.lock().remove(word);
    }

    /// Work that waits for this client under that word, if it is about this.
    pub fn resume(&self, client: &Client, word: &str, about: &RequestSubject) -> Option<Work> {
        let mut waiting = self.waiting.lock();
        let is_theirs = waiting
            .get(word)
            .is_some_and(|waiting| waiting.client == key(client) && waiting.work.what.is_of(about));
        if !is_theirs {
            return None;
        }
        waiting.remove(word).map(|waiting| waiting.work)
    }
}

#[cfg(test)]
mod tests {
    use super::super::pending_request::WorkKind;
    use super::super::{Fault, Received};
    use super::*;
    use futures_util::stream::{self, StreamExt};

    struct Nowhere;

    impl Wire for Nowhere {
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
        Arc::new(Session::new(Arc::new(Nowhere), None, Object::default()))
    }

    #[test]
    fn of_a_client_that_is_gone_nothing_is_kept() {
        let sessions = Sessions::default();
        let clients = ["user/ada/1", "user/ada/11", "user/ada/"].map(|name| key(&client(name)));
        for key in &clients {
            sessions.put(key.clone(), session());
        }
        sessions.release("1");
        let kept = clients.map(|key| sessions.get(&key).is_some());
        assert_eq!(kept, [false, true, true]);
    }

    #[test]
    fn the_oldest_session_is_kept_for_the_next_request_and_none_of_an_anonymous_client() {
        let sessions = Sessions::default();
        let (older, to_modern_fault) = (session(), session());
        let ada = client("user/ada/");
        for given in [&to_modern_fault, &older, &to_modern_fault] {
            sessions.give_back(&ada, given);
        }
        let kept = sessions.take(&key(&ada)).unwrap();
        assert!(Arc::ptr_eq(&kept, &older));
        assert!(sessions.take(&key(&ada)).is_none(), "two requests have it");
        let anonymous = client("/");
        sessions.give_back(&anonymous, &older);
        assert!(sessions.take(&key(&anonymous)).is_none());
    }

    #[test]
    fn one_caller_takes_no_other_the_room_to_wait() {
        let sessions = Sessions::default();
        let waits = |name: String| {
            let client = client(&name);
            let work = Work {
                session: session(),
                messages: stream::pending().boxed(),
                asked: None,
                what: WorkKind::Changes(Object::default()),
            };
            sessions.park(&client, work).is_some()
        };
        let own = (0..=OWN_WAITING_MAX).filter(|number| waits(format!("user/eve/{number}")));
        assert_eq!(own.count(), OWN_WAITING_MAX);
        assert!(waits("user/ada/".to_owned()));
    }
}
