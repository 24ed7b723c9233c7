//! Serves the session-based revisions up to 2025-11-25, in which a server may send requests to
//! the client. When a [`Service`] requires input, this module asks the client and repeats the
//! request with the answers.
//!
//! Reading order: this file, `session`, `request`, `resumable_stream`, `batch`.

mod batch;
mod request;
mod resumable_stream;
mod session;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::StreamExt;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::ask::{Ask, Client, Event, META, SERVER_INFO, Service, TASKS};
use crate::fault::{self, Fault};
use crate::header_params;
use crate::message::{self, Id, Message};
use crate::object::Object;
use crate::reply::Reply;
use crate::version;

use resumable_stream::ResumableStreams;
use session::Session;

/// The header that names a session.
pub const SESSION: &str = "mcp-session-id";
/// The header that names the last event that a client got.
const LAST_EVENT: &str = "last-event-id";
/// The idle timeout of a session. Clients start a new one after it expires.
const IDLE: Duration = Duration::from_secs(3600);
/// The session limit per caller; the least recently used one is evicted.
const SESSIONS_MAX: usize = 256;
/// The size limit of a client's capabilities and info, which the session stores.
const CLIENT_BYTES_MAX: usize = 64 * 1024;

/// The sessions of an endpoint.
#[derive(Default)]
pub struct Sessions(Mutex<HashMap<String, Arc<Session>>>);

/// A caller and the service that handles its requests. Sessions are private to their caller.
#[derive(Clone)]
pub struct Serving {
    /// The authenticated caller.
    pub caller: String,
    /// The request handler.
    pub service: Arc<dyn Service>,
}

impl Sessions {
    /// Takes one message of a client.
    pub async fn answer(&self, headers: &HeaderMap, message: Message, serving: Serving) -> Reply {
        if let Message::Request { id, method, params } = &message {
            match method.as_str() {
                "initialize" => return self.begin(id, params, serving).await,
                // A ping is allowed before `initialize`.
                "ping" if !headers.contains_key(SESSION) => {
                    let body = message::response(Some(id), &Ok(Object::default()));
                    return Reply::json(StatusCode::OK, body);
                }
                _ => {}
            }
        }
        let id = match &message {
            Message::Request { id, .. } => Some(id.clone()),
            _ => None,
        };
        let session = match self.of(headers, &serving.caller) {
            Ok(session) => session,
            Err(fault) => return Reply::fault(id.as_ref(), fault),
        };
        session.serve(Arc::clone(&serving.service));
        match message {
            Message::Request { id, method, params } => {
                let answering = Arc::clone(&session);
                let pieces = request::pieces(answering, id, method, params, serving.service);
                if ResumableStreams::are_for(session.version) {
                    session.streams.reply(pieces).await
                } else {
                    Reply::of(pieces).await
                }
            }
            Message::Notification { method, params } => {
                if method == "notifications/cancelled" {
                    session.cancel(&params);
                }
                Reply::empty(StatusCode::ACCEPTED)
            }
            Message::Response { id, outcome } => {
                if id.is_some_and(|id| session.answered(&id, outcome)) {
                    Reply::empty(StatusCode::ACCEPTED)
                } else {
                    let message = "no pending request matches this response";
                    let fault = Fault::new(fault::INVALID_REQUEST, message);
                    Reply::fault(None, fault.status(StatusCode::BAD_REQUEST))
                }
            }
        }
    }

    /// Opens the session's notification stream, or resumes a response after `Last-Event-ID`.
    pub fn listen(&self, headers: &HeaderMap, serving: Serving) -> Reply {
        let last = headers.get(LAST_EVENT).and_then(|last| last.to_str().ok());
        match self.of(headers, &serving.caller) {
            Ok(session) => {
                session.serve(serving.service);
                match last.and_then(|last| session.streams.resume(last)) {
                    Some(rest) => Reply::written(rest),
                    None => Reply::events(request::changes(session)),
                }
            }
            Err(fault) => Reply::fault(None, fault),
        }
    }

    /// Ends a session.
    pub fn end(&self, headers: &HeaderMap, caller: &str) -> Reply {
        match self.of(headers, caller) {
            Ok(session) => {
                self.0.lock().remove(&session.id);
                session.end();
                Reply::empty(StatusCode::NO_CONTENT)
            }
            Err(fault) => Reply::fault(None, fault),
        }
    }

    /// Closes all notification streams. Requests in flight continue.
    pub fn close(&self) {
        for session in self.0.lock().values() {
            session.close_streams();
        }
    }

