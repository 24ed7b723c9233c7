//! Response bodies, buffered or streamed from a running component.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use crate::request_clock::RequestClock;

/// The response body of a [`crate::Runner`]. Dropping it before its end cancels the component
/// and discards the instance.
pub struct RunnerBody(Kind);

enum Kind {
    /// The complete body, in memory.
    Buffered(Buffered),
    /// A component is still writing it.
    StreamingBody(StreamingBody),
}

/// The response body failed after its headers were sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The component abandoned the body, trapped, timed out or was stopped.
    #[error("the component aborted its response")]
    Aborted,
}

/// Frames in memory.
struct Buffered {
    frames: VecDeque<Result<Frame<Bytes>, BodyError>>,
    /// Total length. `None` if trailers or an error follow, which rule out a `Content-Length`.
    bytes: Option<u64>,
}

/// State shared between a streaming body and the task that runs its component.
pub(crate) struct StreamProgress {
    clock: Arc<RequestClock>,
    /// Time of the last frame read, or else of the headers, in milliseconds on `clock`.
    last_frame_ms: AtomicU64,
    aborted: AtomicBool,
    /// Notified when the body is read to its end or dropped.
    done: Notify,
}

impl StreamProgress {
    pub(crate) fn new(clock: Arc<RequestClock>) -> Arc<Self> {
        let progress = Self {
            clock,
            last_frame_ms: AtomicU64::new(0),
            aborted: AtomicBool::new(false),
            done: Notify::new(),
        };
        progress.record_frame();
        Arc::new(progress)
    }

    fn record_frame(&self) {
        let ms = self.clock.elapsed().as_millis();
        let ms = u64::try_from(ms).unwrap_or(u64::MAX);
        self.last_frame_ms.store(ms, Ordering::Relaxed);
    }

    /// Marks the body as incomplete. Call this before dropping the instance, or the closed stream
    /// looks like a normal end of the body.
    pub(crate) fn abort(&self) {
        self.aborted.store(true, Ordering::Release);
    }

    /// Waits until no frame has been read for `timeout`.
    pub(crate) async fn stalled(&self, timeout: Duration) {
        loop {
            let last_frame = Duration::from_millis(self.last_frame_ms.load(Ordering::Relaxed));
            let until = last_frame.saturating_add(timeout);
            if until <= self.clock.elapsed() {
                return;
            }
            self.clock.reach(until).await;
        }
    }

    /// Waits until the body is read to its end or dropped.
    pub(crate) async fn done(&self) {
        self.done.notified().await;
    }
}

/// A body that a component is still writing.
struct StreamingBody {
    body: HyperOutgoingBody,
    progress: Arc<StreamProgress>,
    /// The task that runs the component.
    task: Option<AbortHandle>,
    /// Bytes remaining of the `Content-Length`, if there is one. A server stops polling once it has
    /// received them all.
    remaining: Option<u64>,
}

impl StreamingBody {
    fn end(&mut self) {
        self.task = None;
        self.progress.done.notify_one();
    }

    /// Counts a frame, and ends the stream if it is the last.
    fn count_frame(&mut self, frame: &Frame<Bytes>) {
        if let (Some(remaining), Some(data)) = (&mut self.remaining, frame.data_ref()) {
            *remaining = remaining.saturating_sub(length(data));
        }
        if frame.is_trailers() || self.remaining == Some(0) {
            self.end();
        }
    }

    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending => return Poll::Pending,
        };
        self.progress.record_frame();
        Poll::Ready(match frame {
            Some(Ok(frame)) => {
                self.count_frame(&frame);
                Some(Ok(frame))
            }
            Some(Err(error)) => {
                tracing::debug!(%error, "a component aborted its response");
                self.end();
                Some(Err(BodyError::Aborted))
            }
            None if self.progress.aborted.load(Ordering::Acquire) => {
                self.end();
                Some(Err(BodyError::Aborted))
            }
            None => {
                self.end();
                None
            }
        })
    }
}

