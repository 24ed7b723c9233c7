//! HTTP/1.1 connection pool. Each origin is parsed and checked against the egress allowlist
//! once, for all of its URLs.
//!
//! This is not hyper-util's client, which runs every connection in a spawned task. A request
//! and its response would then each pass between two tasks, on every proxied call. Here the
//! calling task drives the connection itself (see `http1_conn`), and hyper-util's pool cannot
//! hold such connections.

use super::backends::authority_range;
use super::connect::Connector;
use super::egress_allowlist::{Allow, EgressError};
use super::error::Error;
use super::http1_conn::{FullRequest, Http1Connection, SendError};
use bytes::{Buf, Bytes};
use foldhash::HashMap;
use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use hyper_util::client::proxy::matcher::Intercept;
use parking_lot::{Mutex, RwLock};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Servers close idle connections, and a request that crosses the close fails and cannot be
/// repeated. So ours expire earlier. uvicorn, Node.js and Apache wait 5 s.
const IDLE: Duration = Duration::from_secs(4);
/// gunicorn waits 2 s. Without TLS a new connection costs little.
const IDLE_PLAINTEXT: Duration = Duration::from_millis(1500);

/// The shortest time between checks of the idle connections.
const SWEEP_MIN: Duration = Duration::from_millis(500);

/// The most frames that [`Reply::discard`] reads.
const DISCARD_FRAMES_MAX: usize = 16;

/// Limits on idle connections.
#[derive(Clone, Copy, Debug)]
pub(super) struct PoolLimits {
    /// Idle connections to one origin, at most.
    pub idle_max: usize,
    /// How long an idle one is kept; without TLS, at most [`IDLE_PLAINTEXT`].
    pub idle: Duration,
}

impl Default for PoolLimits {
    fn default() -> Self {
        Self {
            // Enough for a burst of concurrent callers.
            idle_max: 512,
            idle: IDLE,
        }
    }
}

/// A scheme and authority, with its idle connections.
struct Origin {
    /// Scheme and authority, with the path `/`.
    uri: Uri,
    /// The pod to connect to in place of the URL's host.
    pod: Option<SocketAddr>,
    ca_file: Option<Arc<str>>,
    host: HeaderValue,
    limits: PoolLimits,
    /// A stack: the most recently used connection is reused first.
    idle: Mutex<Vec<Idle>>,
}

struct Idle {
    connection: Box<Http1Connection>,
    since: Instant,
}

/// A request without its URL.
#[derive(Clone, Debug, Default)]
pub(super) struct Outgoing {
    /// The method.
    pub method: Method,
    /// All headers but `Host` and those of framing.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The pod to connect to in place of the URL's host.
    pub pod: Option<SocketAddr>,
    /// The CAs to trust in place of the system's.
    pub ca_file: Option<Arc<str>>,
}

/// Idle connections by origin.
pub(super) struct Pool {
    connector: Connector,
    allow: Arc<Allow>,
    limits: PoolLimits,
    origins: Arc<Origins>,
    /// Whether the sweeper has been started.
    sweeping: AtomicBool,
}

/// Keyed by the URL text before the path, followed by the pod and the CA file if there are any.
#[derive(Default)]
struct Origins(RwLock<HashMap<Box<str>, Arc<Origin>>>);

impl Pool {
    /// An empty pool.
    pub fn new(connector: Connector, allow: Arc<Allow>, limits: PoolLimits) -> Self {
        Self {
            connector,
            allow,
            limits,
            origins: Arc::default(),
            sweeping: AtomicBool::new(false),
        }
    }

