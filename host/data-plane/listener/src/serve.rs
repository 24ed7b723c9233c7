//! Accepts HTTP/1.1 and HTTP/2 connections, and drains them on shutdown.

use crate::farewell::ClosingConnection;
use crate::shutdown::Shutdown;
use crate::tls::{self, Connection, Handshake, Io, Tls};
use http::{HeaderValue, Method, Request, Response, Version, header};
use http_body_util::{Either, Empty};
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::error::Error;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// How long a caller may take to send the head of a request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long [`serve`] lets requests in flight finish on shutdown.
const GRACE: Duration = Duration::from_secs(10);
/// Extra time after a drain for aborted calls to send their error responses.
pub const FAREWELL: Duration = Duration::from_secs(1);
/// The delay after a failed accept, usually for lack of file descriptors.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most concurrent connections per listener, at about 20 KiB each. Further ones wait.
const CONNECTIONS_MAX: usize = 16_384;
/// One listener may use a third of the file descriptor limit. The rest is for upstream
/// connections and files.
const FILES_SHARE: u64 = 3;
/// The file descriptor limit that allows [`CONNECTIONS_MAX`] connections.
#[cfg(unix)]
const FILES_MAX: u64 = CONNECTIONS_MAX as u64 * FILES_SHARE;
/// The HTTP/2 connection preface. Source: RFC 9113 §3.4.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The poll interval while only part of the preface has arrived.
const PEEK_INTERVAL: Duration = Duration::from_millis(20);
/// The interval of HTTP/2 keep-alive pings.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Serves plaintext connections until `stop` turns true. `answer` gets each request and its
/// remote address.
pub async fn serve<A, F, B>(listener: TcpListener, stop: watch::Receiver<bool>, answer: A)
where
    A: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    serve_with_tls(listener, None, stop, answer).await;
}

/// Like [`serve`], but also accepts TLS on the same port.
pub async fn serve_with_tls<A, F, B>(
    listener: TcpListener,
    tls: Option<Arc<dyn Tls>>,
    stop: watch::Receiver<bool>,
    answer: A,
) where
    A: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut stopping = stop.clone();
    let deadline = async {
        let _ = stopping.wait_for(|stop| *stop).await;
        tokio::time::sleep(GRACE + FAREWELL).await;
    };
    tokio::select! {
        () = accept_connections(listener, tls, stop.into(), answer) => {}
        () = deadline => tracing::warn!("some calls did not finish within the grace period and were aborted"),
    }
}

/// Like [`serve_with_tls`], but drains without a time limit.
pub async fn accept_connections<A, F, B>(
    listener: TcpListener,
    tls: Option<Arc<dyn Tls>>,
    mut shutdown: Shutdown,
    answer: A,
) where
    A: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    // Each connection holds a receiver.
    let connections = watch::Sender::new(());
    let permits = Arc::new(Semaphore::new(connections_max()));
    loop {
        let accepted = tokio::select! {
            accepted = accept(&listener, &permits) => accepted,
            () = shutdown.stopped() => break,
        };
        let (socket, remote, permit) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        // Nagle's algorithm would delay small responses.
        let _ = socket.set_nodelay(true);
        let answer = answer.clone();
        let tls = tls.clone();
        let open = connections.subscribe();
        let shutdown = shutdown.clone();
        shutdown.dismissed.iter().for_each(|it| it.forget(remote));
        tokio::spawn(async move {
            let _held = (permit, open);
            let opening = open_until(socket, tls.as_deref(), remote, shutdown.clone());
            let Some((io, connection, is_http2)) = opening.await else {
                return;
            };
            let client = Arc::new(connection);
            let extension =
                (!matches!(*client, Connection::Plaintext)).then(|| Arc::clone(&client));
            let service = service_fn(move |mut request: Request<Incoming>| {
                if let Some(extension) = &extension {
                    request.extensions_mut().insert(Arc::clone(extension));
                }
                let is_head = request.method() == Method::HEAD;
                let response = answer(request, remote);
                async move { Ok::<_, Infallible>(strip_head_body(response.await, is_head)) }
            });
            let server = builder(is_http2);
            let mut connection = pin!(server.serve_connection(TokioIo::new(io), service));
            let serving = async {
                tokio::select! {
                    // The connection comes first, so that it reads a request that has arrived.
                    biased;
                    served = connection.as_mut() => return served,
                    () = shutdown.closing(remote) => connection.as_mut().graceful_shutdown(),
                }
                connection.await
            };
            let served = tokio::select! {
                biased;
                served = serving => served,
                () = client.revoked() => return,
            };
            if let Err(error) = served {
                tracing::debug!(error, "a connection ended with an error");
            }
        });
    }
    drop(listener);
    connections.closed().await;
}

