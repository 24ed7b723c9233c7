//! Futures over WASI streams and timers.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use spin_executor::{CancelOnDropToken, push_waker_and_get_token};
use spin_sdk::http::OutgoingBody;
use spin_sdk::wit::wasi::http0_2_0::types::IncomingBody;
use wasi::clocks::monotonic_clock;
use wasi::io::poll::Pollable;
use wasi::io::streams::{InputStream, OutputStream, StreamError};

/// The size of one read.
const READ_BYTES: u64 = 64 * 1024;

/// Wakes this task when `pollable` is ready. Drop the token before closing the polled resource.
fn wake(pollable: Pollable, context: &Context<'_>) -> CancelOnDropToken {
    push_waker_and_get_token(pollable, context.waker().clone()).into()
}

/// Runs `work` with a timeout. Returns `None` if it does not finish within `limit`.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let mut deadline = None;
    let mut _token = None;
    poll_fn(|context| {
        if let Poll::Ready(outcome) = work.as_mut().poll(context) {
            return Poll::Ready(Some(outcome));
        }
        let now = monotonic_clock::now();
        let nanoseconds = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX);
        let deadline = *deadline.get_or_insert(now.saturating_add(nanoseconds));
        if now >= deadline {
            return Poll::Ready(None);
        }
        _token = Some(wake(monotonic_clock::subscribe_instant(deadline), context));
        Poll::Pending
    })
    .await
}

/// Reads an incoming body. Field order matters: the stream must be dropped before its body.
pub struct Reader {
    stream: InputStream,
    _body: IncomingBody,
}

/// The body was truncated.
pub struct ReadError;

impl Reader {
    /// Returns `None` if the body is already being read.
    pub fn new(body: IncomingBody) -> Option<Self> {
        let stream = body.stream().ok()?;
        Some(Self {
            stream,
            _body: body,
        })
    }

    /// Returns the next non-empty chunk, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        let mut _token = None;
        poll_fn(|context| match self.stream.read(READ_BYTES) {
            Ok(bytes) if bytes.is_empty() => {
                _token = Some(wake(self.stream.subscribe(), context));
                Poll::Pending
            }
            Ok(bytes) => Poll::Ready(Ok(Some(bytes))),
            Err(StreamError::Closed) => Poll::Ready(Ok(None)),
            Err(StreamError::LastOperationFailed(_)) => Poll::Ready(Err(ReadError)),
        })
        .await
    }
}

/// Writes an outgoing body. Field order matters: the stream must be dropped before its body. If it
/// is dropped unfinished, the receiver sees a truncated body.
pub struct Writer {
    stream: OutputStream,
    body: OutgoingBody,
}

/// The receiver has closed the stream.
pub struct Closed;

impl Writer {
    /// Returns `None` if the body is already being written.
    pub fn new(body: OutgoingBody) -> Option<Self> {
        let stream = body.write().ok()?;
        Some(Self { stream, body })
    }

    /// Writes as much as fits without waiting, and returns the number of bytes written.
    pub fn begin(&mut self, bytes: &[u8]) -> Result<usize, Closed> {
        let capacity = self.stream.check_write().map_err(|_| Closed)?;
        let capacity = usize::try_from(capacity).unwrap_or(usize::MAX);
        let first = bytes.get(..capacity).unwrap_or(bytes);
        if !first.is_empty() {
            self.stream.write(first).map_err(|_| Closed)?;
        }
        Ok(first.len())
    }

    /// Writes all bytes, waiting for capacity.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Closed> {
        let mut _token = None;
        poll_fn(|context| {
            while !bytes.is_empty() {
                let Ok(written) = self.begin(bytes) else {
                    return Poll::Ready(Err(Closed));
                };
                bytes = bytes.get(written..).unwrap_or_default();
                if written == 0 {
                    _token = Some(wake(self.stream.subscribe(), context));
                    return Poll::Pending;
                }
            }
            Poll::Ready(self.stream.flush().map_err(|_| Closed))
        })
        .await
    }

    /// Marks the body as complete.
    pub fn finish(self) {
        let Self { stream, body } = self;
        drop(stream);
        // An error means that the declared length was wrong or the receiver is gone. Neither can be
        // reported any more.
        let _ = OutgoingBody::finish(body, None);
    }
}