    /// Sends a request on a pooled or new connection, and waits for the response head. Retries
    /// only if a pooled connection was closed before anything was sent.
    pub async fn send_pooled(&self, url: String, outgoing: Outgoing) -> Result<Reply, Error> {
        self.start_sweeping();
        let (origin, path) = self.origin(&url, outgoing.pod, outgoing.ca_file.as_ref())?;
        let mut request = request(&origin, target(url, path).ok_or(Error::Path)?, outgoing);
        loop {
            let (mut connection, is_new) = match origin.take() {
                Some(connection) => (connection, false),
                // The future is boxed, so that it does not enlarge that of every call.
                None => (Box::new(Box::pin(self.connect(&origin)).await?), true),
            };
            if connection.proxy.is_some() || request.uri().scheme().is_some() {
                address_to(connection.proxy.as_deref(), &origin, &mut request)
                    .ok_or(Error::Path)?;
            }
            match connection.round_trip(request).await {
                Ok(response) => return Ok(Reply::new(response, connection, origin)),
                Err(SendError {
                    unsent: Some(unsent),
                    ..
                }) if !is_new => request = *unsent,
                Err(failure) if is_new && connection.proxy.is_none() => {
                    let diagnosis = self
                        .connector
                        .broken(&origin.uri, origin.pod, failure.error);
                    return Err(Box::pin(diagnosis).await);
                }
                Err(failure) => return Err(Error::Broken(failure.error)),
            }
        }
    }

    /// Opens a connection and keeps it for the next request.
    pub async fn open(&self, url: &str, ca_file: Option<&Arc<str>>) -> Result<(), Error> {
        self.start_sweeping();
        let (origin, _) = self.origin(url, None, ca_file)?;
        origin.return_to_pool(Box::new(self.connect(&origin).await?));
        Ok(())
    }

    async fn connect(&self, origin: &Origin) -> Result<Http1Connection, Error> {
        let ca_file = origin.ca_file.as_deref();
        let connected = self
            .connector
            .connect(&origin.uri, origin.pod, ca_file)
            .await?;
        let opening = Http1Connection::open(connected.socket);
        let mut connection = opening.await.map_err(Error::Broken)?;
        connection.proxy = connected.proxy.map(Box::new);
        Ok(connection)
    }

    /// The origin of a URL, and where in it the path begins.
    fn origin(
        &self,
        url: &str,
        pod: Option<SocketAddr>,
        ca_file: Option<&Arc<str>>,
    ) -> Result<(Arc<Origin>, usize), EgressError> {
        let path = authority_range(url).end;
        let key = url.get(..path).unwrap_or(url);
        let key_with_pod = pod.map(|pod| format!("{key}/{pod}"));
        let key = key_with_pod.as_deref().unwrap_or(key);
        let key_with_ca = ca_file.map(|file| format!("{key}#{file}"));
        let key = key_with_ca.as_deref().unwrap_or(key);
        if let Some(origin) = self.origins.0.read().get(key) {
            return Ok((Arc::clone(origin), path));
        }
        self.allow.check_url(url)?;
        let mut origin =
            Origin::of(url, pod, self.limits).ok_or_else(|| EgressError::Url(url.to_owned()))?;
        origin.ca_file = ca_file.cloned();
        let mut origins = self.origins.0.write();
        let origin = origins
            .entry(key.into())
            .or_insert_with(|| Arc::new(origin));
        Ok((Arc::clone(origin), path))
    }

    fn start_sweeping(&self) {
        if self.sweeping.load(Ordering::Relaxed) || self.sweeping.swap(true, Ordering::Relaxed) {
            return;
        }
        let origins = Arc::downgrade(&self.origins);
        let every = (self.limits.idle / 4).max(SWEEP_MIN);
        // Tokio's cooperative budget would make closed connections look pending.
        tokio::spawn(tokio::task::coop::unconstrained(sweep(origins, every)));
    }
}

/// Sweeps idle connections until the pool is dropped.
async fn sweep(origins: Weak<Origins>, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        let Some(origins) = origins.upgrade() else {
            return;
        };
        origins.sweep(Instant::now());
    }
}

