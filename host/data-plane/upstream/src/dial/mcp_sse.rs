//! Chooses between MCP's two HTTP transports, and implements the older one. A server that rejects
//! the first POST is asked for an event stream; its first event names the URL to post messages
//! to. Callers share that one session, as they share a program's standard streams.
//! Source: MCP 2024-11-05, "HTTP with SSE"; 2025-03-26, "Backwards Compatibility".

use super::mcp_http::ServerClient;
use super::multiplexer::{self, PendingRequests, QUEUE_CAPACITY};
use super::pool::Outgoing as Request;
use super::redirect::within_origin;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use kgents_codecs::sse::Decoder;
use kgents_mcp::message::Message;
use kgents_mcp::remote::{HttpWire, Outgoing, Received, Wire};
use kgents_mcp::{Fault, fault};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

/// The largest message that is read.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A server sends its first event at once; one of the newer transport never sends it.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(5);

/// The transport to a remote server: Streamable HTTP, or else HTTP+SSE.
pub(super) struct HttpTransport(Arc<State>);

struct State {
    streamable: HttpWire,
    client: ServerClient,
    is_sse: AtomicBool,
    session: Mutex<Option<Session>>,
}

/// An open event stream.
struct Session {
    outbox: mpsc::Sender<Bytes>,
    pending: Arc<PendingRequests>,
    _tasks: JoinSet<()>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.pending.close();
    }
}

impl HttpTransport {
    pub fn new(client: ServerClient) -> Self {
        Self(Arc::new(State {
            streamable: HttpWire::new(Arc::new(client.clone())),
            client,
            is_sse: AtomicBool::new(false),
            session: Mutex::default(),
        }))
    }
}

impl Wire for HttpTransport {
    fn send(&self, outgoing: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
        let state = Arc::clone(&self.0);
        Box::pin(async move {
            if outgoing
                .headers
                .get(kgents_mcp::header_params::METHOD)
                .is_some_and(|name| name == "server/discover")
            {
                return state.negotiate(outgoing).await;
            }
            if state.is_sse.load(Ordering::Relaxed) {
                state.send_in_session(outgoing).await
            } else {
                state.streamable.send(outgoing).await
            }
        })
    }

    fn is_shared(&self) -> bool {
        self.0.is_sse.load(Ordering::Relaxed)
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let state = Arc::clone(&self.0);
        Box::pin(async move { *state.session.lock().await = None })
    }
}

impl State {
    /// Sends `server/discover`, which precedes all other requests. An HTTP+SSE server rejects that
    /// POST, and the rejection also makes the MCP client fall back to an earlier revision.
    async fn negotiate(&self, outgoing: Outgoing) -> Result<Received, Fault> {
        let received = self.streamable.send(outgoing).await?;
        let is_rejected = match received.status {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => true,
            // The usual answer of a Streamable HTTP server that wants a session.
            StatusCode::BAD_REQUEST => self.client.url.contains("/sse"),
            _ => false,
        };
        let mut session = self.session.lock().await;
        *session = if is_rejected {
            self.connect(received.status == StatusCode::METHOD_NOT_ALLOWED)
                .await?
        } else {
            None
        };
        self.is_sse.store(session.is_some(), Ordering::Relaxed);
        Ok(received)
    }

    async fn send_in_session(&self, outgoing: Outgoing) -> Result<Received, Fault> {
        let closed = || {
            Fault::unsent(format!(
                "the event stream of `{}` is closed",
                self.client.name
            ))
        };
        let (outbox, pending) = {
            let mut session = self.session.lock().await;
            session.take_if(|session| session.pending.is_closed());
            if session.is_none()
                && outgoing
                    .body
                    .as_deref()
                    .is_some_and(multiplexer::is_handshake)
            {
                *session = self.connect(true).await?;
            }
            let session = session.as_ref().ok_or_else(closed)?;
            (session.outbox.clone(), Arc::clone(&session.pending))
        };
        pending.send(outgoing, outbox).await.ok_or_else(closed)
    }