impl Drop for StreamingBody {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
            self.progress.done.notify_one();
        }
    }
}

impl RunnerBody {
    /// Creates an empty body.
    pub fn empty() -> Self {
        Self::from_bytes(Bytes::new())
    }

    /// Creates a body from bytes in memory.
    pub fn from_bytes(bytes: Bytes) -> Self {
        let count = length(&bytes);
        let frames = if bytes.is_empty() {
            VecDeque::new()
        } else {
            VecDeque::from([Ok(Frame::data(bytes))])
        };
        Self(Kind::Buffered(Buffered {
            frames,
            bytes: Some(count),
        }))
    }

    /// Buffers all frames that are ready, without waiting. Also returns whether the body ended.
    pub(crate) fn drain_ready(body: &mut HyperOutgoingBody) -> (Self, bool) {
        let mut cx = Context::from_waker(Waker::noop());
        let mut buffered = Buffered {
            frames: VecDeque::new(),
            bytes: Some(0),
        };
        let ended = loop {
            match Pin::new(&mut *body).poll_frame(&mut cx) {
                Poll::Pending => break false,
                Poll::Ready(None) => break true,
                Poll::Ready(Some(Ok(frame))) => buffered.push(frame),
                Poll::Ready(Some(Err(error))) => {
                    tracing::debug!(%error, "a component aborted its response");
                    buffered.bytes = None;
                    buffered.frames.push_back(Err(BodyError::Aborted));
                    break true;
                }
            }
        };
        (Self(Kind::Buffered(buffered)), ended)
    }

    /// Appends another buffered body to this one.
    pub(crate) fn append(&mut self, more: Self) {
        if let (Kind::Buffered(buffered), Kind::Buffered(more)) = (&mut self.0, more.0) {
            buffered.bytes = buffered
                .bytes
                .zip(more.bytes)
                .and_then(|(have, more)| have.checked_add(more));
            buffered.frames.extend(more.frames);
        }
    }

    /// Streams a body that the component in `task` is still writing. `remaining` is its
    /// `Content-Length`, if known.
    pub(crate) fn streaming(
        body: HyperOutgoingBody,
        remaining: Option<u64>,
        progress: Arc<StreamProgress>,
        task: AbortHandle,
    ) -> Self {
        let mut stream = StreamingBody {
            body,
            progress,
            task: Some(task),
            remaining,
        };
        if remaining == Some(0) {
            // A server never polls a body of length 0.
            stream.end();
        }
        Self(Kind::StreamingBody(stream))
    }
}

impl Buffered {
    fn push(&mut self, frame: Frame<Bytes>) {
        let count = frame.data_ref().map(length);
        self.bytes = self
            .bytes
            .zip(count)
            .and_then(|(bytes, count)| bytes.checked_add(count));
        if count != Some(0) {
            self.frames.push_back(Ok(frame));
        }
    }
}

fn length(bytes: &Bytes) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

