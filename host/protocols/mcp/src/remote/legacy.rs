//! The client for revisions up to 2025-11-25: opens sessions and sends requests in them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use futures_util::stream::{self, StreamExt};
use http::StatusCode;
use serde_json::json;
use tokio::time::Instant;
use tracing::debug;

use super::notification_stream::{self, Messages};
use super::pending_request::{
    ACKNOWLEDGED, INPUT_KEY, PendingRequest, RequestSubject, Work, WorkKind, events,
};
use super::session::{Session, key, owner};
use super::{Outgoing, Received, Server, continuity, ended_early, modern, outcome, task_call};
use crate::ask::{Ask, Client, Events, META, SERVER_INFO, name_member, once};
use crate::fault::Fault;
use crate::message::{self, Message};
use crate::modern::LISTEN;
use crate::object::Object;
use crate::session_files::first_number;
use crate::version;

/// The parameters that exist only in the modern revision.
const MODERN_PARAMS: [&str; 2] = ["inputResponses", "requestState"];
/// The size limit of a session key, which contains the client's capabilities.
const KEY_BYTES_MAX: usize = 64 * 1024;

pub(super) async fn answer(server: Arc<Server>, ask: Ask) -> Events {
    let answered = match (ask.method.as_str(), ask.params.text("requestState")) {
        ("server/discover", _) => return once(discover(&server, &ask.client).await),
        (method, _) if method.starts_with("tasks/") => Err(Fault::method(method)),
        (_, Some(request_state)) => resume_with_input(&server, &ask, &request_state).await,
        (LISTEN, None) => listen(&server, &ask).await,
        (_, None) => begin(&server, &ask).await,
    };
    match answered {
        Ok(work) => events(server, ask.client, work),
        Err(fault) => once(Err(fault)),
    }
}

/// Returns the session for this client's request, opening one if needed.
async fn session(server: &Server, client: &Client) -> Result<Arc<Session>, Fault> {
    let session = pooled_session(server, &server.in_session(client)).await?;
    continuity::check(server, client, &session)?;
    let has_own_session = !client.session.is_empty() && !client.session.ends_with('/');
    if server.wire.is_shared() && has_own_session {
        // The pool also lists the shared session under each client that has used it.
        let key = key(client);
        if key.len() > KEY_BYTES_MAX {
            return Err(Fault::params("the client's capabilities are too large"));
        }
        let known = server.sessions.get(&key);
        if !known.is_some_and(|known| Arc::ptr_eq(&known, &session)) {
            // The stream of an HTTP+SSE server is no client's own, and any break replaces it.
            let has_lost_state = client.must_continue && server.wire.ends_with_mesh();
            if has_lost_state && !server.sessions.has_used(&client.session, &session) {
                debug!("the shared MCP session is not the one that the client must continue");
                return Err(Fault::session_lost());
            }
            server.sessions.put(key, Arc::clone(&session));
        }
    }
    Ok(session)
}

pub(super) async fn pooled_session(
    server: &Server,
    client: &Client,
) -> Result<Arc<Session>, Fault> {
    let key = key(client);
    if key.len() > KEY_BYTES_MAX {
        return Err(Fault::params("the client's capabilities are too large"));
    }
    if !server.keeps_session(client) {
        return match server.sessions.take(&key) {
            Some(session) => Ok(session),
            None => open_session(server, client).await,
        };
    }
    if let Some(session) = server.sessions.get(&key) {
        return Ok(session);
    }
    // Concurrent requests wait for the first one to open the session.
    let _beginning = server.beginning.lock().await;
    if let Some(session) = server.sessions.get(&key) {
        return Ok(session);
    }
    let session = resume_or_open_session(server, client).await?;
    server.sessions.put(key, Arc::clone(&session));
    Ok(session)
}

/// Continues the client's saved session, or opens and saves one.
async fn resume_or_open_session(server: &Server, client: &Client) -> Result<Arc<Session>, Fault> {
    if let Some(saved) = server.sessions.load(&server.wire, &client.session) {
        debug!("resuming a saved upstream MCP session");
        let first = first_number(SystemTime::now());
        server.next.fetch_max(first, Ordering::Relaxed);
        return Ok(Arc::new(saved));
    }
    let session = open_session(server, client).await?;
    // A server without session ids had no session to lose.
    if client.must_continue && session.has_id() && !server.sessions.is_new_origin(&client.session) {
        debug!("the upstream MCP session that the client must continue is lost");
        return Err(Fault::session_lost());
    }
    if client.is_legacy {
        server.sessions.save(&client.session, &session);
    }
    Ok(session)
}

