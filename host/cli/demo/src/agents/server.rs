//! The HTTP server of a demo agent: its card and its JSON-RPC endpoint.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::Value;
use std::convert::Infallible;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::protocol::{Reply, TaskStore, answer};
use super::{Agent, card};
use kgents_cli_base::clock;
use kgents_listener::serve::serve;

/// Largest request that is read, in bytes.
pub(super) const BODY_BYTES_MAX: usize = 1024 * 1024;
/// The well-known card path (A2A 1.0, 8.2).
pub(super) const CARD_PATH: &str = "/.well-known/agent-card.json";

pub(super) type Body =
    Either<Full<Bytes>, StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

/// An agent that can be called until it is closed or dropped.
pub struct AgentServer {
    url: String,
    stop: watch::Sender<bool>,
    serving: JoinHandle<()>,
    is_broken: Arc<AtomicBool>,
}

impl AgentServer {
    /// Serves the responses of `answer` at `url`, which ends with a slash.
    pub(super) fn spawn<A, F>(url: String, listener: TcpListener, answer: A) -> Self
    where
        A: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let (stop, stopping) = watch::channel(false);
        let is_broken = Arc::new(AtomicBool::new(false));
        let fails = Arc::clone(&is_broken);
        let answer = move |request: Request<Incoming>, peer| {
            let is_answered = request.method() != Method::POST || !fails.load(Ordering::Relaxed);
            let response = is_answered.then(|| answer(request, peer));
            async move {
                match response {
                    Some(response) => response.await,
                    None => json(StatusCode::SERVICE_UNAVAILABLE, &Value::Null),
                }
            }
        };
        let serving = tokio::spawn(serve(listener, stopping, answer));
        Self {
            url,
            stop,
            serving,
            is_broken,
        }
    }

    /// A broken agent still serves its card and passes its probes, but answers calls with HTTP 503.
    pub fn set_broken(&self, is_broken: bool) {
        self.is_broken.store(is_broken, Ordering::Relaxed);
    }

    /// Returns the base URL, which ends with a slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the URL of the agent's card.
    pub fn card_url(&self) -> String {
        format!("{}{CARD_PATH}", self.url.trim_end_matches('/'))
    }

    /// Shuts down gracefully. The port is free when this returns.
    pub async fn close(self) {
        let _ = self.stop.send(true);
        let _ = self.serving.await;
    }
}

/// Serves an agent on a free loopback port.
pub async fn open(agent: Arc<dyn Agent>) -> std::io::Result<AgentServer> {
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    open_on(agent, listener)
}

/// Serves an agent on a listener.
///
/// # Errors
/// When the listener has no address.
pub fn open_on(agent: Arc<dyn Agent>, listener: TcpListener) -> std::io::Result<AgentServer> {
    let url = format!("http://{}/", listener.local_addr()?);
    let store = Arc::new(TaskStore::default());
    let card: Arc<Value> = Arc::new(card(&*agent, &url));
    Ok(AgentServer::spawn(url, listener, move |request, _| {
        let agent = Arc::clone(&agent);
        let store = Arc::clone(&store);
        let card = Arc::clone(&card);
        async move { respond(&*agent, &store, &card, request).await }
    }))
}

async fn respond(
    agent: &dyn Agent,
    store: &TaskStore,
    card: &Value,
    request: Request<Incoming>,
) -> Response<Body> {
    match (request.method(), request.uri().path()) {
        (&Method::GET, CARD_PATH) => json(StatusCode::OK, card),
        (&Method::POST, "/") => call(agent, store, request).await,
        (_, "/") => empty(StatusCode::METHOD_NOT_ALLOWED, "POST"),
        (_, CARD_PATH) => empty(StatusCode::METHOD_NOT_ALLOWED, "GET"),
        _ => json(StatusCode::NOT_FOUND, &Value::Null),
    }
}

async fn call(agent: &dyn Agent, store: &TaskStore, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let version = head
        .headers
        .get("a2a-version")
        .and_then(|value| value.to_str().ok());
    let Ok(body) = Limited::new(body, BODY_BYTES_MAX).collect().await else {
        return json(StatusCode::PAYLOAD_TOO_LARGE, &Value::Null);
    };
    let now = kgents_audit::timestamp(clock::now_ms());
    match answer(agent, store, version, &body.to_bytes(), &now) {
        Reply::Once(response) => json(StatusCode::OK, &response),
        Reply::Events(events) => streamed(events),
    }
}

pub(super) fn json(status: StatusCode, value: &Value) -> Response<Body> {
    let body = Bytes::from(value.to_string());
    let mut response = Response::new(Either::Left(Full::new(body)));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

fn empty(status: StatusCode, allowed: &'static str) -> Response<Body> {
    let mut response = json(status, &Value::Null);
    let allowed = HeaderValue::from_static(allowed);
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}

/// Builds a server-sent event response, with one frame per event.
fn streamed(events: Vec<Value>) -> Response<Body> {
    let frames = events.into_iter().map(|event| {
        let bytes = Bytes::from(format!("data: {event}\n\n"));
        Ok(Frame::data(bytes))
    });
    let body = StreamBody::new(stream::iter(frames).boxed());
    let mut response = Response::new(Either::Right(body));
    let kind = HeaderValue::from_static("text/event-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}