impl Origins {
    /// Closes connections that have expired or that the agent has closed, and removes unused origins.
    fn sweep(&self, now: Instant) {
        let origins: Vec<_> = self.0.read().values().cloned().collect();
        for origin in &origins {
            let mut idle = origin.idle.lock();
            let is_expired =
                |idle: &mut Idle| origin.is_expired(idle, now) || idle.connection.is_over();
            let expired: Vec<_> = idle.extract_if(.., is_expired).collect();
            drop(idle);
            expired.into_iter().for_each(|idle| idle.connection.end());
        }
        drop(origins);
        // A call in flight holds a reference to its origin.
        self.0
            .write()
            .retain(|_, origin| Arc::strong_count(origin) > 1 || !origin.idle.lock().is_empty());
    }
}

impl Origin {
    /// Returns `None` if `url` lacks a scheme or host.
    fn of(url: &str, pod: Option<SocketAddr>, mut limits: PoolLimits) -> Option<Self> {
        let parsed = url.parse::<Uri>().ok()?;
        let scheme = parsed.scheme()?;
        let authority = parsed.authority()?;
        // The `Host` header omits a default port, as in other clients.
        let is_default_port = matches!(
            (scheme.as_str(), authority.port_u16()),
            (_, None) | ("http", Some(80)) | ("https", Some(443))
        );
        let host = match authority.port_u16().filter(|_| !is_default_port) {
            Some(port) => format!("{}:{port}", authority.host()),
            None => authority.host().to_owned(),
        };
        if scheme.as_str() == "http" {
            limits.idle = limits.idle.min(IDLE_PLAINTEXT);
        }
        Some(Self {
            pod,
            ca_file: None,
            host: HeaderValue::try_from(host).ok()?,
            uri: Uri::builder()
                .scheme(scheme.clone())
                .authority(authority.clone())
                .path_and_query("/")
                .build()
                .ok()?,
            limits,
            idle: Mutex::default(),
        })
    }

    fn take(&self) -> Option<Box<Http1Connection>> {
        let mut idle = self.idle.lock();
        let last = idle.pop()?;
        if !self.is_expired(&last, Instant::now()) {
            return Some(last.connection);
        }
        // Those before it are older still.
        let mut expired = std::mem::take(&mut *idle);
        drop(idle);
        expired.push(last);
        expired.into_iter().for_each(|idle| idle.connection.end());
        None
    }

    fn return_to_pool(&self, mut connection: Box<Http1Connection>) {
        if !connection.is_idle() {
            return;
        }
        let since = Instant::now();
        let mut idle = self.idle.lock();
        if idle.len() < self.limits.idle_max {
            idle.push(Idle { connection, since });
            return;
        }
        drop(idle);
        connection.end();
    }

    fn is_expired(&self, idle: &Idle, now: Instant) -> bool {
        now.saturating_duration_since(idle.since) >= self.limits.idle
    }
}

/// Returns the request target: the URL's path and query.
fn target(url: String, path: usize) -> Option<Uri> {
    let mut bytes = Bytes::from(url);
    bytes.advance(path.min(bytes.len()));
    if bytes.is_empty() {
        return Some(Uri::from_static("/"));
    }
    let mut parts = http::uri::Parts::default();
    parts.path_and_query = Some(http::uri::PathAndQuery::from_maybe_shared(bytes).ok()?);
    Uri::from_parts(parts).ok()
}

fn request(origin: &Origin, target: Uri, outgoing: Outgoing) -> FullRequest {
    let mut request = Request::new(Full::new(outgoing.body));
    *request.method_mut() = outgoing.method;
    *request.uri_mut() = target;
    *request.headers_mut() = outgoing.headers;
    let host = request.headers_mut().entry(header::HOST);
    host.or_insert_with(|| origin.host.clone());
    request
}

