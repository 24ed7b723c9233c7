//! The client for revisions up to 2025-11-25: opens sessions and sends requests in them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use serde_json::json;

use super::notification_stream::{self, Messages};
use super::pending_request::{
    ACKNOWLEDGED, ASKED, PendingRequest, RequestSubject, Work, WorkKind, events,
};
use super::session::{Session, key, owner};
use super::{Outgoing, Received, Server, broke_off, modern, outcome};
use crate::ask::{Ask, Client, Events, META, SERVER_INFO, name_member, once};
use crate::fault::Fault;
use crate::message::{self, Message};
use crate::modern::LISTEN;
use crate::object::Object;
use crate::version;

/// Members of params that only the newest revision has.
const NEWER: [&str; 2] = ["inputResponses", "requestState"];
/// What a client says that it can do, at most: its session is known by that.
const KEY_BYTES_MAX: usize = 64 * 1024;

pub(super) async fn answer(server: Arc<Server>, ask: Ask) -> Events {
    let answered = match (ask.method.as_str(), ask.params.text("requestState")) {
        ("server/discover", _) => return once(introduce(&server, &ask.client).await),
        (method, _) if method.starts_with("tasks/") => Err(Fault::method(method)),
        (_, Some(word)) => resume_with_input(&server, &ask, &word).await,
        (LISTEN, None) => listen(&server, &ask).await,
        (_, None) => begin(&server, &ask).await,
    };
    match answered {
        Ok(work) => events(server, ask.client, work),
        Err(fault) => once(Err(fault)),
    }
}

/// The session for a request of this client, begun if need be.
async fn session(server: &Server, client: &Client) -> Result<Arc<Session>, Fault> {
    let client = &*server.in_session(client);
    let key = key(client);
    if key.len() > KEY_BYTES_MAX {
        return Err(Fault::params("the client's capabilities are too large"));
    }
    if !server.keeps_session(client) {
        return match server.sessions.take(&key) {
            Some(session) => Ok(session),
            None => begun(server, client).await,
        };
    }
    if let Some(session) = server.sessions.get(&key) {
        return Ok(session);
    }
    // Whoever comes second waits for the first to begin it.
    let _beginning = server.beginning.lock().await;
    if let Some(session) = server.sessions.get(&key) {
        return Ok(session);
    }
    let session = begun(server, client).await?;
    server.sessions.put(key, Arc::clone(&session));
    Ok(session)
}

/// Whether a server that speaks the newest revision has sessions too. One that gives them no
/// names could not tell whose answer comes to what it asks.
pub(super) async fn supports_sessions(server: &Server, client: &Client) -> Result<bool, Fault> {
    let received = initialize(server, client).await?;
    if received.status.is_server_error() {
        return Err(broke_off());
    }
    let introduced = outcome(received.messages).await;
    let (Ok(introduced), Some(name)) = (introduced, received.session) else {
        return Ok(false);
    };
    // It ends at once: this client may not be the one that begins the next.
    drop(Session::new(
        Arc::clone(&server.wire),
        Some(name),
        introduced,
    ));
    Ok(true)
}

/// Asks for a session.
async fn initialize(server: &Server, client: &Client) -> Result<Received, Fault> {
    let id = server.id()?;
    let mut params = Object::default();
    params.set("protocolVersion", &version::LEGACY[0]);
    params.set("capabilities", &client.capabilities);
    match &client.info {
        Some(info) => params.set("clientInfo", info),
        None => params.set("clientInfo", &modern::ours()),
    }
    let sending = server.wire.send(Outgoing {
        body: Some(message::request(Some(&id), "initialize", &params)),
        id: Some(id),
        ..Outgoing::default()
    });
    sending.await
}

/// A new session.
async fn begun(server: &Server, client: &Client) -> Result<Arc<Session>, Fault> {
    let received = initialize(server, client).await?;
    let name = received.session;
    let introduced = match outcome(received.messages).await {
        Ok(introduced) => introduced,
        Err(fault) => {
            // Another one may be there by now, which speaks otherwise. But a slow program that
            // exited on `server/discover` would do so again.
            let was_slow = server
                .is_slow
                .swap(false, std::sync::atomic::Ordering::SeqCst);
            if !(was_slow && fault.is_unreached()) {
                server.forget().await;
            }
            return Err(fault);
        }
    };
    let session = Arc::new(Session::new(Arc::clone(&server.wire), name, introduced));
    let ready = message::request(None, "notifications/initialized", &Object::default());
    tell(server, &session, ready).await?;
    Ok(session)
}