impl Body for RunnerBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.0 {
            Kind::Buffered(buffered) => {
                let frame = buffered.frames.pop_front();
                if let Some(bytes) = &mut buffered.bytes
                    && let Some(Ok(frame)) = &frame
                    && let Some(data) = frame.data_ref()
                {
                    *bytes = bytes.saturating_sub(length(data));
                }
                Poll::Ready(frame)
            }
            Kind::StreamingBody(stream) => stream.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Buffered(buffered) => buffered.frames.is_empty(),
            Kind::StreamingBody(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Buffered(Buffered {
                bytes: Some(bytes), ..
            }) => SizeHint::with_exact(*bytes),
            _ => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderMap;
    use http_body_util::{BodyExt as _, Full, StreamBody};
    use wasmtime_wasi_http::Error;

    fn hyper(bytes: &'static str) -> HyperOutgoingBody {
        Full::new(Bytes::from_static(bytes.as_bytes()))
            .map_err(|never| match never {})
            .boxed_unsync()
    }

    #[tokio::test]
    async fn a_buffered_body_has_an_exact_length() {
        let (body, ended) = RunnerBody::drain_ready(&mut hyper("hello"));
        assert!(ended);
        assert_eq!(body.size_hint().exact(), Some(5));
        assert!(!body.is_end_stream());
        assert_eq!(body.collect().await.unwrap().to_bytes(), "hello");
        let empty = RunnerBody::empty();
        assert_eq!(empty.size_hint().exact(), Some(0));
        assert!(empty.is_end_stream());
    }

    #[tokio::test]
    async fn trailers_are_forwarded_and_rule_out_a_content_length() {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", "0".parse().unwrap());
        let mut body = hyper("x")
            .with_trailers(std::future::ready(Some(Ok(trailers))))
            .boxed_unsync();
        let (body, ended) = RunnerBody::drain_ready(&mut body);
        assert!(ended);
        assert_eq!(body.size_hint().exact(), None);
        let collected = body.collect().await.unwrap();
        assert!(collected.trailers().unwrap().contains_key("grpc-status"));
    }

    #[tokio::test]
    async fn an_aborted_stream_ends_with_an_error() {
        let progress = StreamProgress::new(RequestClock::start());
        let task = tokio::spawn(std::future::pending::<()>());
        let body = RunnerBody::streaming(
            hyper("half"),
            None,
            Arc::clone(&progress),
            task.abort_handle(),
        );
        progress.abort();
        let error = body.collect().await.map(|_| ()).unwrap_err();
        assert_eq!(error, BodyError::Aborted);
        progress.done().await;
        task.abort();
    }

    #[tokio::test]
    async fn dropping_the_body_cancels_the_component() {
        let progress = StreamProgress::new(RequestClock::start());
        let task = tokio::spawn(std::future::pending::<()>());
        let body =
            RunnerBody::streaming(hyper("x"), None, Arc::clone(&progress), task.abort_handle());
        drop(body);
        progress.done().await;
        assert!(task.await.unwrap_err().is_cancelled());
    }

    #[tokio::test]
    async fn a_component_keeps_running_after_its_body_was_read() {
        let progress = StreamProgress::new(RequestClock::start());
        let task = tokio::spawn(async { 7 });
        let body =
            RunnerBody::streaming(hyper("x"), None, Arc::clone(&progress), task.abort_handle());
        body.collect().await.unwrap();
        progress.done().await;
        assert_eq!(task.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_body_with_a_content_length_ends_at_its_last_byte() {
        let progress = StreamProgress::new(RequestClock::start());
        let task = tokio::spawn(async { 7 });
        let mut body = RunnerBody::streaming(
            hyper("five!"),
            Some(5),
            Arc::clone(&progress),
            task.abort_handle(),
        );
        assert!(body.frame().await.unwrap().is_ok());
        drop(body);
        progress.done().await;
        assert_eq!(task.await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_stream_stalls_when_no_frame_is_read_within_the_timeout() {
        let started = tokio::time::Instant::now();
        let progress = StreamProgress::new(RequestClock::start());
        tokio::time::sleep(Duration::from_millis(40)).await;
        progress.record_frame();
        progress.stalled(Duration::from_millis(60)).await;
        // Check only the lower bound, since the delay depends on the machine's load.
        assert!(started.elapsed() >= Duration::from_millis(100));
    }

    #[test]
    fn a_buffered_error_follows_the_earlier_frames() {
        let pieces = [
            Ok(Frame::data(Bytes::from_static(b"x"))),
            Err(Error::HttpProtocolError),
        ];
        let stream = StreamBody::new(futures_util::stream::iter(pieces));
        let (mut body, ended) = RunnerBody::drain_ready(&mut stream.boxed_unsync());
        assert!(ended);
        assert_eq!(body.size_hint().exact(), None);
        let mut cx = Context::from_waker(Waker::noop());
        let mut next = || Pin::new(&mut body).poll_frame(&mut cx);
        assert!(matches!(next(), Poll::Ready(Some(Ok(_)))));
        assert!(matches!(next(), Poll::Ready(Some(Err(_)))));
    }
}