/// Gives a request the form that its connection needs: an absolute URL and the proxy's credentials
/// for a proxy (RFC 9112 §3.2.2), and neither for an origin.
fn address_to(proxy: Option<&Intercept>, origin: &Origin, request: &mut FullRequest) -> Option<()> {
    let mut parts = proxy.map_or_else(Default::default, |_| origin.uri.clone().into_parts());
    parts.path_and_query = request.uri().path_and_query().cloned();
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    match proxy.and_then(Intercept::basic_auth) {
        Some(credentials) => request
            .headers_mut()
            .insert(header::PROXY_AUTHORIZATION, credentials.clone()),
        None => request.headers_mut().remove(header::PROXY_AUTHORIZATION),
    };
    Some(())
}

/// A response whose body is unread. Reading it to the end returns the connection to the pool;
/// dropping it earlier closes the connection.
pub(super) struct Reply {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    body: Incoming,
    /// `None` once the body has ended or failed.
    connection: Option<Box<Http1Connection>>,
    origin: Arc<Origin>,
}

impl Reply {
    fn new(
        response: http::Response<Incoming>,
        connection: Box<Http1Connection>,
        origin: Arc<Origin>,
    ) -> Self {
        let (head, body) = response.into_parts();
        let mut reply = Self {
            status: head.status,
            headers: head.headers,
            body,
            connection: Some(connection),
            origin,
        };
        reply.end_if_read();
        reply
    }

    /// The next bytes of the body; `None` at its end.
    pub async fn data(&mut self) -> Option<Result<Bytes, hyper::Error>> {
        loop {
            let connection = self.connection.as_mut()?;
            match connection.frame(&mut self.body).await {
                Some(Ok(frame)) => {
                    self.end_if_read();
                    // Trailers are ignored.
                    if let Ok(data) = frame.into_data() {
                        return Some(Ok(data));
                    }
                }
                Some(Err(error)) => {
                    self.connection = None;
                    return Some(Err(error));
                }
                None => {
                    self.end();
                    return None;
                }
            }
        }
    }

    /// Discards the body. If it has fully arrived, the connection is reused.
    pub fn discard(mut self) {
        for _ in 0..DISCARD_FRAMES_MAX {
            if !matches!(self.data().now_or_never(), Some(Some(Ok(_)))) {
                return;
            }
        }
    }

    fn end_if_read(&mut self) {
        if self.body.is_end_stream() {
            self.end();
        }
    }