    async fn begin(&self, id: &Id, params: &Object, serving: Serving) -> Reply {
        let client = match client(params) {
            Ok(client) => client,
            Err(fault) => return Reply::fault(Some(id), fault),
        };
        let session = Session::new(serving, client, negotiate_version(params));
        match initialize_result(&session).await {
            Ok(result) => {
                let name = session.id.clone();
                self.store(Arc::new(session));
                let body = message::response(Some(id), &Ok(result));
                Reply::json(StatusCode::OK, body).header(SESSION, &name)
            }
            Err(fault) => Reply::fault(Some(id), fault),
        }
    }

    fn store(&self, session: Arc<Session>) {
        let mut sessions = self.0.lock();
        let now = Instant::now();
        sessions.retain(|_, other| !other.is_idle(now, IDLE));
        let owned = sessions
            .values()
            .filter(|other| other.owner == session.owner);
        let owned: Vec<(Instant, String)> = owned.map(|o| (o.used(), o.id.clone())).collect();
        if owned.len() >= SESSIONS_MAX
            && let Some((_, oldest)) = owned.into_iter().min()
            && let Some(evicted) = sessions.remove(&oldest)
        {
            evicted.end();
        }
        sessions.insert(session.id.clone(), session);
    }

    /// Looks up the request's session. Another caller's session is reported as unknown.
    fn of(&self, headers: &HeaderMap, caller: &str) -> Result<Arc<Session>, Fault> {
        let refused =
            |message: &str, status| Fault::new(fault::INVALID_REQUEST, message).status(status);
        if let Some(version) = header_params::header(headers, header_params::VERSION)?
            && !version::supported().contains(&version)
        {
            let message = "unsupported protocol version";
            return Err(refused(message, StatusCode::BAD_REQUEST));
        }
        let Some(id) = header_params::header(headers, SESSION)? else {
            let message =
                "the header `mcp-session-id` is missing; a session begins with `initialize`";
            return Err(refused(message, StatusCode::BAD_REQUEST));
        };
        let found = self.0.lock().get(id).cloned();
        let session = found.filter(|session| session.owner == caller);
        let session = session
            .ok_or_else(|| refused("unknown session; start a new one", StatusCode::NOT_FOUND))?;
        session.touch();
        Ok(session)
    }
}

fn negotiate_version(params: &Object) -> &'static str {
    version::negotiated(&params.text("protocolVersion").unwrap_or_default())
}

/// Reads the client's description from the `initialize` parameters.
fn client(params: &Object) -> Result<Client, Fault> {
    for name in ["capabilities", "clientInfo"] {
        let value = params.get(name);
        if value.is_some_and(|value| value.get().len() > CLIENT_BYTES_MAX) {
            return Err(Fault::params(format!("`{name}` is too large")));
        }
    }
    let mut capabilities = params.object("capabilities");
    let mut extensions = capabilities.object("extensions");
    // Tasks had a different design before 2026-07-28.
    if extensions.remove(TASKS).is_some() {
        capabilities.set("extensions", &extensions);
    }
    Ok(Client {
        capabilities,
        info: params.get("clientInfo").map(ToOwned::to_owned),
        is_legacy: true,
        ..Client::default()
    })
}

/// Builds the result of `initialize` from the service's `server/discover` result.
async fn initialize_result(session: &Session) -> Result<Object, Fault> {
    let ask = Ask {
        method: "server/discover".to_owned(),
        client: session.client(),
        ..Ask::default()
    };
    let mut events = session.service().answer(ask);
    let mut value = loop {
        match events.next().await {
            Some(Event::End(outcome)) => break outcome?,
            Some(Event::Opened | Event::Notification { .. }) => {}
            None => {
                return Err(Fault::new(
                    fault::INTERNAL,
                    "the server did not describe itself",
                ));
            }
        }
    };
    let mut capabilities = value.object("capabilities");
    // The session stores the log level and passes it with each request.
    capabilities.set("logging", &Object::default());
    // Extensions belong to revisions that have them.
    capabilities.remove("extensions");
    let mut result = Object::default();
    result.set("protocolVersion", &session.version);
    result.set("capabilities", &capabilities);
    let info = value.object(META).remove(SERVER_INFO);
    match info {
        Some(info) => result.set("serverInfo", &info),
        // `serverInfo` is optional in the modern revision, but required in these.
        None => result.set("serverInfo", &json!({ "name": "mcp", "version": "1" })),
    }
    if let Some(instructions) = value.remove("instructions") {
        result.set("instructions", &instructions);
    }
    Ok(result)
}
