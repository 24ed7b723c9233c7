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
/// How long a session is kept that nobody uses. Clients begin a new one when told that
/// theirs is gone.
const IDLE: Duration = Duration::from_secs(3600);
/// Sessions of one caller, at most; the one not used for longest makes room.
const SESSIONS_MAX: usize = 256;
/// What a client tells of itself, at most: that is kept as long as its session.
const CLIENT_BYTES_MAX: usize = 64 * 1024;

/// The sessions of an endpoint.
#[derive(Default)]
pub struct Sessions(Mutex<HashMap<String, Arc<Session>>>);

/// What answers, and for whom: sessions are their callers' own.
#[derive(Clone)]
pub struct Serving {
    /// Who calls.
    pub caller: String,
    /// What answers them.
    pub service: Arc<dyn Service>,
}

impl Sessions {
    /// Takes one message of a client.
    pub async fn answer(&self, headers: &HeaderMap, message: Message, to: Serving) -> Reply {
        if let Message::Request { id, method, params } = &message {
            match method.as_str() {
                "initialize" => return self.begin(id, params, to).await,
                // Whether anybody is there may be asked before.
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
        let session = match self.of(headers, &to.caller) {
            Ok(session) => session,
            Err(fault) => return Reply::fault(id.as_ref(), fault),
        };
        session.serve(Arc::clone(&to.service));
        match message {
            Message::Request { id, method, params } => {
                let answering = Arc::clone(&session);
                let pieces = request::pieces(answering, id, method, params, to.service);
                if ResumableStreams::are_for(session.version) {
                    session.lines.reply(pieces).await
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

    /// Opens the stream on which a session is told what changes; or takes up an answer after
    /// the event that came last.
    pub fn listen(&self, headers: &HeaderMap, to: Serving) -> Reply {
        let last = headers.get(LAST_EVENT).and_then(|last| last.to_str().ok());
        match self.of(headers, &to.caller) {
            Ok(session) => {
                session.serve(to.service);
                match last.and_then(|last| session.lines.resume(last)) {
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

    /// Tells nobody any more what changes. What is worked on is finished.
    pub fn close(&self) {
        for session in self.0.lock().values() {
            session.close_streams();
        }
    }

    async fn begin(&self, id: &Id, params: &Object, to: Serving) -> Reply {
        let client = match client(params) {
            Ok(client) => client,
            Err(fault) => return Reply::fault(Some(id), fault),
        };
        let session = Session::new(to, client, wanted(params));
        match introduced(&session).await {
            Ok(result) => {
                let name = session.id.clone();
                self.keep(Arc::new(session));
                let body = message::response(Some(id), &Ok(result));
                Reply::json(StatusCode::OK, body).header(SESSION, &name)
            }
            Err(fault) => Reply::fault(Some(id), fault),
        }
    }

    fn keep(&self, session: Arc<Session>) {
        let mut sessions = self.0.lock();
        let now = Instant::now();
        sessions.retain(|_, other| !other.is_idle(now, IDLE));
        let own = sessions
            .values()
            .filter(|other| other.owner == session.owner);
        let own: Vec<(Instant, String)> = own.map(|o| (o.used(), o.id.clone())).collect();
        if own.len() >= SESSIONS_MAX
            && let Some((_, oldest)) = own.into_iter().min()
            && let Some(gone) = sessions.remove(&oldest)
        {
            gone.end();
        }
        sessions.insert(session.id.clone(), session);
    }

    /// The caller's session that a request names. Another's does not exist.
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

fn wanted(params: &Object) -> &'static str {
    version::negotiated(&params.text("protocolVersion").unwrap_or_default())
}

/// What a client says of itself when it begins.
fn client(params: &Object) -> Result<Client, Fault> {
    for name in ["capabilities", "clientInfo"] {
        let said = params.get(name);
        if said.is_some_and(|said| said.get().len() > CLIENT_BYTES_MAX) {
            return Err(Fault::params(format!("`{name}` is too large")));
        }
    }
    let mut capabilities = params.object("capabilities");
    let mut extensions = capabilities.object("extensions");
    // Before 2026-07-28 tasks were another thing.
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

/// The result of `initialize`, made from what the service says of itself.
async fn introduced(session: &Session) -> Result<Object, Fault> {
    let ask = Ask {
        method: "server/discover".to_owned(),
        client: session.client(),
        ..Ask::default()
    };
    let mut events = session.service().answer(ask);
    let mut said = loop {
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
    let mut capabilities = said.object("capabilities");
    // Levels are the session's; the service is told with each request.
    capabilities.set("logging", &Object::default());
    // Extensions belong to revisions that have them.
    capabilities.remove("extensions");
    let mut result = Object::default();
    result.set("protocolVersion", &session.version);
    result.set("capabilities", &capabilities);
    let info = said.object(META).remove(SERVER_INFO);
    match info {
        Some(info) => result.set("serverInfo", &info),
        // Newer servers may keep it to themselves; these revisions want a name.
        None => result.set("serverInfo", &json!({ "name": "mcp", "version": "1" })),
    }
    if let Some(instructions) = said.remove("instructions") {
        result.set("instructions", &instructions);
    }
    Ok(result)
}