/// Whether a modern server also supports sessions. It must assign session ids, or it could not
/// match client responses to its requests.
pub(super) async fn supports_sessions(server: &Server, client: &Client) -> Result<bool, Fault> {
    let received = initialize(server, client).await?;
    if received.status.is_server_error() {
        return Err(super::server_error(received).await);
    }
    let initialize_result = outcome(received.messages).await;
    let (Ok(initialize_result), Some(name)) = (initialize_result, received.session) else {
        return Ok(false);
    };
    // End the session now, since the next one may be for another client.
    drop(Session::new(
        Arc::clone(&server.wire),
        Some(name),
        initialize_result,
    ));
    Ok(true)
}

/// Sends `initialize`.
async fn initialize(server: &Server, client: &Client) -> Result<Received, Fault> {
    let id = server.id()?;
    let mut params = Object::default();
    params.set("protocolVersion", &version::LEGACY[0]);
    params.set("capabilities", &client.capabilities);
    match &client.info {
        Some(info) => params.set("clientInfo", info),
        None => params.set("clientInfo", &modern::default_client_info()),
    }
    let sending = server.wire.send(Outgoing {
        body: Some(message::request(Some(&id), "initialize", &params)),
        id: Some(id),
        ..Outgoing::default()
    });
    sending.await
}

/// Opens a new session.
async fn open_session(server: &Server, client: &Client) -> Result<Arc<Session>, Fault> {
    let received = initialize(server, client).await?;
    let name = received.session;
    let initialize_result = match outcome(received.messages).await {
        Ok(initialize_result) => initialize_result,
        Err(fault) => {
            debug!(code = fault.code, "MCP server refused `initialize`");
            // The server may have been replaced, so detect its era again. The exception is a slow
            // program that exited on `server/discover`, because it would exit again.
            let was_slow = server.is_slow.swap(false, Ordering::SeqCst);
            if !(was_slow && fault.is_unreachable()) {
                server.forget().await;
            }
            if fault.code != crate::fault::METHOD_NOT_FOUND {
                return Err(fault);
            }
            let failure = super::not_mcp(
                "the server does not know MCP's `initialize`",
                &fault.message,
            );
            return Err(fault.because(failure));
        }
    };
    let session = Arc::new(Session::new(
        Arc::clone(&server.wire),
        name,
        initialize_result,
    ));
    let ready = message::request(None, "notifications/initialized", &Object::default());
    send_one_way(server, &session, ready).await?;
    debug!(has_id = session.has_id(), "opened an upstream MCP session");
    Ok(session)
}

/// Sends a notification or a response.
pub(super) async fn send_one_way(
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
        Err(ended_early())
    }
}

/// Sends a request in a session, for a client or for the mesh. With `hears_in_calls`, the result
/// also includes messages from the standalone stream.
pub(super) async fn request(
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
    let mut pending = PendingRequest {
        about: RequestSubject::of(method, &params),
        wire: Arc::clone(&server.wire),
        session: Arc::clone(session),
        id: Some(id.clone()),
        token,
    };
    let mut headers = session.headers();
    headers.extend(crate::trace::headers(&params));
    headers.extend(client.iter().flat_map(|client| client.headers.clone()));
    let out = Outgoing {
        body: Some(message::request(Some(&id), method, &params)),
        id: Some(id),
        headers,
        caller: client
            .filter(|_| may_need_input(method))
            .map(|client| owner(client).to_owned()),
        capabilities: client
            .map(|client| client.capabilities.clone())
            .unwrap_or_default(),
        ends: false,
    };
    let sending = server.wire.send(out);
    // Ignore declared capabilities: some servers send list changes without declaring them.
    let sent = match client.filter(|client| client.lacks_standalone_stream && session.has_id()) {
        Some(client) => {
            notification_stream::with(server, session, sending, grace(session, client)).await
        }
        None => sending.await,
    };
    if !sent.as_ref().is_ok_and(|sent| sent.status.is_success()) {
        // The request was not accepted, so there is nothing to cancel.
        pending.id = None;
    }
    Ok((sent?, pending))
}

/// A server asks for input only on requests with a named target. A task asks while its result is
/// awaited, and a poll at the same time must not get the question.
fn may_need_input(method: &str) -> bool {
    if method.starts_with("tasks/") {
        method == task_call::RESULT
    } else {
        name_member(method).is_some()
    }
}

