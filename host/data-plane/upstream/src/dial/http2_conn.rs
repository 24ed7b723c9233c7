//! HTTP/2 connections for gRPC, with multiplexed calls and trailers.

use super::connect::Connector;
use super::egress_allowlist::Allow;
use super::error::Error;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, Uri, Version};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Concurrent calls per connection: the minimum that RFC 9113 §6.5.2 recommends servers allow.
/// Further calls open another connection.
const CALLS_MAX: usize = 100;
/// How long a connection without calls is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval of idle checks and keep-alive pings.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The timeout of a keep-alive ping.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a cancelled call waits for the error of its connection.
const ENDING_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest wait for the answer that shows whether a port serves HTTP/2.
const PREFACE_TEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A client's connection preface, with an empty SETTINGS frame. Source: RFC 9113 §3.4.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of the frame that a server must send first. It follows three bytes of length.
const SETTINGS: u8 = 4;

/// Open connections by origin.
type Open = Mutex<HashMap<Origin, Vec<Http2Connection>>>;

#[derive(Clone, PartialEq, Eq, Hash)]
struct Origin {
    uri: Uri,
    /// The pod to connect to in place of the host.
    pod: Option<SocketAddr>,
    ca_file: Option<Arc<str>>,
}

/// The connections to all agents that speak gRPC.
pub(super) struct Http2Pool {
    connector: Connector,
    allow: Arc<Allow>,
    open: Arc<Open>,
}

/// The state that the calls on one connection share.
#[derive(Default)]
struct Calls {
    /// Whether one of them got a response.
    is_answered: AtomicBool,
}

struct Http2Connection {
    sender: SendRequest<Full<Bytes>>,
    /// Cloned by each call in flight, so the reference count counts calls.
    calls: Arc<Calls>,
    used: Instant,
}

/// A response whose body is unread. Dropping it cancels the call.
pub(super) struct Reply {
    /// Head and body.
    pub response: Response<Incoming>,
    /// Counts as a call on the connection.
    _call: Arc<Calls>,
}

impl Http2Pool {
    /// An empty pool. `connector` must negotiate HTTP/2.
    pub fn new(connector: Connector, allow: Arc<Allow>) -> Self {
        Self {
            connector,
            allow,
            open: Arc::default(),
        }
    }

