//! Forwards guest stdout and stderr to the log, line by line, with the component's name; stderr
//! as warnings. Output is limited per request and per second.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamResult};

/// Longer lines are split.
const LINE_BYTES_MAX: usize = 4 * 1024;

/// Output limit per request and stream. It fits a backtrace or a request dump.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Output limit per component and second, across all its requests.
const SECOND_BYTES_MAX: usize = 256 * 1024;

/// Size limit of a single write.
const WRITE_BYTES_MAX: usize = 64 * 1024;

/// A fixed-window rate limiter for one component's log output.
#[derive(Debug)]
pub(crate) struct LogBudget {
    state: Mutex<Window>,
}

#[derive(Debug)]
struct Window {
    started: Instant,
    bytes: usize,
    warned: bool,
}

/// The rate limiter's decision for one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogDecision {
    /// Write it.
    Write,
    /// Drop it, and warn once that output is being dropped.
    WarnDropped,
    /// Drop it.
    Drop,
}

impl LogBudget {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            state: Mutex::new(Window {
                started: now,
                bytes: 0,
                warned: false,
            }),
        }
    }

    /// Charges `bytes` to the one-second window that contains `now`.
    pub(crate) fn take(&self, bytes: usize, now: Instant) -> LogDecision {
        let mut state = self.state.lock();
        if now.saturating_duration_since(state.started) >= Duration::from_secs(1) {
            *state = Window {
                started: now,
                bytes: 0,
                warned: false,
            };
        }
        let sum = state.bytes.saturating_add(bytes);
        if sum <= SECOND_BYTES_MAX {
            state.bytes = sum;
            return LogDecision::Write;
        }
        if state.warned {
            return LogDecision::Drop;
        }
        state.warned = true;
        LogDecision::WarnDropped
    }
}

/// A guest's output stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Channel {
    fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Logs a component's output with its name, within its rate limit.
#[derive(Clone, Debug)]
pub(crate) struct GuestLogger {
    /// Name of the application.
    pub(crate) app: Arc<str>,
    /// Id of the component.
    pub(crate) component: Arc<str>,
    /// Shared by all requests of the component.
    pub(crate) budget: Arc<LogBudget>,
}

impl GuestLogger {
    fn log(&self, channel: Channel, line: &str, now: Instant) {
        let app = &*self.app;
        let component = &*self.component;
        let stream = channel.name();
        match self.budget.take(line.len(), now) {
            LogDecision::Write if channel == Channel::Stderr => {
                tracing::warn!(target: "kgents::guest", app, component, stream, "{line}");
            }
            LogDecision::Write => {
                tracing::info!(target: "kgents::guest", app, component, stream, "{line}");
            }
            LogDecision::WarnDropped => tracing::warn!(
                target: "kgents::guest", app, component, stream,
                "output rate limit exceeded; dropping output for the rest of this second",
            ),
            LogDecision::Drop => {}
        }
    }
}

/// The stdout or stderr of one instance.
#[derive(Clone)]
pub(crate) struct GuestOutput {
    logger: GuestLogger,
    channel: Channel,
    // Shared, because a guest may hold several handles to one stream.
    lines: Arc<Mutex<LineBuffer>>,
}

/// Splits output into lines and enforces the per-request limit.
#[derive(Debug, Default)]
struct LineBuffer {
    pending: Vec<u8>,
    bytes: usize,
}

impl LineBuffer {
    /// Appends `bytes`, and calls `emit` for each complete line.
    fn write(&mut self, bytes: &[u8], mut emit: impl FnMut(&str)) {
        let remaining = REQUEST_BYTES_MAX.saturating_sub(self.bytes);
        let (accepted, dropped) = bytes.split_at(remaining.min(bytes.len()));
        self.bytes = self.bytes.saturating_add(bytes.len());
        for piece in accepted.split_inclusive(|byte| *byte == b'\n') {
            for piece in piece.chunks(LINE_BYTES_MAX) {
                if self.pending.len() + piece.len() > LINE_BYTES_MAX {
                    self.finish(&mut emit);
                }
                self.pending.extend_from_slice(piece);
            }
            if self.pending.ends_with(b"\n") {
                self.finish(&mut emit);
            }
        }
        if remaining > 0 && !dropped.is_empty() {
            self.finish(&mut emit);
            emit("output limit for one request exceeded; dropping the rest");
        }
    }