/// Sends what wants no answer.
pub(super) async fn tell(
    server: &Server,
    session: &Session,
    body: bytes::Bytes,
) -> Result<(), Fault> {
    let out = Outgoing {
        body: Some(body),
        headers: session.headers(),
        ..Outgoing::default()
    };
    let status = server.wire.send(out).await?.status;
    if status.is_success() {
        Ok(())
    } else {
        Err(broke_off())
    }
}

/// Sends a request in a session, for a client or for ourselves. A client that hears in its calls
/// gets what the server says beside the answer too.
async fn request(
    server: &Server,
    session: &Arc<Session>,
    method: &str,
    mut params: Object,
    client: Option<&Client>,
) -> Result<(Received, PendingRequest), Fault> {
    let id = server.id()?;
    let mut meta = params.object(META);
    let token = meta.remove("progressToken");
    if token.is_some() {
        meta.set("progressToken", &id);
        params.set(META, &meta);
    }
    let mut asking = PendingRequest {
        about: RequestSubject::of(method, &params),
        wire: Arc::clone(&server.wire),
        session: Arc::clone(session),
        id: Some(id.clone()),
        token,
    };
    let mut headers = session.headers();
    headers.extend(crate::trace::headers(&params));
    let out = Outgoing {
        body: Some(message::request(Some(&id), method, &params)),
        id: Some(id),
        headers,
        // Only what has a name is work that a server may ask about.
        caller: client
            .filter(|_| name_member(method).is_some())
            .map(|it| owner(it).to_owned()),
        ends: false,
    };
    let sending = server.wire.send(out);
    // Whatever the server says that it tells: some tell of changed lists without saying so.
    let sent = match client.filter(|client| client.hears_in_calls && session.is_named()) {
        Some(client) => {
            notification_stream::with(server, session, sending, grace(session, client)).await
        }
        None => sending.await,
    };
    if !sent.as_ref().is_ok_and(|sent| sent.status.is_success()) {
        // Nobody works on it.
        asking.id = None;
    }
    Ok((sent?, asking))
}

async fn begin(server: &Server, ask: &Ask) -> Result<Work, Fault> {
    let mut params = ask.params.clone();
    for name in NEWER {
        params.remove(name);
    }
    // A session that the server has forgotten is begun anew, once.
    for is_last in [false, true] {
        let session = session(server, &ask.client).await?;
        let sent = async {
            set_level(server, &session, &ask.client).await?;
            request(
                server,
                &session,
                &ask.method,
                params.clone(),
                Some(&ask.client),
            )
            .await
        };
        match sent.await {
            Ok((received, asking)) if is_last || !session.is_gone(received.status) => {
                return Ok(Work {
                    session,
                    messages: server.lists.noting(received.messages),
                    asked: None,
                    what: WorkKind::Answer(asking),
                });
            }
            Err(fault) if is_last || !fault.is_unsent() => return Err(fault),
            _ => server
                .sessions
                .forget(&key(&server.in_session(&ask.client)), &session),
        }
    }
    Err(broke_off())
}

/// How long an answer to this client waits for what the server said before it.
fn grace(session: &Session, client: &Client) -> Duration {
    if hears_log(session, client) {
        notification_stream::LOG_WITHIN
    } else {
        Duration::ZERO
    }
}

/// Whether the server has a log that this client wants.
fn hears_log(session: &Session, client: &Client) -> bool {
    (client.is_legacy || client.log_level.is_some()) && has_log(session)
}

/// Whether the server tells its clients what it logs.
fn has_log(session: &Session) -> bool {
    session.introduced.object("capabilities").has("logging")
}

/// Tells the server from which level on its log is wanted, where that is another one.
async fn set_level(server: &Server, session: &Arc<Session>, client: &Client) -> Result<(), Fault> {
    let Some(wanted) = &client.log_level else {
        return Ok(());
    };
    if !has_log(session) {
        return Ok(());
    }
    let mut known = session.level.lock().await;
    if known.as_deref() == Some(wanted.get()) {
        return Ok(());
    }
    let mut params = Object::default();
    params.set("level", wanted);
    // A level that it does not know changes nothing of what was asked.
    let _ = answered(server, session, "logging/setLevel", params).await?;
    *known = Some(wanted.get().to_owned());
    Ok(())
}

