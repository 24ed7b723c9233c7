//! The Streamable HTTP transport: one POST per message, answered by JSON or an event stream. If
//! a legacy server ends a resumable stream before the response, the stream is resumed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use kgents_a2a::sse::{Decoder, Event, Resume};

use super::{Outgoing, Received, Wire, broke_off};
use crate::fault::{self, Fault};
use crate::legacy::SESSION;
use crate::message::{Id, Message};

/// Largest message that is read.
const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How often one answer is taken up again.
const RESUMED_MAX: usize = 16;
/// Before a stream is taken up again whose server does not say how long to wait,
const RETRY_MS: u64 = 1_000;
/// and the longest it may have us wait.
const RETRY_MS_MAX: u64 = 30_000;
/// How soon a body ends after the answer, else its connection is given up.
const END_WITHIN: Duration = Duration::from_secs(1);
const BOTH: HeaderValue = HeaderValue::from_static("application/json, text/event-stream");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Sends requests of HTTP to one address.
pub trait Http: Send + Sync {
    /// Sends one and gives the head of the answer.
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>>;
}

/// An answer whose body is still to come.
pub struct Sending {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: BoxStream<'static, Result<Bytes, Fault>>,
}

/// The protocol over HTTP.
pub struct HttpWire(Arc<dyn Http>);

impl HttpWire {
    /// Over this.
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
            headers.insert(header::ACCEPT, BOTH);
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
                let reading = EventReader {
                    http,
                    headers,
                    id: out.id,
                    body: answer.body,
                    decoder: Decoder::new(MESSAGE_BYTES_MAX),
                    ready: VecDeque::new(),
                    place: Resume::default(),
                    resumed: 0,
                };
                stream::unfold(Some(reading), next).boxed()
            } else {
                let whole = whole(status, answer.body, out.id);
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

/// The one message of a body; none where none was wanted.
async fn whole(
    status: StatusCode,
    mut body: BoxStream<'static, Result<Bytes, Fault>>,
    wanted: Option<Id>,
) -> Option<Result<Message, Fault>> {
    let own = wanted?;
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
    Some(match read(&whole, Some(&own)) {
        Err(_) if !status.is_success() => {
            let message = format!("the server returned {}", status.as_u16());
            Err(Fault::new(fault::INTERNAL, message))
        }
        answer => answer,
    })
}

/// A message that came for the request `own`. Only a result has to have its id: some servers
/// have one of their own for errors.
fn read(message: &[u8], own: Option<&Id>) -> Result<Message, Fault> {
    let message = Message::read(message).map_err(|_| unreadable())?;
    match (&message, own) {
        (
            Message::Response {
                id: Some(id),
                outcome: Ok(_),
            },
            Some(own),
        ) if id.as_str() != own.as_str() => {
            let message = "the server's response has the id of another request";
            Err(Fault::new(fault::INTERNAL, message))
        }
        _ => Ok(message),
    }
}

/// A stream of events that is read.
struct EventReader {
    http: Arc<dyn Http>,
    headers: HeaderMap,
    /// The request whose answer is the end; none where there is no end.
    id: Option<Id>,
    body: BoxStream<'static, Result<Bytes, Fault>>,
    decoder: Decoder,
    ready: VecDeque<Event>,
    /// Where it broke off last.
    place: Resume,
    resumed: usize,
}

async fn next(
    reading: Option<EventReader>,
) -> Option<(Result<Message, Fault>, Option<EventReader>)> {
    let mut reading = reading?;
    loop {
        if let Some(event) = reading.ready.pop_front() {
            let message = read(&event.data, reading.id.as_ref());
            let is_end = match (&message, &reading.id) {
                (Ok(Message::Response { id: Some(id), .. }), Some(own)) => {
                    id.as_str() == own.as_str()
                }
                (Ok(_), _) => false,
                (Err(_), _) => true,
            };
            if is_end {
                reading.drain();
                return Some((message, None));
            }
            return Some((message, Some(reading)));
        }
        match reading.body.next().await {
            Some(Ok(piece)) => {
                let ready = &mut reading.ready;
                if reading
                    .decoder
                    .feed(&piece, |event| ready.push_back(event))
                    .is_err()
                {
                    return Some((Err(too_large()), None));
                }
            }
            _ => match reading.resume().await {
                Some(resumed) => reading = resumed,
                None => return Some((Err(broke_off()), None)),
            },
        }
    }
}

impl EventReader {
    /// The same stream from where it broke off, if the server says that there is a place.
    async fn resume(mut self) -> Option<Self> {
        let resume = self.decoder.resume().clone();
        self.place.id = resume.id.or(self.place.id);
        self.place.retry_ms = resume.retry_ms.or(self.place.retry_ms);
        let last = HeaderValue::try_from(self.place.id.clone()?).ok()?;
        if self.resumed >= RESUMED_MAX {
            return None;
        }
        let wait = self.place.retry_ms.unwrap_or(RETRY_MS).min(RETRY_MS_MAX);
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
        // Half an event may have come before.
        self.decoder = Decoder::new(MESSAGE_BYTES_MAX);
        self.resumed += 1;
        Some(self)
    }

    /// Reads the end of the body, which comes right after the answer: only then the
    /// connection can be used again.
    fn drain(mut self) {
        tokio::spawn(async move {
            let ending = async { while let Some(Ok(_)) = self.body.next().await {} };
            let _ = tokio::time::timeout(END_WITHIN, ending).await;
        });
    }
}

fn unreadable() -> Fault {
    Fault::new(
        fault::INTERNAL,
        "the server's response is not a JSON-RPC message",
    )
}

fn too_large() -> Fault {
    Fault::new(fault::INTERNAL, "the server's response is too large")
}
