//! The HTTP handler: decodes a request, runs it through the exchange and encodes the response.
//! The rules it shares with the Spin gateway are in `kgents_codecs::ingress`.

mod body;
pub mod console;
mod gateways;
mod grpc;
pub mod login;
mod mcp;
mod mcp_context;
mod metrics;
pub mod peers;
mod readiness;
pub mod seen_gateways;

pub use gateways::respond_in_lines;
pub use metrics::metrics;
pub use readiness::ReflexStatus;

use crate::heartbeat::{with_heartbeats, with_keep_alives};
use crate::serve::{accept_connections, close_after};
use crate::shutdown::Shutdown;
use crate::tls::{Connection, Tls};
use crate::when_woken::WhenWoken;
use body::BodyError::{Broken, TooLong};
use body::{drain, read_limited};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use kgents_authorization::PolicyStore;
use kgents_codecs::ingress::{self, UnaryReply};
use kgents_codecs::reply::EVENT_STREAM;
use kgents_codecs::{
    Address, Encoded, ReplyBinding, ReplyShape, RequestHead, exchange_wire, passthrough,
};
use kgents_exchange::{EventStream, Exchange, InboundCall, Peer, Reply, ReplyBody};
use kgents_ports::boxed::pin_in_place;
use kgents_types::{Call, Failure, FailureKind, ReplyHead, Target};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::net::TcpListener;

/// A buffered or streamed response body.
pub type Body =
    Either<Full<Bytes>, StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

/// The body of a call: as it arrives, or as a standby has read it.
pub type RequestBody = Either<Incoming, Full<Bytes>>;

/// The OAuth authorization server that MCP clients are pointed to.
#[derive(Clone, Debug)]
pub struct OAuth {
    /// Its issuer URL.
    pub issuer: String,
    /// The scopes that clients should request.
    pub scopes: Vec<String>,
}

/// Serves the HTTP requests of one listener.
#[derive(Clone)]
pub struct HttpHandler {
    /// Runs every decoded call.
    pub exchange: Exchange,
    /// For `/readyz`.
    pub policies: Arc<PolicyStore>,
    /// For `/readyz`; `None` where reflexes are only replicated.
    pub reflex_status: Option<Arc<dyn Fn() -> ReflexStatus + Send + Sync>>,
    /// For `/readyz`: why the database cannot be used.
    pub database_problem: Option<Arc<dyn Fn() -> Option<&'static str> + Send + Sync>>,
    /// Largest request body, in bytes.
    pub body_max: usize,
    /// The configured public URL. Without one, the `Host` header is used.
    pub public_url: Option<String>,
    /// The listener's own URL, for callers that send no `Host`.
    pub listen_url: String,
    /// Whether direct callers are refused, so that all must come through a gateway.
    pub gateway_only: bool,
    /// The gateways that have called recently.
    pub gateways: Arc<seen_gateways::SeenGateways>,
    /// The MCP endpoint.
    pub mcp: kgents_mcp::Endpoint,
    /// An external OAuth server that issues tokens for the mesh.
    pub oauth: Option<OAuth>,
    /// Serves sidecars.
    pub sidecars: Option<Arc<dyn peers::Routes>>,
    /// In a sidecar: the agent that requests to `/` are for.
    pub agent: Option<String>,
    /// The files of the web console.
    pub console: Option<console::Files>,
    /// Serves single sign-on and OAuth redirects.
    pub login: Option<Arc<dyn login::Routes>>,
}

/// Selects the handler for a request, and may modify the request.
pub type Select = Arc<dyn Fn(&mut Request<Incoming>) -> Arc<HttpHandler> + Send + Sync>;

/// Marks a request as the last of its connection. [`Select`] may put it into the extensions.
#[derive(Clone, Copy, Debug)]
pub struct LastRequest;