async fn begin(server: &Arc<Server>, ask: &Ask) -> Result<Work, Fault> {
    let mut params = ask.params.clone();
    for name in MODERN_PARAMS {
        params.remove(name);
    }
    // The mesh declares no tasks of 2025-11-25, and so must ignore a request for one.
    params.remove("task");
    // If the server lost the session, retry once in a new one, unless the client had state in it.
    for is_last in [false, true] {
        let session = session(server, &ask.client).await;
        let session = session.map_err(Fault::undelivered)?;
        let sent = async {
            set_level(server, &session, &ask.client).await?;
            let mut params = params.clone();
            let is_task = task_call::is_needed(server, &session, ask).await;
            if is_task {
                params.set("task", &Object::default());
            }
            let sending = request(server, &session, &ask.method, params, Some(&ask.client));
            let (mut received, mut pending) = sending.await?;
            if is_task {
                // A task is cancelled by `tasks/cancel` alone.
                pending.id = None;
                received.messages =
                    task_call::until_result(server, &session, &ask.client, received.messages);
            }
            let is_gone = is_gone(server, &ask.client, &session, received.status).await;
            Ok::<_, Fault>((received, pending, is_gone))
        };
        match sent.await {
            Ok((received, pending, is_gone)) if is_last || !is_gone => {
                return Ok(Work {
                    session,
                    messages: server.lists.recording_changes(received.messages),
                    input_request: None,
                    what: WorkKind::Answer(pending),
                });
            }
            Err(fault) if is_last || !fault.is_unsent() => return Err(fault),
            _ => server
                .sessions
                .forget(&key(&server.in_session(&ask.client)), &session),
        }
    }
    Err(ended_early())
}

/// Whether the server has lost a session. The status may also be about the one request, so a
/// session whose loss would end the client's is given up only if it refuses a ping too.
async fn is_gone(
    server: &Server,
    client: &Client,
    session: &Arc<Session>,
    status: StatusCode,
) -> bool {
    if !session.is_gone(status) || client.upstream_sessions.is_none() {
        return session.is_gone(status);
    }
    let ping = request(server, session, "ping", Object::default(), Some(client));
    ping.await.is_ok_and(|(received, mut pending)| {
        pending.id = None;
        session.is_gone(received.status)
    })
}

/// Returns how long to delay a response so that earlier log messages arrive first.
fn grace(session: &Session, client: &Client) -> Duration {
    if forwards_log(session, client) {
        notification_stream::LOG_GRACE
    } else {
        Duration::ZERO
    }
}

/// Whether the server supports logging and this client wants the messages.
fn forwards_log(session: &Session, client: &Client) -> bool {
    (client.is_legacy || client.log_level.is_some()) && has_log(session)
}

/// Whether the server declares the logging capability.
fn has_log(session: &Session) -> bool {
    session
        .initialize_result
        .object("capabilities")
        .has("logging")
}

/// Sends `logging/setLevel` if the client's level differs from the session's.
async fn set_level(server: &Server, session: &Arc<Session>, client: &Client) -> Result<(), Fault> {
    let Some(requested) = &client.log_level else {
        return Ok(());
    };
    if !has_log(session) {
        return Ok(());
    }
    let mut known = session.level.lock().await;
    if known.as_deref() == Some(requested.get()) {
        return Ok(());
    }
    let mut params = Object::default();
    params.set("level", requested);
    // A rejected level must not fail the client's request.
    let _ = answered(server, session, "logging/setLevel", params).await?;
    *known = Some(requested.get().to_owned());
    Ok(())
}

/// Sends an internal request and waits for its response.
pub(super) async fn answered(
    server: &Server,
    session: &Arc<Session>,
    method: &str,
    params: Object,
) -> Result<Result<Object, Fault>, Fault> {
    let (received, mut pending) = request(server, session, method, params, None).await?;
    let answered = outcome(received.messages).await;
    pending.id = None;
    Ok(answered)
}

