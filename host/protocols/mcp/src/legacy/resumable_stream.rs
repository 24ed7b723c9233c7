//! Resumable response streams. Events are numbered, so a disconnected client can continue where
//! it stopped. Source: MCP 2025-11-25, "Resumability and Redelivery".

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::reply::{Reply, ReplyMessage, one_line};

/// The first revision whose clients accept an event without data.
const SINCE: &str = "2025-11-25";
/// The maximum number of resumable responses per session.
const STREAMS_MAX: usize = 8;
/// The replay buffer size per response. A larger event cannot be replayed.
const BYTES_MAX: usize = 64 * 1024;
/// How long a complete response can be resumed. It may hold personal data, which an erasure cannot
/// find here.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A larger single-message response is sent as JSON: some clients reject events above 1 MiB.
const EVENT_BYTES_MAX: usize = 512 * 1024;
/// How long to wait for the first message to check its size. Until then, resuming is impossible.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client should wait before reconnecting, in milliseconds.
const RETRY_MS: u32 = 1_000;

/// The most recent responses of a session.
#[derive(Default)]
pub(super) struct ResumableStreams {
    kept: Mutex<VecDeque<Arc<ResumableStream>>>,
    next: AtomicU64,
}

struct ResumableStream {
    number: u64,
    state: tokio::sync::Mutex<State>,
}

struct State {
    /// The remaining messages; `None` once finished.
    pieces: Option<BoxStream<'static, ReplyMessage>>,
    /// The number of events so far.
    count: u64,
    /// The replay buffer: the most recent events.
    sent: VecDeque<(u64, Bytes)>,
    bytes: usize,
    /// When the latest message arrived.
    updated: Instant,
}

impl ResumableStreams {
    pub fn numbered_from(first: u64) -> Self {
        Self {
            kept: Mutex::default(),
            next: AtomicU64::new(first),
        }
    }

    /// Whether this revision supports resumable streams.
    pub fn is_supported_in(version: &str) -> bool {
        version >= SINCE
    }

    /// Responds with events, or with plain JSON if the only message is too large for an event
    /// or says that the session has ended.
    pub async fn reply(&self, mut pieces: BoxStream<'static, ReplyMessage>) -> Reply {
        let pieces = match timeout(FIRST_MESSAGE_TIMEOUT, pieces.next()).await {
            Ok(Some(ReplyMessage::Last(status, body)))
                if body.len() > EVENT_BYTES_MAX || status == StatusCode::NOT_FOUND =>
            {
                return Reply::json(status, body);
            }
            Ok(Some(first)) => stream::iter([first]).chain(pieces).boxed(),
            Ok(None) => return Reply::empty(StatusCode::ACCEPTED),
            Err(_) => pieces,
        };
        Reply::written(self.begin(pieces))
    }

    /// Starts a resumable stream. The first event has no data, only an id to resume from.
    pub fn begin(&self, pieces: BoxStream<'static, ReplyMessage>) -> BoxStream<'static, Bytes> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let state = State {
            pieces: Some(pieces),
            count: 0,
            sent: VecDeque::new(),
            bytes: 0,
            updated: Instant::now(),
        };
        let resumable = Arc::new(ResumableStream {
            number,
            state: tokio::sync::Mutex::new(state),
        });
        let mut kept = self.kept.lock();
        if kept.len() >= STREAMS_MAX {
            kept.pop_front();
        }
        kept.push_back(Arc::clone(&resumable));
        let first = Bytes::from(format!("id: {number}/0\nretry: {RETRY_MS}\ndata: \n\n"));
        stream::iter([first]).chain(resumable.after(0)).boxed()
    }

    /// Replays a response after this event id. Returns `None` if it is no longer stored.
    pub fn resume(&self, event: &str) -> Option<BoxStream<'static, Bytes>> {
        let (number, last) = parse_event_id(event)?;
        let kept = self.kept.lock();
        let resumable = kept.iter().find(|resumable| resumable.number == number)?;
        Some(Arc::clone(resumable).after(last))
    }

    /// Whether this event id belongs to a response of the session.
    pub fn has_sent(&self, event: &str) -> bool {
        let next = self.next.load(Ordering::Relaxed);
        parse_event_id(event).is_some_and(|(number, _)| number < next)
    }

    /// Deletes the responses that have been complete for [`KEPT_FOR`].
    pub fn remove_expired(&self, now: Instant) {
        let is_expired = |state: &State| state.pieces.is_none() && state.updated + KEPT_FOR <= now;
        // A locked stream is still being read.
        self.kept.lock().retain(|stream| {
            !stream
                .state
                .try_lock()
                .is_ok_and(|state| is_expired(&state))
        });
    }
}

/// The numbers of a response and of its event.
fn parse_event_id(event: &str) -> Option<(u64, u64)> {
    let (response, event) = event.split_once('/')?;
    Some((response.parse().ok()?, event.parse().ok()?))
}