impl LastRequest {
    /// Marks a request, unless it is from a standby or sidecar. Those repeat a request that crosses
    /// the close of their connection.
    pub fn mark(request: &mut Request<Incoming>) {
        if !request.uri().path().starts_with(peers::SIDECAR_PREFIX) {
            request.extensions_mut().insert(Self);
        }
    }
}

impl HttpHandler {
    /// Serves `listener` until its `shutdown`, and until the requests in flight have ended.
    ///
    /// The future is boxed so that the request path is compiled in this crate, fully optimised,
    /// and not again in each binary.
    pub fn serve(
        select: Select,
        listener: TcpListener,
        tls: Option<Arc<dyn Tls>>,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, ()> {
        let dismissed = shutdown.dismissed.clone();
        Box::pin(accept_connections(
            listener,
            tls,
            shutdown,
            move |mut request, remote| {
                if let Some(ip) = seen_gateways::take_address(request.headers_mut(), remote.ip()) {
                    request.extensions_mut().insert(ip);
                }
                peers::restrict_forwarded(&mut request);
                if dismissed.as_ref().is_some_and(|it| it.contains(remote)) {
                    LastRequest::mark(&mut request);
                }
                let handler = select(&mut request);
                let is_last = request.extensions().get::<LastRequest>().is_some();
                let version = request.version();
                // Boxed, since a connection would keep room for it while it is idle or streams.
                WhenWoken::new(pin_in_place(|| async move {
                    let mut response = handler.dispatch_by_path(request).await;
                    if is_last {
                        close_after(&mut response, version);
                    }
                    response
                }))
            },
        ))
    }

    /// Answers one request.
    async fn dispatch_by_path(&self, request: Request<Incoming>) -> Response<Body> {
        if let Some(refusal) = peers::refusal(self, &request) {
            return refusal;
        }
        if let Some(routes) = &self.sidecars
            && request.uri().path().starts_with(peers::SIDECAR_PREFIX)
        {
            return Arc::clone(routes).answer(self, request).await;
        }
        if let Some(routes) = &self.login
            && request.uri().path().starts_with(passthrough::LOGIN_PREFIX)
        {
            return pin_in_place(|| login::answer(self, &**routes, request)).await;
        }
        if let Some(page) = self
            .console
            .and_then(|files| console::answer(files, &request))
        {
            return page;
        }
        match request.uri().path() {
            ingress::HEALTH_PATH => text(StatusCode::OK, "ok\n"),
            ingress::READY_PATH if request.extensions().get::<LastRequest>().is_some() => text(
                StatusCode::SERVICE_UNAVAILABLE,
                "this replica is stopping\n",
            ),
            ingress::READY_PATH => self.ready(),
            exchange_wire::PATH => pin_in_place(|| gateways::answer(self, request)).await,
            // Agents post push notifications directly, not through a gateway.
            path if self.gateway_only
                && !passthrough::is_passed(path)
                && !path.starts_with(ingress::NOTIFICATIONS_PATH)
                && !gateways::is_from_gateway(self, &request) =>
            {
                refused(&gateway_required())
            }
            _ => self.decode_and_respond(request.map(Either::Left)).await,
        }
    }

    /// Answers a call in any protocol. It does not check the connection, or `gateway_only`.
    pub async fn decode_and_respond(&self, request: Request<RequestBody>) -> Response<Body> {
        if passthrough::is_passed(request.uri().path()) {
            return pin_in_place(|| mcp::answer(self, request)).await;
        }
        // Browsers cannot send gRPC, so it needs no origin check.
        if grpc::is_call(&request) {
            return pin_in_place(|| grpc::answer(self, request)).await;
        }
        let token = ingress::token(request.headers(), request.uri().path());
        let base_url = self.base_url(&request);
        let (parts, body) = request.into_parts();
        let head = RequestHead {
            method: &parts.method,
            path: parts.uri.path(),
            query: parts.uri.query(),
            headers: &parts.headers,
        };
        let peer = peers::peer(&parts.extensions);
        let is_small = ingress::is_small(head.path, body.size_hint().exact());
        // The limit for anonymous callers then suffices, so the caller is authenticated only once.
        let max = || {
            if is_small {
                ingress::body_bytes(self.body_max, false)
            } else {
                self.body_bytes(peer.as_ref(), token.as_deref(), head.path)
            }
        };
        let (mut call, shape) = ingress::read_request(head, max, |max| self.read(body, max)).await;
        match self.check_origin(token.as_deref(), &parts.headers, parts.uri.authority()) {
            Ok(()) => call.iter_mut().for_each(|call| self.address(call)),
            Err(failure) => call = Err(failure),
        }
        let reply = self
            .exchange
            .handle_inbound(InboundCall {
                call,
                token,
                peer,
                base_url,
            })
            .await;
        respond(reply, shape)
    }

    /// In a sidecar, sends a call that names no agent to its own.
    fn address(&self, call: &mut Call) {
        if let (Some(agent), Target::Mesh) = (&self.agent, &call.target) {
            call.target = Target::Agent(agent.clone());
        }
    }

    /// Checks the origin of an anonymous request. Anonymous access relies on network locality, which
    /// a foreign web page could exploit through a local browser (CSRF, DNS rebinding).
    fn check_origin(
        &self,
        token: Option<&str>,
        headers: &HeaderMap,
        authority: Option<&Authority>,
    ) -> Result<(), Failure> {
        let now = || self.exchange.clock.now_ms();
        let authority = authority.map(Authority::as_str);
        // Browsers always send a host.
        let may_be_browser = authority.is_some() || headers.contains_key(header::HOST);
        if !may_be_browser
            || token.is_some()
            || self.exchange.identity.identify(None, now()).is_err()
        {
            return Ok(());
        }
        let checked = self.mcp.guard.check(headers, authority);
        checked.map_err(|error| Failure::new(FailureKind::Denied, error.to_string()))
    }

    /// Returns the body size limit, which is lower unless the request has valid credentials or a
    /// webhook secret.
    pub(super) fn body_bytes(&self, peer: Option<&Peer>, token: Option<&str>, path: &str) -> usize {
        let is_webhook = |secret| self.exchange.control.webhook_owner(secret).is_some();
        let is_authenticated = self.exchange.identify(peer, token).is_ok()
            || path
                .strip_prefix(ingress::NOTIFICATIONS_PATH)
                .is_some_and(is_webhook);
        ingress::body_bytes(ingress::path_bytes(self.body_max, path), is_authenticated)
    }

    /// Reads a body of at most `max` bytes. An oversized body is drained, within limits, before the
    /// failure is returned: closing a connection with unread data would lose the response.
    ///
    /// # Errors
    /// When it is too large, truncated or late.
    pub async fn read(
        &self,
        mut body: impl hyper::body::Body<Data = Bytes> + Unpin,
        max: usize,
    ) -> Result<Bytes, Failure> {
        match tokio::time::timeout(ingress::BODY_TIMEOUT, read_limited(&mut body, max)).await {
            Ok(Ok(whole)) => Ok(whole),
            Ok(Err(TooLong)) => {
                let _ = tokio::time::timeout(ingress::DRAIN_TIMEOUT, drain(&mut body)).await;
                Err(ingress::too_large(max))
            }
            Ok(Err(Broken)) => Err(ingress::body_truncated()),
            Err(_) => Err(ingress::body_timed_out()),
        }
    }

    /// Returns the URL at which this caller reaches the mesh, for the URLs in cards.
    pub(super) fn base_url<B>(&self, request: &Request<B>) -> Address {
        let host = request.headers().get(header::HOST);
        let host = host.and_then(|value| value.to_str().ok());
        let host = host.or_else(|| request.uri().authority().map(|a| a.as_str()));
        let mut url = ingress::base_url(self.public_url.as_deref(), host, &self.listen_url);
        let connection = peers::connection(request.extensions());
        if self.public_url.is_none()
            && matches!(connection, Connection::Tls | Connection::Mutual { .. })
        {
            url = url.replacen("http://", "https://", 1);
        }
        Address::for_client(url, request.headers())
    }

    /// The response of `/readyz`.
    pub fn ready(&self) -> Response<Body> {
        if let Some(problem) = self.database_problem.as_ref().and_then(|problem| problem()) {
            return text(StatusCode::SERVICE_UNAVAILABLE, problem);
        }
        if self.exchange.audit.is_unavailable() {
            let message = "the audit log cannot be written, so all requests are refused; run kgents audit \
                 verify\n";
            return text(StatusCode::SERVICE_UNAVAILABLE, message);
        }
        let reflexes = self.reflex_status.as_ref().map(|status| status());
        let (status, message) =
            readiness::of(&self.policies.status(), &reflexes.unwrap_or_default());
        text(status, &message)
    }
}

/// The failure for a direct caller of a mesh that serves only gateways.
pub(super) fn gateway_required() -> Failure {
    let message =
        "this mesh has no public listener; it serves only /v1/exchange and /mcp, for gateways";
    Failure::new(FailureKind::UnknownMethod, message)
        .hint("it was started with `--gateway-only` or `--spin`; call its gateway instead")
}

/// Encodes a reply in the request's protocol binding.
fn respond(reply: Reply, shape: ReplyShape) -> Response<Body> {
    let head = reply.head;
    match reply.body {
        ReplyBody::Once(result) => match shape.once(result.as_ref()) {
            UnaryReply::Whole(encoded) => whole(&head, encoded),
            UnaryReply::Event(event) => {
                streamed(&head, EVENT_STREAM, stream::iter([event]).boxed())
            }
        },
        ReplyBody::Events(events) => {
            let heartbeat = shape.heartbeat();
            let activity = events.activity();
            let chunks = with_keep_alives(framed(events, shape), heartbeat.clone(), activity);
            let chunks = with_heartbeats(chunks, heartbeat, ingress::HEARTBEAT_AFTER);
            streamed(&head, EVENT_STREAM, chunks)
        }
    }
}

/// Builds a response with a buffered body.
pub fn whole(head: &ReplyHead, encoded: Encoded) -> Response<Body> {
    let headers = ingress::unary_headers(head, &encoded);
    let mut response = Response::new(Either::Left(Full::new(encoded.body)));
    *response.status_mut() = encoded.status;
    *response.headers_mut() = headers;
    response
}

/// Builds a REST error response.
pub fn refused(failure: &Failure) -> Response<Body> {
    let shape = ReplyShape {
        binding: ReplyBinding::Rest,
        stream: false,
    };
    whole(&ReplyHead::default(), shape.unary(Err(failure)))
}

fn framed(events: EventStream, shape: ReplyShape) -> BoxStream<'static, Bytes> {
    stream::unfold((events, shape), |(mut events, shape)| async move {
        let event = events.next().await?;
        let bytes = shape.event(event.as_ref());
        Some((bytes, (events, shape)))
    })
    .boxed()
}

/// Builds a response with a streamed body.
pub(super) fn streamed(
    head: &ReplyHead,
    content_type: &'static str,
    chunks: BoxStream<'static, Bytes>,
) -> Response<Body> {
    let frames = chunks.map(|chunk| Ok(Frame::data(chunk))).boxed();
    let mut response = Response::new(Either::Right(StreamBody::new(frames)));
    *response.headers_mut() = ingress::stream_headers(head, content_type);
    response
}

/// A JSON document.
pub fn json(value: &serde_json::Value) -> Response<Body> {
    let mut response = text(StatusCode::OK, &format!("{value}\n"));
    let content_type = HeaderValue::from_static("application/json");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Builds a plain-text response.
pub fn text(status: StatusCode, message: &str) -> Response<Body> {
    whole(&ReplyHead::default(), ingress::plain(status, message))
}