    /// Posts to `path` at the origin of `url` or a `pod` behind it, and waits for the response head.
    pub async fn post(
        &self,
        url: &str,
        (pod, ca_file): (Option<SocketAddr>, Option<Arc<str>>),
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Reply, Error> {
        self.allow.check_url(url)?;
        let origin = url.parse::<Uri>().map_err(|_| Error::Path)?;
        let with_path = |path: &str| {
            let mut parts = origin.clone().into_parts();
            parts.path_and_query = Some(path.parse().ok()?);
            Uri::from_parts(parts).ok()
        };
        let uri = with_path("/").ok_or(Error::Path)?;
        let origin = Origin { uri, pod, ca_file };
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        *request.uri_mut() = with_path(path).ok_or(Error::Path)?;
        *request.headers_mut() = headers;
        loop {
            let (report, ending) = oneshot::channel();
            let (mut sender, call, is_new) = match self.take(&origin) {
                Some((sender, call)) => (sender, call, false),
                None => {
                    let (sender, call) = self.connect(&origin, report).await?;
                    (sender, call, true)
                }
            };
            let mut error = match sender.try_send_request(request).await {
                Ok(response) => {
                    call.is_answered.store(true, Ordering::Relaxed);
                    return Ok(Reply {
                        response,
                        _call: call,
                    });
                }
                Err(error) => error,
            };
            // A pooled connection was closed before anything was sent, so a retry is safe.
            match error.take_message().filter(|_| !is_new) {
                Some(unsent) => {
                    tracing::debug!("a pooled connection was closed; retrying on another");
                    request = unsent;
                }
                None if !call.is_answered.load(Ordering::Relaxed) => {
                    let mut error = error.into_error();
                    // The connection ended first, and only it knows why.
                    if is_new
                        && error.is_canceled()
                        && let Ok(Ok(source)) = tokio::time::timeout(ENDING_TIMEOUT, ending).await
                    {
                        error = source;
                    }
                    return Err(Box::pin(self.diagnose(&origin, error)).await);
                }
                None => return Err(Error::Broken(error.into_error())),
            }
        }
    }

    /// The error of a connection that broke before its first response. A server of another protocol
    /// answers and closes at once, so `error` is about that answer or about a failed write, whichever
    /// came first. Only a connection that writes once and then reads always sees the answer.
    async fn diagnose(&self, origin: &Origin, error: hyper::Error) -> Error {
        let Origin { uri, pod, ca_file } = origin;
        let error = match self.connector.broken(uri, *pod, error).await {
            Error::Broken(error) => error,
            explained => return explained,
        };
        let first_frame_type = async {
            let connected = self.connector.connect(uri, *pod, ca_file.as_deref()).await;
            let mut socket = TokioIo::new(connected.ok()?.socket);
            socket.write_all(PREFACE).await.ok()?;
            socket.flush().await.ok()?;
            let [.., frame_type] = socket.read_u32().await.ok()?.to_be_bytes();
            Some(frame_type)
        };
        match tokio::time::timeout(PREFACE_TEST_TIMEOUT, first_frame_type).await {
            Ok(Some(frame_type)) if frame_type != SETTINGS => Error::NotHttp2(error),
            _ => Error::Broken(error),
        }
    }

    fn take(&self, origin: &Origin) -> Option<(SendRequest<Full<Bytes>>, Arc<Calls>)> {
        let mut open = self.open.lock();
        let channels = open.get_mut(origin)?;
        channels.retain(|channel| !channel.sender.is_closed());
        let free = |channel: &&mut Http2Connection| Arc::strong_count(&channel.calls) <= CALLS_MAX;
        let channel = channels.iter_mut().find(free)?;
        channel.used = Instant::now();
        Some((channel.sender.clone(), Arc::clone(&channel.calls)))
    }

    /// Opens a connection. If an error ends it, `report` gets that.
    async fn connect(
        &self,
        origin: &Origin,
        report: oneshot::Sender<hyper::Error>,
    ) -> Result<(SendRequest<Full<Bytes>>, Arc<Calls>), Error> {
        let ca_file = origin.ca_file.as_deref();
        let socket = self
            .connector
            .connect(&origin.uri, origin.pod, ca_file)
            .await?
            .socket;
        let handshake = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(CHECK_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .handshake(socket);
        let (sender, connection) = match handshake.await {
            Ok(opened) => opened,
            Err(error) => return Err(Box::pin(self.diagnose(origin, error)).await),
        };
        let calls = Arc::new(Calls::default());
        let channel = Http2Connection {
            sender: sender.clone(),
            calls: Arc::clone(&calls),
            used: Instant::now(),
        };
        self.open
            .lock()
            .entry(origin.clone())
            .or_default()
            .push(channel);
        let open = Arc::downgrade(&self.open);
        let origin = origin.clone();
        tokio::spawn(async move {
            let mut connection = std::pin::pin!(connection);
            let mut ticks = tokio::time::interval(CHECK_INTERVAL);
            loop {
                tokio::select! {
                    ended = &mut connection => {
                        if let Err(error) = ended {
                            tracing::debug!(
                                %error, origin = %origin.uri,
                                "gRPC connection closed with an error"
                            );
                            // Only the connection's first call waits for it.
                            let _ = report.send(error);
                        }
                        return evict(&open, &origin, |channel| channel.sender.is_closed());
                    }
                    // Dropping the last sender closes the connection.
                    _ = ticks.tick() => evict(&open, &origin, |channel| {
                        Arc::strong_count(&channel.calls) == 1 && channel.used.elapsed() >= IDLE_TIMEOUT
                    }),
                }
            }
        });
        Ok((sender, calls))
    }
}

fn evict(open: &Weak<Open>, origin: &Origin, is_over: impl Fn(&Http2Connection) -> bool) {
    let Some(open) = open.upgrade() else { return };
    let mut open = open.lock();
    if let Some(channels) = open.get_mut(origin) {
        channels.retain(|channel| !is_over(channel));
        if channels.is_empty() {
            open.remove(origin);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Rule, connect};
    use super::*;
    use futures_util::future::join_all;
    use tokio::net::TcpListener;

    const HTTP1: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\r\n";
    const EMPTY_SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

    /// The errors of three simultaneous calls to a server that writes an answer and closes. Its first
    /// connection gets `first`, and all others `later`.
    async fn errors(first: &'static [u8], later: &'static [u8]) -> Vec<Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for answer in std::iter::once(first).chain(std::iter::repeat(later)) {
                let (mut socket, _) = listener.accept().await.unwrap();
                // The client may have closed already.
                let _ = socket.read_buf(&mut Vec::with_capacity(4096)).await;
                let _ = socket.write_all(answer).await;
            }
        });
        let allow = Arc::new(Allow::new(vec![Rule::Loopback]));
        let timeout = Duration::from_secs(30);
        let version = connect::HttpVersion::Http2;
        let connector = connect::connector(Arc::clone(&allow), timeout, version).unwrap();
        let pool = Http2Pool::new(connector, allow);
        let call = |()| pool.post(&url, (None, None), "/a", HeaderMap::new(), Bytes::new());
        let results = join_all([(); 3].map(call)).await.into_iter();
        results.map(|result| result.err().unwrap()).collect()
    }

    #[tokio::test]
    async fn another_protocol_is_recognized_even_if_the_call_missed_the_answer() {
        // Python's `http.server` sends its error page without a status line.
        let page = b"<!DOCTYPE HTML>".as_slice();
        for (first, later) in [(HTTP1, HTTP1), (b"", HTTP1), (page, page)] {
            for error in errors(first, later).await {
                assert!(matches!(error, Error::NotHttp2(_)), "{error:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_server_that_crashes_is_not_taken_for_another_protocol() {
        for answer in [b"", EMPTY_SETTINGS] {
            for error in errors(answer, answer).await {
                assert!(matches!(error, Error::Broken(_)), "{error:?}");
            }
        }
    }
}
