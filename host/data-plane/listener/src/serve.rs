//! Accepts HTTP/1.1 and HTTP/2 connections, and drains them on shutdown.

use crate::tls::{self, Connection, Handshake, Io, Tls};
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{Either, Empty};
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulShutdown;
use std::convert::Infallible;
use std::error::Error;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// How long a caller may take to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// How long calls under way may take to finish when the mesh stops.
pub const GRACE: Duration = Duration::from_secs(10);
/// How long connections may take to end after that: whoever is cut off is told so.
pub const FAREWELL: Duration = Duration::from_secs(1);
/// How long to wait when no more sockets can be opened.
const OUT_OF_SOCKETS: Duration = Duration::from_secs(1);
/// Connections of one listener at the same time, if the system allows as many;
/// others wait until one ends. Some 20 KiB each.
const CONNECTIONS_MAX: usize = 16_384;
/// Of the files that the process may open, the share that callers of one
/// listener may take: the others are for agents and the disk.
const FILES_SHARE: u64 = 3;
/// Of so many files [`CONNECTIONS_MAX`] is that share.
#[cfg(unix)]
const FILES_MAX: u64 = CONNECTIONS_MAX as u64 * FILES_SHARE;
/// What an HTTP/2 connection begins with. Source: RFC 9113 §3.4.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Between two looks at a connection that has begun to say what it speaks.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// How often a silent HTTP/2 connection is asked whether it is alive.
const ALIVE_EVERY: Duration = Duration::from_secs(20);

/// Serves plaintext connections with `answer`, which is told the caller's address, until `stop`
/// turns true.
pub async fn serve<A, F, B>(listener: TcpListener, stop: watch::Receiver<bool>, answer: A)
where
    A: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    serve_with(listener, None, stop, answer).await;
}

/// The same, with TLS for the clients that start it.
pub async fn serve_with<A, F, B>(
    listener: TcpListener,
    tls: Option<Arc<dyn Tls>>,
    mut stop: watch::Receiver<bool>,
    answer: A,
) where
    A: Fn(Request<Incoming>, SocketAddr) -> F + Clone + Send + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let graceful = GracefulShutdown::new();
    let room = Arc::new(Semaphore::new(connections_max()));
    loop {
        let accepted = tokio::select! {
            accepted = accept(&listener, &room) => accepted,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        let (socket, caller, place) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(OUT_OF_SOCKETS).await;
                continue;
            }
        };
        // Small answers must not wait for acknowledgements.
        let _ = socket.set_nodelay(true);
        let (answer, tls) = (answer.clone(), tls.clone());
        let (watcher, mut stopping) = (graceful.watcher(), stop.clone());
        tokio::spawn(async move {
            let _place = place;
            let opening = tokio::time::timeout(HEAD_TIMEOUT, open(socket, tls.as_deref(), caller));
            let opened = tokio::select! {
                opened = opening => opened,
                _ = stopping.wait_for(|stop| *stop) => return,
            };
            let Ok(Some((io, connection, is_http2))) = opened else {
                return;
            };
            let client = Arc::new(connection);
            let known = (!matches!(*client, Connection::Plaintext)).then(|| Arc::clone(&client));
            let service = service_fn(move |mut request: Request<Incoming>| {
                if let Some(known) = &known {
                    request.extensions_mut().insert(Arc::clone(known));
                }
                let is_head = request.method() == Method::HEAD;
                let answering = answer(request, caller);
                async move { Ok::<_, Infallible>(sent(answering.await, is_head)) }
            });
            let server = builder(is_http2);
            let connection = server.serve_connection(TokioIo::new(io), service);
            let served = tokio::select! {
                biased;
                served = watcher.watch(connection.into_owned()) => served,
                () = client.revoked() => return,
            };
            if let Err(error) = served {
                tracing::debug!(error, "a connection ended with an error");
            }
        });
    }
    drop(listener);
    if tokio::time::timeout(GRACE + FAREWELL, graceful.shutdown())
        .await
        .is_err()
    {
        tracing::warn!("some calls did not finish within the grace period and were aborted");
    }
}