    /// Opens the event stream; `None` if the server does not speak this transport. If that is the only
    /// one left, a failed request is an error, such as one that asks for a login.
    async fn connect(&self, is_only_transport: bool) -> Result<Option<Session>, Fault> {
        let accept = (
            header::ACCEPT,
            HeaderValue::from_static("text/event-stream"),
        );
        let request = Request {
            headers: HeaderMap::from_iter([accept]),
            ..Request::default()
        };
        let mut failure = None;
        let opening = async {
            let reply = self
                .client
                .send_to(self.client.url.clone(), request)
                .await
                .map_err(|fault| failure = Some(fault))
                .ok();
            let mut events = events(reply.filter(|reply| reply.status.is_success())?.body);
            let first = events.next().await.filter(|data| !data.starts_with(b"{"))?;
            Some((String::from_utf8(first.into()).ok()?, events))
        };
        let Ok(Some((endpoint, events))) = tokio::time::timeout(ENDPOINT_TIMEOUT, opening).await
        else {
            return failure
                .filter(|_| is_only_transport)
                .map_or(Ok(None), |fault| {
                    Err(Fault {
                        is_undelivered: true,
                        ..fault
                    })
                });
        };
        let endpoint = within_origin(&self.client.url, endpoint.trim())
            .ok_or_else(|| {
                self.client
                    .unreachable("its `endpoint` event points to a different origin")
            })
            .map_err(Fault::unreachable)?;
        let (outbox, queued) = mpsc::channel(QUEUE_CAPACITY);
        let pending = Arc::<PendingRequests>::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(read(events, Arc::clone(&pending), outbox.clone()));
        let writer = Writer {
            client: self.client.clone(),
            endpoint,
            pending: Arc::clone(&pending),
        };
        tasks.spawn(Arc::new(writer).write(queued));
        Ok(Some(Session {
            outbox,
            pending,
            _tasks: tasks,
        }))
    }
}

/// The data of each event, until the body ends or an event is too large.
fn events(body: BoxStream<'static, Result<Bytes, Fault>>) -> BoxStream<'static, Bytes> {
    let batches = body.scan(Decoder::new(MESSAGE_BYTES_MAX), |decoder, chunk| {
        let mut batch = Vec::new();
        let fed = chunk
            .ok()
            .and_then(|chunk| decoder.feed(&chunk, |event| batch.push(event.data)).ok());
        std::future::ready(fed.map(|()| stream::iter(batch)))
    });
    batches.flatten().boxed()
}

async fn read(
    mut events: BoxStream<'static, Bytes>,
    pending: Arc<PendingRequests>,
    outbox: mpsc::Sender<Bytes>,
) {
    while let Some(data) = events.next().await {
        match Message::read(&data) {
            Ok(message) => pending.take(message, &outbox),
            Err(invalid) if invalid.id.is_some() => pending.fail_unparsable(invalid.id.as_ref()),
            // Some servers send their keep-alive as an event.
            Err(_) => {}
        }
    }
    pending.close();
}

/// Posts the messages of a session.
struct Writer {
    client: ServerClient,
    endpoint: String,
    pending: Arc<PendingRequests>,
}

impl Writer {
    /// Requests are posted concurrently, since some servers answer a POST only when its work is
    /// done. Other messages keep their order, so `initialized` arrives before the next request.
    async fn write(self: Arc<Self>, mut queued: mpsc::Receiver<Bytes>) {
        let mut requests = JoinSet::new();
        while let Some(body) = queued.recv().await {
            while requests.try_join_next().is_some() {}
            let Ok(Message::Request { id, .. }) = Message::read(&body) else {
                let _ = self.post(body).await;
                continue;
            };
            let writer = Arc::clone(&self);
            requests.spawn(async move {
                match writer.post(body).await {
                    Ok(status) if status.is_success() => {}
                    Ok(status) => {
                        let message = format!("the server returned {}", status.as_u16());
                        writer
                            .pending
                            .fail(Some(&id), Fault::new(fault::INTERNAL, message));
                    }
                    Err(fault) => writer.pending.fail(Some(&id), fault),
                }
            });
        }
    }

    async fn post(&self, body: Bytes) -> Result<StatusCode, Fault> {
        let json = (
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        let request = Request {
            method: Method::POST,
            headers: HeaderMap::from_iter([json]),
            body,
            ..Request::default()
        };
        let mut reply = self.client.send_to(self.endpoint.clone(), request).await?;
        if reply.status == StatusCode::NOT_FOUND {
            // The server has forgotten the session.
            self.pending.close();
        }
        // The connection is reused only after the body has been read.
        let draining = async { while let Some(Ok(_)) = reply.body.next().await {} };
        let _ = tokio::time::timeout(ENDPOINT_TIMEOUT, draining).await;
        Ok(reply.status)
    }
}