/// [`open`] with a timeout. A handshake may still finish just after the stop, because its client may
/// already have sent a request.
async fn open_until(
    socket: TcpStream,
    tls: Option<&dyn Tls>,
    remote: SocketAddr,
    mut shutdown: Shutdown,
) -> Option<(Box<dyn Io>, Connection, bool)> {
    let stopped = async {
        shutdown.stopped().await;
        tokio::time::sleep(FAREWELL / 2).await;
    };
    let (io, connection, is_http2) = tokio::select! {
        opened = tokio::time::timeout(HEAD_TIMEOUT, open(socket, tls, remote)) => opened.ok()??,
        () = stopped => return None,
    };
    let io: Box<dyn Io> = match connection {
        Connection::Mutual { .. } | Connection::Cluster { .. } if !is_http2 => {
            Box::new(ClosingConnection::new(io, shutdown, remote))
        }
        // Such a client would not repeat a request that crossed the close of its new connection.
        Connection::Tls if !is_http2 && shutdown.dismissed.is_some() => {
            let mut buffered = tokio::io::BufReader::new(io);
            let _ = tokio::time::timeout(FAREWELL / 2, buffered.fill_buf()).await;
            Box::new(buffered)
        }
        _ => io,
    };
    Some((io, connection, is_http2))
}

/// Returns the connection once its HTTP/2 preface has arrived, or `None` after a timeout. hyper
/// would wait for ever.
pub async fn after_preface<T: AsyncRead + AsyncWrite + Send + Unpin>(
    mut io: T,
) -> Option<impl AsyncRead + AsyncWrite + Send + Unpin> {
    let mut preface = [0; PREFACE.len()];
    tokio::time::timeout(HEAD_TIMEOUT, io.read_exact(&mut preface))
        .await
        .ok()?
        .ok()?;
    let (reader, writer) = tokio::io::split(io);
    Some(tokio::io::join(
        std::io::Cursor::new(preface).chain(reader),
        writer,
    ))
}

pub(crate) fn builder(is_http2: bool) -> auto::Builder<TokioExecutor> {
    let mut server = auto::Builder::new(TokioExecutor::new());
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT);
    server
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(HEAD_TIMEOUT)
        // Leaves room for a 32 KiB access token in addition to the headers that reflexes see.
        .max_header_list_size(64 * 1024)
        .max_concurrent_streams(1024);
    if is_http2 {
        server.http2_only()
    } else {
        server.http1_only()
    }
}

/// Detects TLS and admits the connection. Also returns whether it is HTTP/2.
async fn open(
    socket: TcpStream,
    tls: Option<&dyn Tls>,
    remote: SocketAddr,
) -> Option<(Box<dyn Io>, Connection, bool)> {
    let (first, is_http2) = detect_protocol(&socket).await?;
    let admitted = match tls {
        Some(tls) if first == tls::HANDSHAKE => {
            let (mut io, connection, is_http2) = Box::pin(tls::accept(tls, socket, remote)).await?;
            if is_http2 {
                io = Box::new(after_preface(io).await?);
            }
            return Some((io, connection, is_http2));
        }
        Some(tls) => tls.admit(remote, Handshake::Plaintext),
        None => Some(Connection::Plaintext),
    };
    let Some(connection) = admitted else {
        Box::pin(tls::reject_plaintext(socket)).await;
        return None;
    };
    Some((Box::new(socket), connection, is_http2))
}