/// Sends the client's input to the server and resumes the suspended call.
async fn resume_with_input(server: &Server, ask: &Ask, request_state: &str) -> Result<Work, Fault> {
    let unknown_state = || {
        Fault::params("`requestState` is unknown, expired, or belongs to another caller or request")
    };
    let about = RequestSubject::of(&ask.method, &ask.params);
    let work = server.sessions.resume(&ask.client, request_state, &about);
    let mut work = work.ok_or_else(unknown_state)?;
    if let WorkKind::Answer(pending) = &mut work.what {
        pending.token = ask.meta().remove("progressToken");
    }
    let responses = ask.params.object("inputResponses");
    if responses.has(INPUT_KEY)
        && let Some((id, _)) = work.input_request.take()
    {
        let response = message::response(Some(&id), &Ok(responses.object(INPUT_KEY)));
        send_one_way(server, &work.session, response).await?;
    }
    Ok(work)
}

/// Converts the server's `initialize` result to a `server/discover` result.
async fn discover(server: &Server, client: &Client) -> Result<Object, Fault> {
    let started = Instant::now();
    let mut session = session(server, client).await?;
    let needs_session = session.has_id() || server.wire.is_shared();
    // A server without sessions cannot end one when it changes, so the mesh asks it again.
    if !needs_session
        && client.session.is_empty()
        && !client.is_legacy
        && session.opened_at < started
    {
        session = open_session(server, client).await?;
    }
    if !client.is_legacy {
        server
            .needs_session
            .store(needs_session, std::sync::atomic::Ordering::Relaxed);
    }
    let initialized = &session.initialize_result;
    let mut capabilities = initialized.object("capabilities");
    // Both are legacy: the log level is now set per request, and tasks were redesigned.
    for name in ["logging", "tasks"] {
        capabilities.remove(name);
    }
    let mut result = Object::of(&json!({ "supportedVersions": version::supported() }));
    result.set("capabilities", &capabilities);
    if let Some(info) = initialized.get("serverInfo") {
        let mut meta = Object::default();
        meta.set(SERVER_INFO, info);
        result.set(META, &meta);
    }
    if let Some(instructions) = initialized.get("instructions") {
        result.set("instructions", instructions);
    }
    if !server.keeps_session(client) {
        server.sessions.return_to_pool(client, &session);
    }
    Ok(result)
}

/// Opens a session's notification stream and subscribes to the requested resources.
async fn listen(server: &Server, ask: &Ask) -> Result<Work, Fault> {
    let mut requested = ask.params.object("notifications");
    let (session, notifications) = stream_of(server, &ask.client, &requested).await?;
    let uris: Vec<String> = requested.read("resourceSubscriptions").unwrap_or_default();
    let mut watched = Vec::new();
    for uri in uris {
        let mut params = Object::default();
        params.set("uri", &uri);
        let subscribed = answered(server, &session, "resources/subscribe", params).await?;
        if subscribed.is_ok() {
            watched.push(uri);
        }
    }
    requested.remove("resourceSubscriptions");
    if !watched.is_empty() {
        requested.set("resourceSubscriptions", &watched);
    }
    let mut params = Object::default();
    params.set("notifications", &requested);
    let acknowledged = Message::Notification {
        method: ACKNOWLEDGED.to_owned(),
        params,
    };
    let is_delegated = super::delegated::is_delegated(&ask.client.session);
    let has_whole_stream = !is_delegated || !session.has_id();
    let notifications = if server.keeps_session(&ask.client) && has_whole_stream {
        server.lists.recording_changes(notifications)
    } else {
        server.lists.joined(notifications)
    };
    Ok(Work {
        session,
        messages: stream::iter([Ok(acknowledged)])
            .chain(notifications)
            .boxed(),
        input_request: None,
        what: WorkKind::Changes(requested),
    })
}

async fn stream_of(
    server: &Server,
    client: &Client,
    filter: &Object,
) -> Result<(Arc<Session>, Messages), Fault> {
    // A session has only one such stream, so a per-request session cannot be used.
    for is_last in [false, true] {
        let session = if server.keeps_session(client) {
            session(server, client).await?
        } else {
            open_session(server, client).await?
        };
        let opened = if client.lacks_standalone_stream && client.is_legacy && session.has_id() {
            notification_stream::updates(server, &session, filter).await
        } else {
            notification_stream::whole(server, &session, client).await
        };
        match opened {
            Ok((status, notifications)) => {
                if is_last || !is_gone(server, client, &session, status).await {
                    return Ok((session, notifications));
                }
            }
            Err(fault) if is_last || !fault.is_unsent() => return Err(fault),
            Err(_) => {}
        }
        let key = key(&server.in_session(client));
        server.sessions.forget(&key, &session);
    }
    Err(ended_early())
}
