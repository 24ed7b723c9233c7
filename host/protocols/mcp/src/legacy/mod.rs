//! Serves the session-based revisions up to 2025-11-25, in which a server may send requests to
//! the client. When a [`Service`] requires input, this module asks the client and repeats the
//! request with the answers.
//!
//! Reading order: this file, `table`, `session`, `request`, `resumable_stream`, `batch`, `handover`.

mod batch;
mod handover;
mod request;
mod resumable_stream;
mod session;
mod table;

use std::sync::Arc;

use futures_util::stream::StreamExt;
use http::{HeaderMap, StatusCode};
use serde_json::json;

use crate::ask::{Ask, Client, Event, META, SERVER_INFO, Service, TASKS};
use crate::fault::{self, Fault};
use crate::header_params;
use crate::message::{self, Id, Message};
use crate::object::Object;
use crate::reply::Reply;
use crate::session_files::SessionFiles;
use crate::session_state::SessionState;
use crate::version;

pub use handover::Awaited;
use resumable_stream::ResumableStreams;
use session::{Handler, Session};
use table::Table;

/// The header that names a session.
pub const SESSION: &str = "mcp-session-id";
/// The header with the id of the last event that the client received.
const LAST_EVENT: &str = "last-event-id";
/// The size limit of a client's capabilities and info, which the session stores.
const CLIENT_BYTES_MAX: usize = 64 * 1024;

/// The sessions of an endpoint. Clones share them. By default they live only in memory.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Table>, Arc<handover::Offers>);

/// A caller and the service that handles its requests. A session is private to its caller, and
/// valid only at the path where it was opened.
#[derive(Clone)]
pub struct Serving {
    /// The authenticated caller.
    pub caller: String,
    /// The server that the request path addresses; `None` for the mesh's own endpoint.
    pub agent: Option<String>,
    /// The request handler.
    pub service: Arc<dyn Service>,
}

impl Sessions {
    /// Creates sessions that persist in `files` across restarts. Requires a Tokio runtime.
    #[must_use]
    pub fn saved_in(files: SessionFiles) -> Self {
        Self(Table::saved_in(files), Arc::default())
    }

    /// Handles one client message.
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
        let session = match self.of(headers, &serving) {
            Ok(session) => session,
            Err(fault) => return Reply::fault(id.as_ref(), fault),
        };
        match message {
            Message::Request { id, method, params } => {
                let answering = Arc::clone(&session);
                let handler = Handler::new(headers, &serving);
                let pieces = request::pieces(answering, id, method, params, handler);
                if ResumableStreams::is_supported_in(session.version) {
                    session.streams.reply(pieces).await
                } else {
                    Reply::of(pieces).await
                }
            }
            Message::Notification { method, params } => {
                if method == "notifications/cancelled"
                    && let Some(id) = params.get("requestId")
                    && !session.cancel(id.get())
                {
                    self.offer_cancellation(&session, id.get()).await;
                }
                Reply::empty(StatusCode::ACCEPTED)
            }
            Message::Response { id, outcome } => {
                if let Some(id) = id
                    && (session.answered(&id, outcome.clone())
                        || self.offer_response(&session, &id, &outcome).await)
                {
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
        match self.of(headers, &serving) {
            Ok(session) => match last.map(|last| (last, session.streams.resume(last))) {
                Some((_, Some(rest))) => Reply::written(rest),
                // On a notification stream, the client would wait forever for the response.
                Some((last, None)) if session.is_resumed || session.streams.has_sent(last) => {
                    let message = "this response is no longer stored; send the request again";
                    let fault = Fault::new(fault::INVALID_REQUEST, message);
                    Reply::fault(None, fault.status(StatusCode::GONE))
                }
                _ => Reply::events(request::changes(session)),
            },
            Err(fault) => Reply::fault(None, fault),
        }
    }

    /// Ends a session.
    pub fn end(&self, headers: &HeaderMap, serving: &Serving) -> Reply {
        match self.of(headers, serving) {
            Ok(session) => {
                session.end();
                self.0.remove_ended();
                Reply::empty(StatusCode::NO_CONTENT)
            }
            Err(fault) => Reply::fault(None, fault),
        }
    }

    /// The state of the session that the headers of a request or response name.
    #[must_use]
    pub fn state(&self, headers: &HeaderMap, serving: &Serving) -> Option<Arc<SessionState>> {
        let session = self.0.find(headers.get(SESSION)?.to_str().ok()?, serving)?;
        Some(Arc::clone(&session.state))
    }

    /// Closes all notification streams. Requests in flight continue.
    pub fn close(&self) {
        for session in self.0.all() {
            session.close_streams();
        }
    }

    async fn begin(&self, id: &Id, params: &Object, serving: Serving) -> Reply {
        let _opening = Arc::clone(&self.0.opening);
        let client = match client(params) {
            Ok(client) => client,
            Err(fault) => return Reply::fault(Some(id), fault),
        };
        let session = Session::new(&serving, client, negotiate_version(params));
        match initialize_result(&session).await {
            Ok(result) => {
                let name = session.id.clone();
                self.0.add(Arc::new(session));
                let body = message::response(Some(id), &Ok(result));
                Reply::json(StatusCode::OK, body).header(SESSION, &name)
            }
            Err(fault) => Reply::fault(Some(id), fault),
        }
    }

    /// Looks up the request's session. A session of another caller or path is reported as unknown.
    fn of(&self, headers: &HeaderMap, serving: &Serving) -> Result<Arc<Session>, Fault> {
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
        let session = self
            .0
            .find(id, serving)
            .ok_or_else(|| refused("unknown session; start a new one", StatusCode::NOT_FOUND))?;
        session.touch();
        session.serve(Handler::new(headers, serving));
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
    // Legacy revisions have no extensions.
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