    fn end(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.origin.return_to_pool(connection);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dial::{Rule, connect};
    use std::sync::atomic::AtomicUsize;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::Notify;

    const TIMEOUT: Duration = Duration::from_secs(60);
    const HI: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi";

    /// What a server does with one request.
    #[derive(Clone, Copy)]
    enum Step {
        /// Sends this response, and waits for the next request.
        Respond(&'static str),
        /// Sends this response, and closes the connection.
        RespondAndClose(&'static str),
    }

    /// A server that follows a script, and repeats its last step.
    struct Server {
        url: String,
        /// Closes one idle connection.
        hang_up: Arc<Notify>,
        /// Connections that were opened, requests that came, connections that
        /// the mesh closed.
        counts: [Arc<AtomicUsize>; 3],
    }

    async fn server(script: &'static [Step]) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/a", listener.local_addr().unwrap());
        let counts = [(); 3].map(|()| Arc::new(AtomicUsize::new(0)));
        let [opened, requests, closed] = counts.clone();
        let hang_up = Arc::new(Notify::new());
        let hang_up_signal = Arc::clone(&hang_up);
        tokio::spawn(async move {
            loop {
                let (mut socket, _) = listener.accept().await.unwrap();
                opened.fetch_add(1, Ordering::SeqCst);
                let requests = Arc::clone(&requests);
                let closed = Arc::clone(&closed);
                let hang_up_signal = Arc::clone(&hang_up_signal);
                tokio::spawn(async move {
                    let mut request = Vec::new();
                    loop {
                        let read = tokio::select! {
                            read = socket.read_buf(&mut request) => read,
                            () = hang_up_signal.notified() => return,
                        };
                        if !read.is_ok_and(|read| read > 0) {
                            closed.fetch_add(1, Ordering::SeqCst);
                            return;
                        }
                        if !request.ends_with(b"\r\n\r\n") {
                            continue;
                        }
                        request.clear();
                        let nth = requests.fetch_add(1, Ordering::SeqCst);
                        let (text, is_last) = match script[nth.min(script.len() - 1)] {
                            Step::Respond(text) => (text, false),
                            Step::RespondAndClose(text) => (text, true),
                        };
                        socket.write_all(text.as_bytes()).await.unwrap();
                        if is_last {
                            return;
                        }
                    }
                });
            }
        });
        Server {
            url,
            hang_up,
            counts,
        }
    }

    impl Server {
        fn opened(&self) -> usize {
            self.counts[0].load(Ordering::SeqCst)
        }

        fn requests(&self) -> usize {
            self.counts[1].load(Ordering::SeqCst)
        }

        fn closed(&self) -> usize {
            self.counts[2].load(Ordering::SeqCst)
        }
    }

    fn pool(limits: PoolLimits) -> Pool {
        let allow = Arc::new(Allow::new(vec![Rule::Loopback]));
        let connector =
            connect::connector(Arc::clone(&allow), TIMEOUT, connect::HttpVersion::Http1).unwrap();
        Pool::new(connector, allow, limits)
    }

    impl Pool {
        async fn get(&self, url: &str) -> Result<Reply, Error> {
            let request = self.send_pooled(url.to_owned(), Outgoing::default());
            tokio::time::timeout(TIMEOUT, request).await.unwrap()
        }

        async fn read(&self, url: &str) -> String {
            read_text(self.get(url).await.unwrap()).await
        }

        fn idle(&self, url: &str) -> usize {
            let (origin, _) = self.origin(url, None, None).unwrap();
            origin.idle.lock().len()
        }
    }

    async fn read_text(mut reply: Reply) -> String {
        let mut text = Vec::new();
        while let Some(data) = reply.data().await {
            text.extend_from_slice(&data.unwrap());
        }
        String::from_utf8(text).unwrap()
    }

    async fn until(condition: impl Fn() -> bool) {
        let waiting = async {
            while !condition() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, waiting).await.unwrap();
    }

    #[tokio::test]
    async fn one_connection_takes_one_request_after_another() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        for _ in 0..3 {
            assert_eq!(pool.read(&server.url).await, "hi");
            assert_eq!(pool.idle(&server.url), 1);
        }
        assert_eq!((server.opened(), server.requests()), (1, 3));
    }

    #[tokio::test]
    async fn a_body_in_chunks_is_read_to_its_end_and_the_connection_kept() {
        const CHUNKS: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n4\r\n you\r\n0\r\n\r\n";
        const EMPTY: &str = "HTTP/1.1 204 No Content\r\n\r\n";
        let server = server(&[
            Step::Respond(CHUNKS),
            Step::Respond(EMPTY),
            Step::Respond(HI),
        ])
        .await;
        let pool = pool(PoolLimits::default());
        for expected in ["hi you", "", "hi"] {
            assert_eq!(pool.read(&server.url).await, expected);
        }
        assert_eq!(server.opened(), 1);
    }

    #[tokio::test]
    async fn calls_at_the_same_time_have_a_connection_each() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        let (one, other) = tokio::join!(pool.get(&server.url), pool.get(&server.url));
        assert_eq!(read_text(one.unwrap()).await, "hi");
        assert_eq!(read_text(other.unwrap()).await, "hi");
        assert_eq!((server.opened(), pool.idle(&server.url)), (2, 2));
    }

    #[tokio::test]
    async fn an_agent_that_closes_after_each_answer_is_called_anew_each_time() {
        const LAST: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nhi";
        const UNTIL_CLOSED: &str = "HTTP/1.1 200 OK\r\n\r\nhi";
        for response in [LAST, UNTIL_CLOSED] {
            let server = server(Vec::leak(vec![Step::RespondAndClose(response)])).await;
            let pool = pool(PoolLimits::default());
            for calls in 1..4 {
                assert_eq!(pool.read(&server.url).await, "hi");
                assert_eq!(pool.idle(&server.url), 0, "{response:?}");
                assert_eq!(server.opened(), calls);
            }
        }
    }

    #[tokio::test]
    async fn a_request_on_a_connection_that_was_closed_meanwhile_is_sent_on_a_new_one() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        assert_eq!(pool.read(&server.url).await, "hi");
        server.hang_up.notify_one();
        let (origin, _) = pool.origin(&server.url, None, None).unwrap();
        until(|| {
            origin
                .idle
                .lock()
                .iter_mut()
                .all(|i| i.connection.is_over())
        })
        .await;
        assert_eq!(pool.idle(&server.url), 1);
        assert_eq!(pool.read(&server.url).await, "hi");
        assert_eq!((server.opened(), server.requests()), (2, 2));
    }

