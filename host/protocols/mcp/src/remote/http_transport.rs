//! The Streamable HTTP transport: one POST per message, answered by JSON or an event stream. If
//! a legacy server ends a resumable stream before the response, the stream is resumed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use kgents_codecs::sse::{Decoder, Event, Resume};
use kgents_types::cause::excerpt;
use kgents_types::fault::AGENT_STATUS;
use kgents_types::{Cause, Failure, FailureKind};

use super::{Outgoing, Received, Wire, ended_early, not_mcp};
use crate::ask::Events;
use crate::exchange_adapter;
use crate::fault::{self, Fault};
use crate::legacy::SESSION;
use crate::message::{Id, Message};

/// The size limit of a message from the server.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum number of times that one response is resumed.
const RESUMED_MAX: usize = 16;
/// The delay before resuming, if the server sends no `retry`.
const RETRY_MS: u64 = 1_000;
/// The cap on a server's `retry`.
const RETRY_MS_MAX: u64 = 30_000;
/// How long to drain a body after the response before dropping the connection.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPT: HeaderValue = HeaderValue::from_static("application/json, text/event-stream");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

tokio::task_local! {
    /// Set while a response is polled through [`reporting_keep_alives`].
    static ON_KEEP_ALIVE: Arc<dyn Fn() + Send + Sync>;
}

/// Calls `report` for each keep-alive comment in this response. Comments are not messages, so they
/// bypass the layers between the transport and the caller.
pub fn reporting_keep_alives(mut events: Events, report: Arc<dyn Fn() + Send + Sync>) -> Events {
    stream::poll_fn(move |context| {
        ON_KEEP_ALIVE.sync_scope(Arc::clone(&report), || events.poll_next_unpin(context))
    })
    .boxed()
}

/// Reports that the server is still working on the response that is being polled.
pub(super) fn report_keep_alive() {
    let _ = ON_KEEP_ALIVE.try_with(|report| report());
}

/// An HTTP client bound to one URL.
pub trait Http: Send + Sync {
    /// Sends a request and resolves when the response head arrives.
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>>;
}

/// An HTTP response with a streaming body.
pub struct Sending {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: BoxStream<'static, Result<Bytes, Fault>>,
}

/// The Streamable HTTP transport.
pub struct HttpWire(Arc<dyn Http>);

impl HttpWire {
    /// Creates a transport over this client.
    #[must_use]
    pub fn new(http: Arc<dyn Http>) -> Self {
        Self(http)
    }
}

impl Wire for HttpWire {
    fn send(&self, out: Outgoing) -> BoxFuture<'static, Result<Received, Fault>> {
        let http = Arc::clone(&self.0);
        Box::pin(async move {
            let mut headers = out.headers;
            headers.insert(header::ACCEPT, ACCEPT);
            let method = match out.body {
                Some(_) => Method::POST,
                None if out.ends => Method::DELETE,
                None => Method::GET,
            };
            if out.body.is_some() {
                headers.insert(header::CONTENT_TYPE, JSON);
            }
            let body = out.body.unwrap_or_default();
            let answer = http.send(method, headers.clone(), body).await?;
            let status = answer.status;
            let session = answer.headers.get(SESSION).and_then(|id| id.to_str().ok());
            let session = session.map(str::to_owned);
            let streams = status.is_success() && is_stream(&answer.headers);
            let messages = if streams {
                let reader = EventReader {
                    http,
                    headers,
                    id: out.id,
                    body: answer.body,
                    decoder: Decoder::new(MESSAGE_BYTES_MAX),
                    ready: VecDeque::new(),
                    position: Resume::default(),
                    resumed: 0,
                };
                stream::unfold(Some(reader), next).boxed()
            } else {
                let whole = read_json_body(status, answer.body, out.id);
                stream::once(whole)
                    .filter_map(|message| async { message })
                    .boxed()
            };
            Ok(Received {
                status,
                session,
                streams,
                messages,
            })
        })
    }
}

fn is_stream(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
}

/// Reads a JSON body as one message. Returns `None` if no response is expected.
async fn read_json_body(
    status: StatusCode,
    mut body: BoxStream<'static, Result<Bytes, Fault>>,
    expected: Option<Id>,
) -> Option<Result<Message, Fault>> {
    let request_id = expected?;
    let mut whole = BytesMut::new();
    while let Some(piece) = body.next().await {
        match piece {
            Ok(piece) if whole.len() + piece.len() <= MESSAGE_BYTES_MAX => {
                whole.extend_from_slice(&piece)
            }
            Ok(_) => return Some(Err(too_large())),
            Err(fault) => return Some(Err(fault)),
        }
    }
    Some(match read(&whole, Some(&request_id)) {
        Err(_) if !status.is_success() => Err(http_error(status, &whole)),
        answer => answer,
    })
}

