//! A running application: routes each request to its trigger and returns the response.

mod load;

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::uri::Scheme;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body::Body;
use http_body_util::{BodyExt as _, Full, StreamBody};
use kgents_spin_app::{App, Router, StaticResponse};
use tempfile::TempDir;
use tokio::sync::{Semaphore, watch};
use wasmtime_wasi_http::{Error as WasiError, WasiBody};

use crate::body::RunnerBody;
use crate::component::{Call, Failure, IDLE_MAX, LoadedComponent};
use crate::error::RunError;
use crate::headers::{self, RouteInfo};
use crate::outbound::{self, CHAINED_CLIENT, Client, Dispatch};
use crate::settings::RunnerSettings;

/// Requests below this path are answered by the runner itself.
const WELL_KNOWN: &str = "/.well-known/spin/";

/// Limit on requests in flight, including those that wait for an instance.
const RUNNING_MAX: u32 = 1 << 20;

/// A body with a `Content-Length` up to this size is buffered before an instance is acquired.
const SHORT_BODY_BYTES: u64 = 64 * 1024;
/// Timeout for buffering such a body.
const SHORT_BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Default host of requests to the application itself.
const DEFAULT_SELF_HOST: &str = "localhost";

/// A running application. Cheap to clone.
#[derive(Clone)]
pub struct Runner {
    inner: Arc<Inner>,
}

/// The target of a trigger.
pub(crate) enum Handler {
    Component(Arc<LoadedComponent>),
    Static(StaticResponse),
}

pub(crate) struct Inner {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) router: Router,
    /// Indexed like the application's triggers.
    pub(crate) handlers: Vec<Handler>,
    /// Keyed by component id.
    pub(crate) components: BTreeMap<String, Arc<LoadedComponent>>,
    pub(crate) client: Client,
    pub(crate) origin: Option<String>,
    pub(crate) running: Arc<Semaphore>,
    pub(crate) stop: watch::Sender<bool>,
    /// The folders of static files, deleted on drop.
    pub(crate) _files: Vec<TempDir>,
    /// A weak reference to `self`, which guests use for outbound requests.
    pub(crate) this: Weak<dyn Dispatch>,
}

impl Runner {
    /// Loads an application: compiles and links its components, and opens its stores. Problems
    /// are reported here, not on the first request. Must be called within a Tokio runtime.
    pub async fn new(app: App, settings: RunnerSettings) -> Result<Self, RunError> {
        let inner = load::load(app, settings).await?;
        tokio::spawn(prune(Arc::downgrade(&inner)));
        Ok(Self { inner })
    }

    /// Handles a request from `client`. Failures become responses: 400 without a host, 404 without
    /// a route, 500 if the component fails (no body, as in Spin), 503 at capacity and 504 on timeout.
    ///
    /// The component's timeout applies until the response headers, and then to each gap between
    /// body frames, so an active stream can run indefinitely. It does not count waits for a thread.
    ///
    /// Dropping the future or the response body cancels the component.
    pub async fn answer<B>(&self, request: Request<B>, client: SocketAddr) -> Response<RunnerBody>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn StdError + Send + Sync>>,
    {
        let request = request.map(|body| {
            let to_wasi_error = |error: B::Error| {
                let error = error.into();
                tracing::debug!(%error, "cannot read the request body");
                WasiError::HttpProtocolError
            };
            body.map_err(to_wasi_error).boxed_unsync()
        });
        self.inner.route(request, client, 0).await
    }

    /// Name of the application.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Shuts down gracefully: answers new requests with 503, waits up to `grace` for those in
    /// flight, then cancels the rest. Returns how many were cancelled.
    pub async fn close(&self, grace: Duration) -> u32 {
        let running = &self.inner.running;
        let closed = tokio::time::timeout(grace, running.acquire_many(RUNNING_MAX)).await;
        let stopped = match closed {
            Ok(_) => 0,
            Err(_) => RUNNING_MAX.saturating_sub(available_permits(running)),
        };
        running.close();
        self.inner.stop.send_replace(true);
        self.inner.prune(Duration::ZERO);
        stopped
    }
}

fn available_permits(semaphore: &Semaphore) -> u32 {
    u32::try_from(semaphore.available_permits()).unwrap_or(u32::MAX)
}

/// Periodically drops expired idle instances, until the runner is dropped.
async fn prune(inner: Weak<Inner>) {
    loop {
        tokio::time::sleep(IDLE_MAX / 2).await;
        match inner.upgrade() {
            Some(inner) => inner.prune(IDLE_MAX),
            None => return,
        }
    }
}

impl Inner {
    /// Creates the semaphore that counts requests in flight.
    pub(crate) fn running() -> Arc<Semaphore> {
        Arc::new(Semaphore::new(RUNNING_MAX as usize))
    }

    fn prune(&self, age: Duration) {
        for component in self.components.values() {
            component.idle.prune(age);
        }
    }

    async fn route(
        &self,
        mut request: Request<WasiBody>,
        client: SocketAddr,
        depth: u8,
    ) -> Response<RunnerBody> {
        // Only chained calls may use a `*.spin.internal` host.
        let host = request.headers().get(header::HOST);
        if host.is_some_and(|host| outbound::is_chained_host(host.as_bytes())) {
            request.headers_mut().remove(header::HOST);
        }
        let path = request.uri().path().to_owned();
        if let Some(name) = path.strip_prefix(WELL_KNOWN) {
            return self.well_known(name);
        }
        let Some(found) = self.router.matches(&path) else {
            return text_response(StatusCode::NOT_FOUND, "");
        };
        match self.handlers.get(found.trigger) {
            Some(Handler::Static(response)) => static_response(response),
            Some(Handler::Component(component)) => {
                let route_info = RouteInfo::matched(found);
                self.run(component, request, &route_info, client, depth)
                    .await
            }
            None => text_response(StatusCode::NOT_FOUND, ""),
        }
    }