    #[tokio::test]
    async fn a_request_that_was_sent_is_not_sent_again() {
        let server = server(&[Step::Respond(HI), Step::RespondAndClose("")]).await;
        let pool = pool(PoolLimits::default());
        assert_eq!(pool.read(&server.url).await, "hi");
        let failed = pool.get(&server.url).await;
        assert!(matches!(failed, Err(Error::Broken(_))));
        assert_eq!((server.opened(), server.requests()), (1, 2));
    }

    #[tokio::test]
    async fn a_partly_read_response_closes_its_connection() {
        const PART: &str = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhi";
        let server = server(&[Step::Respond(PART), Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        let mut reply = pool.get(&server.url).await.unwrap();
        assert_eq!(reply.data().await.unwrap().unwrap(), "hi");
        reply.discard();
        assert_eq!(pool.idle(&server.url), 0);
        until(|| server.closed() == 1).await;
        assert_eq!(pool.read(&server.url).await, "hi");
        assert_eq!(server.opened(), 2);
    }

    #[tokio::test]
    async fn discarding_a_complete_response_keeps_its_connection() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        pool.get(&server.url).await.unwrap().discard();
        assert_eq!(pool.idle(&server.url), 1);
    }

    #[tokio::test]
    async fn a_call_that_is_given_up_closes_its_connection() {
        let server = server(&[Step::Respond(HI), Step::Respond("")]).await;
        let pool = pool(PoolLimits::default());
        assert_eq!(pool.read(&server.url).await, "hi");
        let mut call = Box::pin(pool.get(&server.url));
        assert!((&mut call).now_or_never().is_none());
        until(|| server.requests() == 2).await;
        drop(call);
        until(|| server.closed() == 1).await;
        assert_eq!((server.opened(), pool.idle(&server.url)), (1, 0));
    }

    #[tokio::test]
    async fn idle_connections_are_limited() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits {
            idle_max: 1,
            ..PoolLimits::default()
        });
        let mut replies = Vec::new();
        for _ in 0..3 {
            replies.push(pool.get(&server.url).await.unwrap());
        }
        for reply in replies {
            read_text(reply).await;
        }
        assert_eq!(pool.idle(&server.url), 1);
        until(|| server.closed() == 2).await;
    }

    #[tokio::test]
    async fn a_connection_that_was_kept_too_long_is_not_used() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits {
            idle: Duration::ZERO,
            ..PoolLimits::default()
        });
        for _ in 0..2 {
            assert_eq!(pool.read(&server.url).await, "hi");
        }
        until(|| server.closed() == 1).await;
        assert_eq!(server.opened(), 2);
    }

    #[tokio::test]
    async fn the_sweep_closes_only_idle_connections() {
        let used = server(&[Step::Respond(
            "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nh",
        )])
        .await;
        let unused = server(&[Step::Respond(HI)]).await;
        let gone = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        let reply = pool.get(&used.url).await.unwrap();
        for server in [&unused, &gone] {
            assert_eq!(pool.read(&server.url).await, "hi");
        }
        // A connection that the agent has closed is removed before its idle timeout.
        assert_eq!(pool.idle(&gone.url), 1);
        gone.hang_up.notify_one();
        until(|| {
            pool.origins.sweep(Instant::now());
            pool.origins.0.read().len() == 2
        })
        .await;
        assert_eq!(pool.idle(&unused.url), 1);
        pool.origins
            .sweep(Instant::now() + PoolLimits::default().idle);
        assert_eq!(pool.origins.0.read().len(), 1);
        until(|| unused.closed() == 1).await;
        assert_eq!(used.closed(), 0);
        drop(reply);
        until(|| used.closed() == 1).await;
    }

    #[tokio::test]
    async fn a_pod_is_called_in_place_of_its_service_unless_its_address_is_denied() {
        let server = server(&[Step::Respond(HI)]).await;
        let pool = pool(PoolLimits::default());
        let send = |pod: &str| {
            let outgoing = Outgoing {
                pod: Some(pod.parse().unwrap()),
                ..Outgoing::default()
            };
            pool.send_pooled("http://planner.invalid/".to_owned(), outgoing)
        };
        let address = server.url.split('/').nth(2).unwrap();
        assert_eq!(read_text(send(address).await.unwrap()).await, "hi");
        assert!(matches!(send("10.0.0.1:80").await, Err(Error::Egress(_))));
    }

    #[tokio::test]
    async fn a_tls_handshake_that_hangs_is_a_failure_to_connect() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let allow = Arc::new(Allow::new(vec![Rule::Loopback]));
        let timeout = Duration::from_millis(50);
        let connector =
            connect::connector(Arc::clone(&allow), timeout, connect::HttpVersion::Http1);
        let pool = Pool::new(connector.unwrap(), allow, PoolLimits::default());
        let failed = pool
            .get(&format!("https://{}/", silent.local_addr().unwrap()))
            .await;
        assert!(matches!(failed, Err(Error::Connect(_))));
    }

    #[tokio::test]
    async fn a_denied_origin_is_not_cached() {
        let allow = Arc::new(Allow::default());
        let connector =
            connect::connector(Arc::clone(&allow), TIMEOUT, connect::HttpVersion::Http1).unwrap();
        let pool = Pool::new(connector, allow, PoolLimits::default());
        for _ in 0..2 {
            let failed = pool.get("http://127.0.0.1:9/x").await;
            assert!(matches!(
                failed,
                Err(Error::Egress(EgressError::Address(_)))
            ));
        }
        for url in ["ftp://agent.example/", "agent.example", "/x", ""] {
            let failed = pool.get(url).await;
            assert!(
                matches!(failed, Err(Error::Egress(EgressError::Url(_)))),
                "{url}"
            );
        }
        assert!(pool.origins.0.read().is_empty());
    }

    #[test]
    fn a_url_becomes_host_and_path_as_clients_write_them() {
        for (url, host, path) in [
            ("http://h", "h", "/"),
            ("http://h:80/", "h", "/"),
            ("https://h:443/a/b", "h", "/a/b"),
            ("https://h:80/a?b=/c", "h:80", "/a?b=/c"),
            ("http://h:8080?x=http://y", "h:8080", "/?x=http://y"),
            ("http://[::1]:81/a#f", "[::1]:81", "/a"),
        ] {
            let origin = Origin::of(url, None, PoolLimits::default()).unwrap();
            assert_eq!(origin.host, host, "{url}");
            let target = target(url.to_owned(), authority_range(url).end).unwrap();
            assert_eq!(target.to_string(), path, "{url}");
        }
        assert!(target("http://h/ ".to_owned(), 8).is_none());
    }
}