    /// Emits the buffered line, even if it is incomplete.
    fn finish(&mut self, mut emit: impl FnMut(&str)) {
        let text = sanitize(&self.pending);
        self.pending.clear();
        if !text.is_empty() {
            emit(&text);
        }
    }
}

/// Strips the line ending and escapes control characters, to prevent log and terminal injection.
fn sanitize(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_end_matches(['\r', '\n']);
    let needs_escape = |c: char| c.is_control() && c != '\t';
    if !text.contains(needs_escape) {
        return text.to_owned();
    }
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

impl GuestOutput {
    pub(crate) fn new(logger: &GuestLogger, channel: Channel) -> Self {
        Self {
            logger: logger.clone(),
            channel,
            lines: Arc::default(),
        }
    }

    /// Logs an incomplete line, and resets the limit per request.
    pub(crate) fn end_request(&self) {
        let mut lines = std::mem::take(&mut *self.lines.lock());
        if !lines.pending.is_empty() {
            lines.finish(|line| self.logger.log(self.channel, line, Instant::now()));
        }
    }

    fn log_bytes(&self, bytes: &[u8]) {
        let now = Instant::now();
        let emit = |line: &str| self.logger.log(self.channel, line, now);
        self.lines.lock().write(bytes, emit);
    }
}

impl Drop for GuestOutput {
    fn drop(&mut self) {
        // This is the last handle, so flush the incomplete line.
        if Arc::strong_count(&self.lines) == 1 {
            self.end_request();
        }
    }
}

impl IsTerminal for GuestOutput {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for GuestOutput {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

impl AsyncWrite for GuestOutput {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.log_bytes(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl OutputStream for GuestOutput {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.log_bytes(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(WRITE_BYTES_MAX)
    }
}

impl Pollable for GuestOutput {
    // The expansion of `#[async_trait]`, written by hand. The stream is always ready.
    fn ready<'a, 'b>(&'a mut self) -> Pin<Box<dyn Future<Output = ()> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(std::future::ready(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn logged(writes: &[&[u8]]) -> Vec<String> {
        let mut lines = LineBuffer::default();
        let mut output = Vec::new();
        for write in writes {
            lines.write(write, |line| output.push(line.to_owned()));
        }
        lines.finish(|line| output.push(line.to_owned()));
        output
    }

    #[test]
    fn lines_are_reassembled_across_writes() {
        assert_eq!(
            logged(&[b"one\ntw", b"o\r\n", b"\n", b"three"]),
            ["one", "two", "three"]
        );
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(
            logged(&[b"a\x1b[2Jb\tc\n"]),
            [String::from("a\\u{1b}[2Jb\tc")]
        );
    }

    #[test]
    fn the_request_limit_is_reported_once() {
        let line = [b'x'; 1000];
        let flood: Vec<&[u8]> = (0..1000).map(|_| &line[..]).collect();
        let output = logged(&flood);
        let bytes: usize = output.iter().map(String::len).sum();
        assert!(bytes < REQUEST_BYTES_MAX + 100, "{bytes}");
        let warned = output
            .iter()
            .filter(|line| line.starts_with("output limit"));
        assert_eq!(warned.count(), 1);
    }

    #[test]
    fn the_rate_limit_resets_each_second() {
        let now = Instant::now();
        let budget = LogBudget::new(now);
        assert_eq!(budget.take(SECOND_BYTES_MAX, now), LogDecision::Write);
        assert_eq!(budget.take(1, now), LogDecision::WarnDropped);
        assert_eq!(budget.take(1, now), LogDecision::Drop);
        let later = now + Duration::from_secs(1);
        assert_eq!(budget.take(1, later), LogDecision::Write);
    }

    proptest! {
        #[test]
        fn long_lines_are_split_without_losing_output(
            writes in prop::collection::vec("[a-z\n]{0,6000}", 0..8),
        ) {
            let bytes: Vec<&[u8]> = writes.iter().map(String::as_bytes).collect();
            let output = logged(&bytes);
            let written: String = writes.concat().replace('\n', "");
            prop_assert!(output.iter().all(|line| line.len() <= LINE_BYTES_MAX));
            prop_assert_eq!(output.concat(), written);
        }
    }
}