fn builder(is_http2: bool) -> auto::Builder<TokioExecutor> {
    let mut server = auto::Builder::new(TokioExecutor::new());
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT);
    server
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(ALIVE_EVERY)
        .keep_alive_timeout(HEAD_TIMEOUT)
        // Room for an access token of 32 KiB beside the headers that reflexes see.
        .max_header_list_size(64 * 1024)
        .max_concurrent_streams(1024);
    if is_http2 {
        server.http2_only()
    } else {
        server.http1_only()
    }
}

/// An admitted connection, and whether it speaks HTTP/2.
async fn open(
    socket: TcpStream,
    tls: Option<&dyn Tls>,
    from: SocketAddr,
) -> Option<(Box<dyn Io>, Connection, bool)> {
    let (first, is_http2) = speaks(&socket).await?;
    let admitted = match tls {
        Some(tls) if first == tls::HANDSHAKE => {
            return Box::pin(tls::accept(tls, socket, from)).await;
        }
        Some(tls) => tls.admit(from, Handshake::Plaintext),
        None => Some(Connection::Plaintext),
    };
    let Some(connection) = admitted else {
        Box::pin(tls::turn_away(socket)).await;
        return None;
    };
    Some((Box::new(socket), connection, is_http2))
}

/// What leaves of an answer: to HEAD its head alone, with the length that the
/// body would have. Over HTTP/2 the body would be sent otherwise.
fn sent<B: Body>(response: Response<B>, is_head: bool) -> Response<Either<B, Empty<B::Data>>> {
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

/// The next connection, once there is room for it.
async fn accept(
    listener: &TcpListener,
    room: &Arc<Semaphore>,
) -> std::io::Result<(TcpStream, SocketAddr, OwnedSemaphorePermit)> {
    let place = Arc::clone(room).acquire_owned().await;
    let place = place.map_err(std::io::Error::other)?;
    let (socket, caller) = listener.accept().await?;
    Ok((socket, caller, place))
}

fn connections_max() -> usize {
    #[cfg(unix)]
    {
        let share = files().map_or(u64::MAX, |files| files / FILES_SHARE).max(1);
        usize::try_from(share)
            .unwrap_or(usize::MAX)
            .min(CONNECTIONS_MAX)
    }
    #[cfg(not(unix))]
    CONNECTIONS_MAX
}

/// How many files this process may open; none where that is not limited. Shells and services
/// begin with few, for the sake of programs that wait by `select`: what may be had beyond them
/// is taken, as far as it is of use.
#[cfg(unix)]
fn files() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(FILES_MAX, |most| most.min(FILES_MAX));
    let current = limit.current.filter(|current| *current < wanted);
    if current.is_none() {
        return limit.current;
    }
    let more = Rlimit {
        current: Some(wanted),
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, more) {
        tracing::debug!(%error, "cannot raise the limit on open files");
        return current;
    }
    Some(wanted)
}

/// A connection's first byte, and whether it starts with the preface of HTTP/2; `None` if it ends
/// before that is clear. This has no timeout.
async fn speaks(socket: &TcpStream) -> Option<(u8, bool)> {
    let mut begun = [0; PREFACE.len()];
    loop {
        let count = socket.peek(&mut begun).await.ok()?;
        let said = begun.get(..count)?;
        let first = *said.first()?;
        if said.len() == PREFACE.len() || !PREFACE.starts_with(said) {
            return Some((first, said == PREFACE));
        }
        // What was seen stays there, so there is nothing to be woken by.
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http_body_util::Full;

    #[cfg(target_os = "linux")]
    #[test]
    fn as_many_files_are_taken_as_the_system_lets() {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        let most = limit.maximum.map_or(FILES_MAX, |most| most.min(FILES_MAX));
        let current = Some(most / 2);
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).unwrap();
        assert_eq!(files(), Some(most));
        assert_eq!(getrlimit(Resource::Nofile).current, Some(most));
    }

    #[test]
    fn an_answer_to_head_has_the_length_of_its_body_and_not_the_body() {
        let answer = || Response::new(Full::new(Bytes::from_static(b"card")));
        let head = sent(answer(), true);
        assert!(head.body().is_end_stream());
        assert_eq!(head.headers().get(header::CONTENT_LENGTH).unwrap(), "4");
        let get = sent(answer(), false);
        assert_eq!(get.body().size_hint().exact(), Some(4));
        assert!(get.headers().is_empty());
    }
}
