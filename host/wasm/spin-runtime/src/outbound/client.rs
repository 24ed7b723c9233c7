//! The HTTP client for guests: connection pool, TLS, and the three timeouts that a guest may
//! set.

use std::error::Error as StdError;
use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kgents_http_client::{Roots, client_config};
use tokio::time::Sleep;
use tower_service::Service;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use crate::error::RunError;

/// Default for each of the three timeouts, as in Spin. The component's timeout usually fires first.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

/// Idle connections kept per host, sized for many concurrent guests.
const IDLE_PER_HOST: usize = 512;

/// How long an idle connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Limits on the size and the number of response headers.
const HEAD_BYTES_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 256;

tokio::task_local! {
    /// The current request's connect timeout. It is task-local because hyper's client has no
    /// per-request options.
    static CONNECT_TIMEOUT: Duration;
}

/// Sends requests over HTTP/1.1, or HTTP/2 if ALPN negotiates it.
#[derive(Clone)]
pub(crate) struct Client {
    inner: legacy::Client<ConnectTimeout<HttpsConnector<HttpConnector<Resolver>>>, WasiBody>,
}

impl Client {
    /// Creates a client. With `tls` it loads the system's root certificates; without, it trusts none.
    pub(crate) fn new(tls: bool) -> Result<Self, RunError> {
        let mut http = HttpConnector::new_with_resolver(Resolver(GaiResolver::new()));
        http.enforce_http(false);
        http.set_nodelay(true);
        let roots = if tls { Roots::System } else { Roots::Empty };
        let https = HttpsConnectorBuilder::new()
            .with_tls_config(client_config(roots).map_err(RunError::Roots)?)
            .https_or_http()
            .enable_http1()
            .enable_http2()
            .wrap_connector(http);
        let inner = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_PER_HOST)
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .http1_max_buf_size(HEAD_BYTES_MAX)
            .http1_max_headers(HEADERS_MAX)
            .http2_max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
            .build(ConnectTimeout(https));
        Ok(Self { inner })
    }

    /// Sends a request and waits for the response headers.
    pub(crate) async fn send(
        &self,
        request: Request<WasiBody>,
        options: RequestOptions,
    ) -> Result<Response<WasiBody>, Error> {
        let connect = options.connect_timeout.unwrap_or(DEFAULT_TIMEOUT);
        let pending_response = CONNECT_TIMEOUT.scope(connect, self.inner.request(request));
        let response: Response<Incoming> = first_byte(options, pending_response)
            .await?
            .map_err(|error| to_wasi_error(&error))?;
        Ok(response.map(|body| between_bytes(options, body.map_err(Error::Hyper))))
    }
}

/// Waits for response headers, up to the guest's first-byte timeout.
pub(super) async fn first_byte<T>(
    options: RequestOptions,
    pending_response: impl Future<Output = T>,
) -> Result<T, Error> {
    let timeout = options.first_byte_timeout.unwrap_or(DEFAULT_TIMEOUT);
    tokio::time::timeout(timeout, pending_response)
        .await
        .map_err(|_| Error::ConnectionReadTimeout)
}

/// Applies the guest's between-bytes timeout to a response body.
pub(super) fn between_bytes(
    options: RequestOptions,
    body: impl Body<Data = Bytes, Error = Error> + Send + 'static,
) -> WasiBody {
    let timeout = options.between_bytes_timeout.unwrap_or(DEFAULT_TIMEOUT);
    IdleTimeoutBody {
        body: Some(Box::pin(body)),
        timeout,
        waiting: None,
    }
    .boxed_unsync()
}

struct IdleTimeoutBody<B> {
    /// Dropped on timeout, which closes the connection.
    body: Option<Pin<Box<B>>>,
    timeout: Duration,
    /// The timer for the pending frame.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl<B: Body<Data = Bytes, Error = Error>> Body for IdleTimeoutBody<B> {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let this = &mut *self;
        let Some(body) = &mut this.body else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(frame) = body.as_mut().poll_frame(cx) {
            this.waiting = None;
            return Poll::Ready(frame);
        }
        let timeout = this.timeout;
        let waiting = this
            .waiting
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        ready!(waiting.as_mut().poll(cx));
        this.body = None;
        Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.body
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), |body| body.size_hint())
    }
}

/// A connector that applies the current request's connect timeout.
#[derive(Clone)]
struct ConnectTimeout<C>(C);

impl<C> Service<Uri> for ConnectTimeout<C>
where
    C: Service<Uri>,
    C::Future: Send + 'static,
    C::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    type Response = C::Response;
    type Error = Box<dyn StdError + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<C::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // Read the task-local now. If a pooled connection serves the request first, hyper
        // finishes this one in a background task.
        let timeout = CONNECT_TIMEOUT
            .try_with(|connect| *connect)
            .unwrap_or(DEFAULT_TIMEOUT);
        let connecting = self.0.call(uri);
        Box::pin(async move {
            match tokio::time::timeout(timeout, connecting).await {
                Ok(connected) => connected.map_err(Into::into),
                Err(_) => Err(ConnectTimedOut.into()),
            }
        })
    }
}