impl ResumableStream {
    fn after(self: Arc<Self>, last: u64) -> BoxStream<'static, Bytes> {
        let reader = Reader(self);
        stream::unfold((reader, last), |(reader, last)| async move {
            let (count, body) = reader.0.state.lock().await.after(last).await?;
            let head = format!("id: {}/{count}\nevent: message\ndata: ", reader.0.number);
            let event = [head.as_bytes(), one_line(&body).as_ref(), b"\n\n"].concat();
            Some((Bytes::from(event), (reader, count)))
        })
        .boxed()
    }
}

impl State {
    /// Waits for the first event after `last`. Returns `None` at the end.
    async fn after(&mut self, last: u64) -> Option<(u64, Bytes)> {
        if let Some(known) = self.sent.iter().find(|(count, _)| *count > last) {
            return Some(known.clone());
        }
        let body = match self.pieces.as_mut()?.next().await {
            Some(ReplyMessage::Message(body)) => body,
            Some(ReplyMessage::Last(_, body)) => {
                self.pieces = None;
                body
            }
            None => {
                self.pieces = None;
                return None;
            }
        };
        self.count += 1;
        self.updated = Instant::now();
        self.bytes += body.len();
        self.sent.push_back((self.count, body.clone()));
        while self.bytes > BYTES_MAX
            && let Some((_, evicted)) = self.sent.pop_front()
        {
            self.bytes -= evicted.len();
        }
        Some((self.count, body))
    }
}

/// A connection that reads a stream. After a disconnect, the rest is buffered for replay.
struct Reader(Arc<ResumableStream>);

impl Drop for Reader {
    fn drop(&mut self) {
        let resumable = Arc::clone(&self.0);
        // No runtime means that the process is shutting down.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        runtime.spawn(async move {
            // Lock per event, so a reconnecting client can read in between.
            while resumable.state.lock().await.after(u64::MAX).await.is_some() {}
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::Body;
    use tokio::sync::mpsc;

    fn text(event: Option<Bytes>) -> String {
        String::from_utf8(event.unwrap().to_vec()).unwrap()
    }

    #[tokio::test]
    async fn a_disconnected_client_resumes_after_its_last_event() {
        let (to, from) = mpsc::channel(1);
        let pieces = stream::unfold(from, |mut from| async move {
            let piece = from.recv().await?;
            Some((piece, from))
        });
        let streams = ResumableStreams::default();
        let mut events = streams.begin(pieces.boxed());
        assert_eq!(
            text(events.next().await),
            "id: 0/0\nretry: 1000\ndata: \n\n"
        );
        to.send(ReplyMessage::Message("{\"a\":1}".into()))
            .await
            .unwrap();
        let first = "id: 0/1\nevent: message\ndata: {\"a\":1}\n\n";
        assert_eq!(text(events.next().await), first);
        drop(events);
        // The work continues without a reader.
        for _ in 0..8 {
            to.send(ReplyMessage::Message("{}".into())).await.unwrap();
        }
        to.send(ReplyMessage::Last(StatusCode::OK, "{\"b\":2}".into()))
            .await
            .unwrap();
        let rest: Vec<Bytes> = streams.resume("0/8").unwrap().collect().await;
        let last = "id: 0/10\nevent: message\ndata: {\"b\":2}\n\n";
        assert_eq!((rest.len(), text(rest.last().cloned()).as_str()), (2, last));
        assert_eq!(streams.resume("0/0").unwrap().count().await, 10);
        assert!(streams.resume("1/0").is_none() && streams.resume("x").is_none());
    }

    #[tokio::test]
    async fn an_answer_that_is_too_large_for_an_event_is_one_document() {
        let answer = |length: usize| ReplyMessage::Last(StatusCode::OK, "x".repeat(length).into());
        let large = answer(EVENT_BYTES_MAX + 1);
        let more = ReplyMessage::Message("{}".into());
        for (pieces, is_document) in [
            (vec![large.clone()], true),
            (vec![answer(1)], false),
            (vec![more, large], false),
        ] {
            let reply = ResumableStreams::default()
                .reply(stream::iter(pieces).boxed())
                .await;
            assert_eq!(matches!(reply.body, Body::Whole(_)), is_document);
        }
    }

    #[tokio::test]
    async fn only_a_complete_response_expires() {
        let streams = ResumableStreams::default();
        let last = ReplyMessage::Last(StatusCode::OK, "{}".into());
        assert_eq!(streams.begin(stream::iter([last]).boxed()).count().await, 2);
        let _running = streams.begin(stream::pending().boxed());
        streams.remove_expired(Instant::now());
        assert!(streams.resume("0/0").is_some());
        streams.remove_expired(Instant::now() + KEPT_FOR);
        assert!(streams.resume("0/0").is_none() && streams.has_sent("0/0"));
        assert!(streams.resume("1/0").is_some() && !streams.has_sent("2/0"));
    }

    #[tokio::test]
    async fn replay_buffers_are_bounded() {
        let streams = ResumableStreams::default();
        for _ in 0..=STREAMS_MAX {
            let large = "x".repeat(BYTES_MAX + 1);
            let pieces = stream::iter([ReplyMessage::Last(StatusCode::OK, large.into())]);
            assert_eq!(streams.begin(pieces.boxed()).count().await, 2);
        }
        assert!(streams.resume("0/0").is_none());
        assert_eq!(streams.resume("8/0").unwrap().count().await, 0);
    }
}