/// Ends an HTTP/1 connection with this response. HTTP/2 can close without a race at any time.
pub fn close_after<B>(response: &mut Response<B>, version: Version) {
    if version < Version::HTTP_2 {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
}

/// Removes the body of a response to HEAD and keeps its `Content-Length`. Over HTTP/2, hyper
/// would send the body.
fn strip_head_body<B: Body>(
    response: Response<B>,
    is_head: bool,
) -> Response<Either<B, Empty<B::Data>>> {
    if !is_head {
        return response.map(Either::Left);
    }
    let length = response.body().size_hint().exact();
    let mut response = response.map(|_| Either::Right(Empty::new()));
    if let Some(length) = length {
        let headers = response.headers_mut();
        headers
            .entry(header::CONTENT_LENGTH)
            .or_insert_with(|| HeaderValue::from(length));
    }
    response
}

/// Accepts the next connection once a permit is free.
pub(crate) async fn accept(
    listener: &TcpListener,
    permits: &Arc<Semaphore>,
) -> std::io::Result<(TcpStream, SocketAddr, OwnedSemaphorePermit)> {
    let permit = Arc::clone(permits).acquire_owned().await;
    let permit = permit.map_err(std::io::Error::other)?;
    let (socket, remote) = listener.accept().await?;
    Ok((socket, remote, permit))
}

pub(crate) fn connections_max() -> usize {
    #[cfg(unix)]
    {
        let share = raise_file_limit()
            .map_or(u64::MAX, |files| files / FILES_SHARE)
            .max(1);
        usize::try_from(share)
            .unwrap_or(usize::MAX)
            .min(CONNECTIONS_MAX)
    }
    #[cfg(not(unix))]
    CONNECTIONS_MAX
}

/// Raises the soft limit on open files towards [`FILES_MAX`], and returns it; `None` if
/// unlimited. The default limit is low only to protect programs that use `select`.
#[cfg(unix)]
fn raise_file_limit() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let target = limit
        .maximum
        .map_or(FILES_MAX, |hard_limit| hard_limit.min(FILES_MAX));
    let current = limit.current.filter(|current| *current < target);
    if current.is_none() {
        return limit.current;
    }
    let raised = Rlimit {
        current: Some(target),
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "cannot raise the limit on open files");
        return current;
    }
    Some(target)
}

/// Peeks at a connection's first byte, and at whether it starts with the HTTP/2 preface. Returns
/// `None` if the connection closes first. Has no timeout.
pub(crate) async fn detect_protocol(socket: &TcpStream) -> Option<(u8, bool)> {
    let mut buffer = [0; PREFACE.len()];
    loop {
        let count = socket.peek(&mut buffer).await.ok()?;
        let peeked = buffer.get(..count)?;
        let first = *peeked.first()?;
        if peeked.len() == PREFACE.len() || !PREFACE.starts_with(peeked) {
            return Some((first, peeked == PREFACE));
        }
        // Peeked data keeps the socket readable, so waiting for readiness would spin.
        tokio::time::sleep(PEEK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http_body_util::Full;

    #[cfg(target_os = "linux")]
    #[test]
    fn the_open_file_limit_is_raised() {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        let hard_limit = limit
            .maximum
            .map_or(FILES_MAX, |hard_limit| hard_limit.min(FILES_MAX));
        let current = Some(hard_limit / 2);
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).unwrap();
        assert_eq!(raise_file_limit(), Some(hard_limit));
        assert_eq!(getrlimit(Resource::Nofile).current, Some(hard_limit));
    }

    #[tokio::test]
    async fn a_client_that_stalls_in_its_handshake_is_disconnected() {
        use tokio::io::AsyncWriteExt as _;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_stop, stopping) = watch::channel(false);
        tokio::spawn(serve(listener, stopping, |_, _| async {
            Response::new(Empty::<Bytes>::new())
        }));
        let stall = |start: &'static str| async move {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(start.as_bytes()).await.unwrap();
            let _ = client.read_to_end(&mut Vec::new()).await;
        };
        let stalled =
            futures_util::future::join_all(["", "PRI * HTTP", "GET / HTTP/1.1\r\nhost"].map(stall));
        let (mut client, server) = tokio::io::duplex(64);
        client.write_all(b"PRI * HTTP").await.unwrap();
        let both = async { tokio::join!(after_preface(server), stalled) };
        let (opened, _) = tokio::time::timeout(8 * HEAD_TIMEOUT, both).await.unwrap();
        assert!(opened.is_none());
    }

    #[test]
    fn a_head_response_has_a_content_length_but_no_body() {
        let answer = || Response::new(Full::new(Bytes::from_static(b"card")));
        let head = strip_head_body(answer(), true);
        assert!(head.body().is_end_stream());
        assert_eq!(head.headers().get(header::CONTENT_LENGTH).unwrap(), "4");
        let get = strip_head_body(answer(), false);
        assert_eq!(get.body().size_hint().exact(), Some(4));
        assert!(get.headers().is_empty());
    }
}