/// A resolver whose errors can be identified as DNS failures.
#[derive(Clone)]
struct Resolver(GaiResolver);

impl Service<Name> for Resolver {
    type Response = <GaiResolver as Service<Name>>::Response;
    type Error = DnsFailure;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DnsFailure>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), DnsFailure>> {
        self.0.poll_ready(cx).map_err(DnsFailure)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolving = self.0.call(name);
        Box::pin(async move { resolving.await.map_err(DnsFailure) })
    }
}

/// The connect timeout elapsed.
#[derive(Debug)]
struct ConnectTimedOut;

impl fmt::Display for ConnectTimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("connection timed out")
    }
}

impl StdError for ConnectTimedOut {}

/// A host name did not resolve.
#[derive(Debug)]
struct DnsFailure(io::Error);

impl fmt::Display for DnsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot resolve the host name")
    }
}

impl StdError for DnsFailure {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&self.0)
    }
}

/// Maps a client error to the wasi:http error that the guest sees.
fn to_wasi_error(error: &legacy::Error) -> Error {
    tracing::debug!(error = ?error, "a guest's outbound request failed");
    let mut cause: Option<&(dyn StdError + 'static)> = Some(error);
    while let Some(error) = cause {
        if error.is::<ConnectTimedOut>() {
            return Error::ConnectionTimeout;
        }
        if error.is::<DnsFailure>() {
            return Error::DnsError {
                rcode: Some("address not available".to_owned()),
                info_code: Some(0),
            };
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref`.
        if let Some(error) = error.downcast_ref::<io::Error>()
            && error
                .get_ref()
                .is_some_and(|inner| inner.is::<rustls::Error>())
        {
            return Error::TlsProtocolError;
        }
        if let Some(error) = error.downcast_ref::<hyper::Error>()
            && error.is_parse_too_large()
        {
            return Error::HttpResponseHeaderSectionSize(None);
        }
        if let Some(error) = error.downcast_ref::<Error>()
            && let Error::HttpProtocolError = error
        {
            return Error::HttpProtocolError;
        }
        cause = error.source();
    }
    if error.is_connect() {
        Error::ConnectionRefused
    } else {
        Error::HttpProtocolError
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::Empty;
    use tokio::net::TcpListener;

    fn request(url: &str) -> Request<WasiBody> {
        let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
        Request::get(url).body(body).unwrap()
    }

    fn timeout(each: Duration) -> RequestOptions {
        RequestOptions {
            connect_timeout: Some(each),
            first_byte_timeout: Some(each),
            between_bytes_timeout: Some(each),
        }
    }

    #[tokio::test]
    async fn a_closed_port_gives_connection_refused() {
        let port = kgents_free_port::free_port();
        let client = Client::new(false).unwrap();
        let sent = client.send(
            request(&format!("http://127.0.0.1:{port}/")),
            RequestOptions::default(),
        );
        let error = sent.await.map(|_| ()).unwrap_err();
        assert!(matches!(error, Error::ConnectionRefused), "{error:?}");
    }

    #[tokio::test]
    async fn a_silent_host_hits_the_first_byte_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let client = Client::new(false).unwrap();
        let options = RequestOptions {
            first_byte_timeout: Some(Duration::from_millis(50)),
            ..timeout(Duration::from_secs(60))
        };
        let sent = client.send(request(&url), options);
        let error = sent.await.map(|_| ()).unwrap_err();
        assert!(matches!(error, Error::ConnectionReadTimeout), "{error:?}");
    }

    #[tokio::test]
    async fn a_stalled_body_hits_the_between_bytes_timeout() {
        let pieces = stuck_after(vec![Bytes::from_static(b"one")]);
        let mut body = between_bytes(timeout(Duration::from_millis(50)), pieces);
        assert!(body.frame().await.unwrap().is_ok());
        let error = body.frame().await.unwrap().unwrap_err();
        assert!(matches!(error, Error::ConnectionReadTimeout), "{error:?}");
        assert!(body.frame().await.is_none());
    }

    /// Builds a body that yields these chunks and then hangs.
    fn stuck_after(pieces: Vec<Bytes>) -> impl Body<Data = Bytes, Error = Error> + Send + 'static {
        struct Stuck(Vec<Bytes>);
        impl Body for Stuck {
            type Data = Bytes;
            type Error = Error;
            fn poll_frame(
                mut self: Pin<&mut Self>,
                _: &mut Context<'_>,
            ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
                match self.0.pop() {
                    Some(piece) => Poll::Ready(Some(Ok(Frame::data(piece)))),
                    None => Poll::Pending,
                }
            }
        }
        Stuck(pieces)
    }
}