/// What the server answers to a request of our own.
async fn answered(
    server: &Server,
    session: &Arc<Session>,
    method: &str,
    params: Object,
) -> Result<Result<Object, Fault>, Fault> {
    let (received, mut asking) = request(server, session, method, params, None).await?;
    let answered = outcome(received.messages).await;
    asking.id = None;
    Ok(answered)
}

/// Gives the server what it wanted to know, and lets it go on.
async fn resume_with_input(server: &Server, ask: &Ask, word: &str) -> Result<Work, Fault> {
    let gone = || {
        Fault::params("`requestState` is unknown, expired, or belongs to another caller or request")
    };
    let about = RequestSubject::of(&ask.method, &ask.params);
    let work = server.sessions.resume(&ask.client, word, &about);
    let mut work = work.ok_or_else(gone)?;
    if let WorkKind::Answer(asking) = &mut work.what {
        asking.token = ask.meta().remove("progressToken");
    }
    let responses = ask.params.object("inputResponses");
    if responses.has(ASKED)
        && let Some((id, _)) = work.asked.take()
    {
        let response = message::response(Some(&id), &Ok(responses.object(ASKED)));
        tell(server, &work.session, response).await?;
    }
    Ok(work)
}

/// What the server says of itself, as the newest revision has it.
async fn introduce(server: &Server, client: &Client) -> Result<Object, Fault> {
    let session = session(server, client).await?;
    let said = &session.introduced;
    let mut capabilities = said.object("capabilities");
    // Of these revisions: logging is asked for with each request now, tasks are another thing.
    for name in ["logging", "tasks"] {
        capabilities.remove(name);
    }
    let mut result = Object::of(&json!({ "supportedVersions": version::supported() }));
    result.set("capabilities", &capabilities);
    if let Some(info) = said.get("serverInfo") {
        let mut meta = Object::default();
        meta.set(SERVER_INFO, info);
        result.set(META, &meta);
    }
    if let Some(instructions) = said.get("instructions") {
        result.set("instructions", instructions);
    }
    if !server.keeps_session(client) {
        server.sessions.give_back(client, &session);
    }
    Ok(result)
}

/// Opens the stream on which a session is told what changes.
async fn listen(server: &Server, ask: &Ask) -> Result<Work, Fault> {
    let (session, told) = stream_of(server, &ask.client).await?;
    let mut wanted = ask.params.object("notifications");
    let uris: Vec<String> = wanted.read("resourceSubscriptions").unwrap_or_default();
    let mut watched = Vec::new();
    for uri in uris {
        let mut params = Object::default();
        params.set("uri", &uri);
        let subscribed = answered(server, &session, "resources/subscribe", params).await?;
        if subscribed.is_ok() {
            watched.push(uri);
        }
    }
    wanted.remove("resourceSubscriptions");
    if !watched.is_empty() {
        wanted.set("resourceSubscriptions", &watched);
    }
    let mut params = Object::default();
    params.set("notifications", &wanted);
    let acknowledged = Message::Notification {
        method: ACKNOWLEDGED.to_owned(),
        params,
    };
    let told = match server.keeps_session(&ask.client) {
        true => server.lists.noting(told),
        false => server.lists.joined(told),
    };
    Ok(Work {
        session,
        messages: stream::iter([Ok(acknowledged)]).chain(told).boxed(),
        asked: None,
        what: WorkKind::Changes(wanted),
    })
}

async fn stream_of(server: &Server, client: &Client) -> Result<(Arc<Session>, Messages), Fault> {
    // A session has one such stream, so that of a request is none to listen in.
    for is_last in [false, true] {
        let session = match server.keeps_session(client) {
            true => session(server, client).await?,
            false => begun(server, client).await?,
        };
        let opened = match client.hears_in_calls && client.is_legacy && session.is_named() {
            true => notification_stream::updates(server, &session).await,
            false => notification_stream::whole(server, &session).await,
        };
        match opened {
            Ok((status, told)) if is_last || !session.is_gone(status) => {
                return Ok((session, told));
            }
            Err(fault) if is_last || !fault.is_unsent() => return Err(fault),
            _ => server
                .sessions
                .forget(&key(&server.in_session(client)), &session),
        }
    }
    Err(broke_off())
}
