//! HTTP/2 connections for gRPC, with multiplexed calls and trailers.

use super::connect::Connector;
use super::egress_allowlist::Allow;
use super::pool::Error;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, Uri, Version};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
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

struct Http2Connection {
    sender: SendRequest<Full<Bytes>>,
    /// Cloned by each call in flight, so the reference count counts calls.
    calls: Arc<()>,
    used: Instant,
}

/// A response whose body is unread. Dropping it cancels the call.
pub(super) struct Reply {
    /// Head and body.
    pub response: Response<Incoming>,
    /// Counts as a call on the connection.
    _call: Arc<()>,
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
                    return Ok(Reply {
                        response,
                        _call: call,
                    });
                }
                Err(error) => error,
            };
            // A pooled connection was closed before anything was sent, so a retry is safe.
            match error.take_message().filter(|_| !is_new) {
                Some(unsent) => request = unsent,
                None if is_new => {
                    let mut error = error.into_error();
                    // The connection ended first, and only it knows why.
                    if error.is_canceled()
                        && let Ok(Ok(source)) = tokio::time::timeout(ENDING_TIMEOUT, ending).await
                    {
                        error = source;
                    }
                    let diagnosis = self.connector.broken(&origin.uri, pod, error);
                    return Err(Box::pin(diagnosis).await);
                }
                None => return Err(Error::Broken(error.into_error())),
            }
        }
    }

    fn take(&self, origin: &Origin) -> Option<(SendRequest<Full<Bytes>>, Arc<()>)> {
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
    ) -> Result<(SendRequest<Full<Bytes>>, Arc<()>), Error> {
        let ca_file = origin.ca_file.as_deref();
        let socket = self
            .connector
            .connect(&origin.uri, origin.pod, ca_file)
            .await?
            .socket;
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(CHECK_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .handshake(socket)
            .await
            .map_err(Error::Broken)?;
        let calls = Arc::new(());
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