    async fn run(
        &self,
        component: &Arc<LoadedComponent>,
        mut request: Request<WasiBody>,
        route_info: &RouteInfo<'_>,
        client: SocketAddr,
        depth: u8,
    ) -> Response<RunnerBody> {
        let uri = match headers::absolute_uri(request.headers(), request.uri(), Scheme::HTTP) {
            Ok(uri) => uri,
            Err(error) => return text_response(StatusCode::BAD_REQUEST, &format!("{error}\n")),
        };
        route_info.set(request.headers_mut(), &uri, client);
        *request.uri_mut() = uri;
        let Ok(running) = Arc::clone(&self.running).try_acquire_owned() else {
            return failure_response(&Failure::Closing);
        };
        let request = match depth {
            0 => buffer_short_body(request).await,
            _ => request,
        };
        let call = Call {
            request,
            depth,
            running,
            concurrency: None,
        };
        let stop = self.stop.subscribe();
        match component.handle_request(&self.this, call, stop).await {
            Ok(response) => response,
            Err(failure) => {
                component.log_failure(&failure, "before its response");
                failure_response(&failure)
            }
        }
    }

    fn well_known(&self, name: &str) -> Response<RunnerBody> {
        match name {
            "health" => text_response(StatusCode::OK, "OK"),
            "info" => {
                let mut info = serde_json::Map::new();
                info.insert("name".to_owned(), self.name.clone().into());
                if !self.version.is_empty() {
                    info.insert("version".to_owned(), self.version.clone().into());
                }
                let text = serde_json::to_string_pretty(&info).unwrap_or_default();
                let mut response = text_response(StatusCode::OK, &text);
                let kind = HeaderValue::from_static("application/json");
                response.headers_mut().insert(header::CONTENT_TYPE, kind);
                response
            }
            _ => text_response(StatusCode::NOT_FOUND, ""),
        }
    }
}

impl Dispatch for Inner {
    fn client(&self) -> &Client {
        &self.client
    }

    fn send_to_self(
        &self,
        mut request: Request<WasiBody>,
        depth: u8,
    ) -> BoxFuture<'_, Response<RunnerBody>> {
        let host = self.origin.as_deref().unwrap_or(DEFAULT_SELF_HOST);
        let path = request.uri().path_and_query().cloned();
        let path = path.unwrap_or_else(|| http::uri::PathAndQuery::from_static("/"));
        if let Ok(host) = HeaderValue::from_str(host) {
            request.headers_mut().insert(header::HOST, host);
        }
        *request.uri_mut() = Uri::from(path);
        Box::pin(self.route(request, CHAINED_CLIENT, depth))
    }

    fn send_to_component<'a>(
        &'a self,
        id: &str,
        request: Request<WasiBody>,
        depth: u8,
    ) -> BoxFuture<'a, Result<Response<RunnerBody>, WasiError>> {
        let has_id = |(name, _): &(&String, &Arc<LoadedComponent>)| name.eq_ignore_ascii_case(id);
        let component = self.components.iter().find(has_id);
        Box::pin(async move {
            let (_, component) = component.ok_or(WasiError::DestinationNotFound)?;
            let route_info = RouteInfo::chained(request.uri().path());
            let response = self.run(component, request, &route_info, CHAINED_CLIENT, depth);
            Ok(response.await)
        })
    }
}

/// Buffers a short request body, so that a slow client does not hold an instance. A read error
/// or timeout is passed to the component as a body error.
async fn buffer_short_body(request: Request<WasiBody>) -> Request<WasiBody> {
    let length = request.headers().get(header::CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if !length.is_some_and(|length| (1..=SHORT_BODY_BYTES).contains(&length)) {
        return request;
    }
    let (parts, body) = request.into_parts();
    let body = match tokio::time::timeout(SHORT_BODY_TIMEOUT, body.collect()).await {
        Ok(Ok(collected)) => Full::new(collected.to_bytes())
            .map_err(|never| match never {})
            .boxed_unsync(),
        Ok(Err(_)) | Err(_) => {
            let broken = std::future::ready(Err(WasiError::HttpProtocolError));
            StreamBody::new(futures_util::stream::once(broken)).boxed_unsync()
        }
    };
    Request::from_parts(parts, body)
}

/// Builds the response of a trigger with `static_response`.
fn static_response(config: &StaticResponse) -> Response<RunnerBody> {
    let mut response = Response::new(RunnerBody::from_bytes(config.body.clone()));
    // The status and headers were validated when the application was opened.
    *response.status_mut() =
        StatusCode::from_u16(config.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    for (name, value) in &config.headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_str(value)) {
            response.headers_mut().append(name, value);
        }
    }
    response
}

/// Builds the error response for a component that gave none.
fn failure_response(failure: &Failure) -> Response<RunnerBody> {
    match failure {
        Failure::Busy => text_response(StatusCode::SERVICE_UNAVAILABLE, "busy: try again later\n"),
        Failure::Closing => text_response(StatusCode::SERVICE_UNAVAILABLE, "closing\n"),
        Failure::TimedOut(_) => text_response(StatusCode::GATEWAY_TIMEOUT, "response timed out\n"),
        // As in Spin, the details go only to the log.
        Failure::Failed(_) => text_response(StatusCode::INTERNAL_SERVER_ERROR, ""),
    }
}

fn text_response(status: StatusCode, text: &str) -> Response<RunnerBody> {
    let mut response = Response::new(RunnerBody::from_bytes(Bytes::copy_from_slice(
        text.as_bytes(),
    )));
    *response.status_mut() = status;
    response
}
