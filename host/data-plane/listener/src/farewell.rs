//! Closes HTTP/1.1 connections of sidecars and nuclei at shutdown, without losing a request.
//!
//! A request can race with the close of an idle connection, and its sender then cannot tell whether
//! it was served. So the server writes one extra response before closing, which marks the request
//! as undelivered. A client with no request in flight just discards the connection.
//! Source: RFC 9112 §9.5 and §9.6.

use crate::shutdown::Shutdown;
use crate::tls::Io;
use bytes::{Buf as _, Bytes};
use kgents_types::{Failure, FailureKind};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long to discard input after that response. Closing with unread bytes would reset the
/// connection and lose the response.
const LINGER: Duration = Duration::from_millis(250);

/// A connection that sends the extra response if it is closed because of `shutdown`.
pub(crate) struct ClosingConnection {
    io: Box<dyn Io>,
    shutdown: Shutdown,
    remote: SocketAddr,
    /// The unsent part of the response, and the end of the linger time.
    closing: Option<(Bytes, Pin<Box<Sleep>>)>,
}

impl ClosingConnection {
    pub fn new(io: Box<dyn Io>, shutdown: Shutdown, remote: SocketAddr) -> Self {
        Self {
            io,
            shutdown,
            remote,
            closing: None,
        }
    }
}

fn response() -> Bytes {
    let failure = Failure::new(FailureKind::Unavailable, "the server is shutting down");
    let body = serde_json::json!(failure.undelivered()).to_string();
    let head =
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-type: application/json";
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

impl AsyncRead for ClosingConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClosingConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    // INVARIANT: hyper shuts a connection down only after it has answered each request it served.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self {
            io,
            shutdown,
            remote,
            closing,
        } = self.get_mut();
        let mut io = Pin::new(io);
        if !shutdown.is_closing(*remote) {
            return io.poll_shutdown(context);
        }
        let (unsent, linger) =
            closing.get_or_insert_with(|| (response(), Box::pin(tokio::time::sleep(LINGER))));
        let mut discarded = [0; 4096];
        while linger.as_mut().poll(context).is_pending() {
            let count = if unsent.is_empty() {
                ready!(io.as_mut().poll_flush(context))?;
                let mut buffer = ReadBuf::new(&mut discarded);
                ready!(io.as_mut().poll_read(context, &mut buffer))?;
                buffer.filled().len()
            } else {
                let count = ready!(io.as_mut().poll_write(context, unsent))?;
                unsent.advance(count);
                count
            };
            if count == 0 {
                break;
            }
        }
        io.poll_shutdown(context)
    }
}
