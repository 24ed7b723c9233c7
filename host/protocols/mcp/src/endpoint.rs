//! One HTTP endpoint for both the modern and the legacy revisions.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http::{HeaderMap, Method, StatusCode, header};
use tokio::sync::watch;
use tracing::debug;

use crate::ask::{Ask, Event, Events, Service};
use crate::client_lists::SessionlessLists;
use crate::fault::{self, Fault};
use crate::legacy::{SESSION, Serving, Sessions};
use crate::message::{self, Id, Message};
use crate::modern;
use crate::object::Object;
use crate::origin_check::OriginCheck;
use crate::reply::Reply;

/// An MCP HTTP endpoint.
#[derive(Clone, Default)]
pub struct Endpoint {
    /// The `Origin` and `Host` check.
    pub guard: OriginCheck,
    /// The sessions of legacy clients.
    pub sessions: Sessions,
    /// What `/mcp` remembers about the other clients.
    pub lists: SessionlessLists,
    /// Set on shutdown, to end subscription streams.
    pub closing: watch::Sender<bool>,
}

/// The head of an HTTP request.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Its method.
    pub method: &'a Method,
    /// Its headers.
    pub headers: &'a HeaderMap,
    /// The authority of the request URI, which HTTP/2 uses instead of `Host`.
    pub authority: Option<&'a str>,
}

impl Endpoint {
    /// Ends all subscription streams, which would otherwise stay open.
    pub fn close(&self) {
        self.closing.send_replace(true);
        self.sessions.close();
    }

    /// Validates the request head before authentication. The error is the response to send.
    pub fn admit(&self, request: Request<'_>) -> Result<(), Box<Reply>> {
        let refuse = |status, message: &str| {
            let fault = Fault::new(fault::INVALID_REQUEST, message);
            Err(Box::new(Reply::fault(None, fault.status(status))))
        };
        if let Err(error) = self.guard.check(request.headers, request.authority) {
            debug!(reason = error.code(), "refusing MCP request");
            return refuse(StatusCode::FORBIDDEN, &error.to_string());
        }
        let accepts = |kind: &str| accepts(request.headers, kind);
        match *request.method {
            Method::POST if !is_json(request.headers) => refuse(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "`Content-Type` must be application/json",
            ),
            Method::POST if !(accepts("application/json") && accepts("text/event-stream")) => {
                refuse(
                    StatusCode::NOT_ACCEPTABLE,
                    "`Accept` must list application/json and text/event-stream",
                )
            }
            Method::GET if !accepts("text/event-stream") => refuse(
                StatusCode::NOT_ACCEPTABLE,
                "`Accept` must list text/event-stream",
            ),
            Method::POST | Method::GET | Method::DELETE => Ok(()),
            _ => refuse(StatusCode::METHOD_NOT_ALLOWED, "send messages with POST")
                .map_err(|reply| Box::new(reply.header("allow", "POST, GET, DELETE"))),
        }
    }

    /// Answers an admitted request. The body is that of a POST.
    pub async fn answer(&self, request: Request<'_>, body: &Bytes, to: Serving) -> Reply {
        match *request.method {
            Method::GET => return self.sessions.listen(request.headers, to),
            Method::DELETE => return self.sessions.end(request.headers, &to),
            _ => {}
        }
        // The session's revision decides whether batches are allowed.
        if message::is_batch(body) && request.headers.contains_key(SESSION) {
            return self.sessions.answer_all(request.headers, body, to).await;
        }
        match Message::read(body) {
            Err(unread) => {
                let fault = unread.fault.status(StatusCode::BAD_REQUEST);
                Reply::fault(unread.id.as_ref(), fault)
            }
            Ok(Message::Request { id, method, params })
                if modern::is_modern(request.headers, &method, &params) =>
            {
                let service = Sessionless {
                    lists: to.agent.is_none().then_some((&self.lists, &to.caller)),
                    service: to.service,
                    closing: self.closing.subscribe(),
                };
                modern::answer(request.headers, id, method, params, &service).await
            }
            // The modern revision defines no client notifications over HTTP.
            Ok(Message::Notification { method, params })
                if modern::is_modern(request.headers, &method, &params) =>
            {
                Reply::empty(StatusCode::ACCEPTED)
            }
            Ok(message) => self.sessions.answer(request.headers, message, to).await,
        }
    }

    /// Extracts the request id from a body, for an early error response.
    #[must_use]
    pub fn id_of(body: &Bytes) -> Option<Id> {
        match Message::read(body) {
            Ok(Message::Request { id, .. }) => Some(id),
            _ => None,
        }
    }
}

/// Serves a client without a session. Its subscriptions end when the endpoint closes.
struct Sessionless<'a> {
    /// With the caller. Only `/mcp` has them.
    lists: Option<(&'a SessionlessLists, &'a String)>,
    service: Arc<dyn Service>,
    closing: watch::Receiver<bool>,
}

impl Service for Sessionless<'_> {
    fn answer(&self, mut ask: Ask) -> Events {
        if let Some((lists, caller)) = self.lists {
            ask.client.lists = Some(lists.of(caller, &ask.client.capabilities));
        }
        if ask.method != modern::LISTEN {
            return self.service.answer(ask);
        }
        let mut closing = self.closing.clone();
        let closed = Box::pin(async move {
            let _ = closing.wait_for(|closing| *closing).await;
        });
        let end = Event::End(Ok(Object::default()));
        let events = self.service.answer(ask).take_until(closed);
        events.chain(stream::iter([end])).boxed()
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default();
    kind.trim().eq_ignore_ascii_case("application/json")
}

fn accepts(headers: &HeaderMap, wanted: &str) -> bool {
    let (group, _) = wanted.split_once('/').unwrap_or_default();
    let lines = headers.get_all(header::ACCEPT).iter();
    let kinds = lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(','));
    kinds.into_iter().any(|kind| {
        let kind = kind.split(';').next().unwrap_or_default().trim();
        kind.eq_ignore_ascii_case(wanted)
            || kind == "*/*"
            || kind
                .strip_suffix("/*")
                .is_some_and(|kind| kind.eq_ignore_ascii_case(group))
    })
}