/// The fault for an HTTP error whose body is not a JSON-RPC message.
fn http_error(status: StatusCode, body: &[u8]) -> Fault {
    let code = status.as_u16();
    let fault = Fault {
        // These statuses blame the request, and not the server.
        status: matches!(code, 400 | 409 | 413 | 422).then_some(status),
        ..Fault::new(fault::INTERNAL, format!("the server returned {code}"))
    };
    let failure = match code {
        404 | 405 | 410 => {
            let message = format!("the server has no MCP endpoint at its URL (HTTP {code})");
            Failure::new(FailureKind::Unreachable, message)
                .hint("correct the path of its URL, which is often `/mcp` or `/sse`")
                .caused_by(Cause::WrongPath)
                .fact(AGENT_STATUS, status.as_str())
        }
        500.. => exchange_adapter::failure(fault.clone()).fact(AGENT_STATUS, status.as_str()),
        _ => exchange_adapter::failure(fault.clone()),
    };
    fault.because(failure.with_detail(&format!("HTTP {code}: {}", excerpt(body))))
}

/// Parses a message for the request `request_id`. Only a result must match the id, because some
/// servers use another id for errors.
fn read(message: &[u8], request_id: Option<&Id>) -> Result<Message, Fault> {
    let unreadable = |_| {
        let failure = not_mcp(
            "the server's response is not a JSON-RPC message",
            &excerpt(message),
        );
        Fault::new(fault::INTERNAL, "").because(failure)
    };
    let message = Message::read(message).map_err(unreadable)?;
    match (&message, request_id) {
        (
            Message::Response {
                id: Some(id),
                outcome: Ok(_),
            },
            Some(request_id),
        ) if id.as_str() != request_id.as_str() => {
            let message = "the server's response has the id of another request";
            Err(Fault::new(fault::INTERNAL, message))
        }
        _ => Ok(message),
    }
}

/// Reads an event stream, resuming it if it breaks.
struct EventReader {
    http: Arc<dyn Http>,
    headers: HeaderMap,
    /// The request whose response ends the stream; `None` for a notification stream.
    id: Option<Id>,
    body: BoxStream<'static, Result<Bytes, Fault>>,
    decoder: Decoder,
    ready: VecDeque<Event>,
    /// The last event id and retry delay.
    position: Resume,
    resumed: usize,
}

async fn next(
    reader: Option<EventReader>,
) -> Option<(Result<Message, Fault>, Option<EventReader>)> {
    let mut reader = reader?;
    loop {
        if let Some(event) = reader.ready.pop_front() {
            let message = read(&event.data, reader.id.as_ref());
            let is_end = match (&message, &reader.id) {
                (Ok(Message::Response { id: Some(id), .. }), Some(request_id)) => {
                    id.as_str() == request_id.as_str()
                }
                (Ok(_), _) => false,
                (Err(_), _) => true,
            };
            if is_end {
                reader.drain();
                return Some((message, None));
            }
            return Some((message, Some(reader)));
        }
        match reader.body.next().await {
            Some(Ok(piece)) => {
                let ready = &mut reader.ready;
                let keep_alives = reader.decoder.keep_alives();
                if reader
                    .decoder
                    .feed(&piece, |event| ready.push_back(event))
                    .is_err()
                {
                    return Some((Err(too_large()), None));
                }
                // Keep-alives on a notification stream do not show that a request is making
                // progress.
                if reader.id.is_some() && reader.decoder.keep_alives() > keep_alives {
                    report_keep_alive();
                }
            }
            _ => match reader.resume().await {
                Some(resumed) => reader = resumed,
                None => return Some((Err(ended_early()), None)),
            },
        }
    }
}

impl EventReader {
    /// Reconnects after the last event, if the server sent event ids.
    async fn resume(mut self) -> Option<Self> {
        let resume = self.decoder.resume().clone();
        self.position.id = resume.id.or(self.position.id);
        self.position.retry_ms = resume.retry_ms.or(self.position.retry_ms);
        let last = HeaderValue::try_from(self.position.id.clone()?).ok()?;
        if self.resumed >= RESUMED_MAX {
            return None;
        }
        let wait = self.position.retry_ms.unwrap_or(RETRY_MS).min(RETRY_MS_MAX);
        tokio::time::sleep(Duration::from_millis(wait)).await;
        self.headers.insert("last-event-id", last);
        self.headers.remove(header::CONTENT_TYPE);
        let answer = self
            .http
            .send(Method::GET, self.headers.clone(), Bytes::new());
        let answer = answer.await.ok()?;
        if !answer.status.is_success() || !is_stream(&answer.headers) {
            return None;
        }
        self.body = answer.body;
        // Discard any partial event.
        self.decoder = Decoder::new(MESSAGE_BYTES_MAX);
        self.resumed += 1;
        Some(self)
    }

    /// Reads the rest of the body, so that the connection can be reused.
    fn drain(mut self) {
        tokio::spawn(async move {
            let ending = async { while let Some(Ok(_)) = self.body.next().await {} };
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, ending).await;
        });
    }
}

fn too_large() -> Fault {
    Fault::new(fault::INTERNAL, "the server's response is too large")
}
