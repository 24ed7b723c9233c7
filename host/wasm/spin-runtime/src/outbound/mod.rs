//! Outbound requests of guests. Each is checked against `allowed_outbound_hosts`, then handled
//! in-process by a component of the same application, or sent over HTTP by `client`.

mod client;

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Instant;

use futures_util::future::BoxFuture;
use http::{Request, Response, Uri, header};
use http_body_util::BodyExt as _;
use wasmtime_wasi_http::p2::DEFAULT_OUTGOING_BODY_CHUNK_SIZE;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

pub(crate) use client::Client;

use crate::body::RunnerBody;
use crate::guest_stdio::LogDecision;
use crate::permissions::Permissions;

/// The host name that addresses the application itself. `self` is accepted too.
pub(crate) const SELF_HOST: &str = "self.alt";

/// Service chaining addresses a component as `ID.spin.internal`.
const CHAIN_SUFFIX: &str = ".spin.internal";

/// Limit on nested calls within an application. A deeper call fails as a loop.
pub(crate) const DEPTH_MAX: u8 = 16;

/// The host buffers each chunk of an outgoing body. Only this many bodies per request (the
/// response and outbound requests) may use chunks of up to 1 MiB.
const LARGE_BODIES_MAX: u32 = 16;

/// Chunk size of any further body: the minimum that WASI guarantees.
const SMALL_CHUNK_BYTES: usize = 4096;

/// The client address that a component sees in a chained call, as in Spin.
pub(crate) const CHAINED_CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// wasmtime's signal that a request or response has completed. Unused here.
type Completion = Box<dyn Future<Output = Result<(), Error>> + Send>;

/// Delivers the requests that guests send. `depth` counts the nested calls so far.
pub(crate) trait Dispatch: Send + Sync {
    /// The client for requests that leave the application.
    fn client(&self) -> &Client;

    /// Handles a request to the application itself, by its routes.
    fn send_to_self(
        &self,
        request: Request<WasiBody>,
        depth: u8,
    ) -> BoxFuture<'_, Response<RunnerBody>>;

    /// Handles a request to the component `id`. Fails if there is no such component.
    fn send_to_component<'a>(
        &'a self,
        id: &str,
        request: Request<WasiBody>,
        depth: u8,
    ) -> BoxFuture<'a, Result<Response<RunnerBody>, Error>>;
}

/// The outbound HTTP state of one guest.
pub(crate) struct Outbound {
    /// Weak, to avoid a cycle: the runner owns the idle instances.
    pub(crate) runner: Weak<dyn Dispatch>,
    /// The component's permissions.
    pub(crate) permissions: Arc<Permissions>,
    /// Depth of service chaining; 0 for an external request.
    pub(crate) depth: u8,
    /// Number of outgoing bodies opened so far.
    pub(crate) bodies: u32,
}

/// The destination of an outbound request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    /// A component of the application, by its id.
    Chained(String),
    /// The application, by its routes.
    Itself,
    /// Anywhere else.
    External,
}

impl Target {
    fn of(host: &str) -> Self {
        if host == SELF_HOST || host == "self" {
            return Self::Itself;
        }
        match host.strip_suffix(CHAIN_SUFFIX) {
            Some(id) if !id.is_empty() => Self::Chained(id.to_owned()),
            _ => Self::External,
        }
    }
}

/// Whether a `Host` header is a `*.spin.internal` name, which only chained calls may use.
pub(crate) fn is_chained_host(host: &[u8]) -> bool {
    let end = host.iter().position(|byte| *byte == b':');
    let name = host.split_at_checked(end.unwrap_or(host.len()));
    name.is_some_and(|(name, _)| name.to_ascii_lowercase().ends_with(CHAIN_SUFFIX.as_bytes()))
}

impl WasiHttpHooks for Outbound {
    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        self.bodies = self.bodies.saturating_add(1);
        if self.bodies > LARGE_BODIES_MAX {
            SMALL_CHUNK_BYTES
        } else {
            DEFAULT_OUTGOING_BODY_CHUNK_SIZE
        }
    }

    fn send_request(
        &mut self,
        request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _completion: Completion,
    ) -> Box<dyn Future<Output = Result<(Response<WasiBody>, Completion), Error>> + Send> {
        let runner = self.runner.upgrade();
        let permissions = Arc::clone(&self.permissions);
        let depth = self.depth;
        Box::new(async move {
            let runner = runner.ok_or(Error::ConnectionTerminated)?;
            let response = send(runner, &permissions, depth, request, options).await?;
            let completion: Completion = Box::new(std::future::ready(Ok(())));
            Ok((response, completion))
        })
    }
}

async fn send(
    runner: Arc<dyn Dispatch>,
    permissions: &Permissions,
    depth: u8,
    mut request: Request<WasiBody>,
    options: Option<RequestOptions>,
) -> Result<Response<WasiBody>, Error> {
    let target = authorize(permissions, request.uri())?;
    let options = options.unwrap_or_default();
    // The URI has the authority, and HTTP/2 must not also send `Host`.
    request.headers_mut().remove(header::HOST);
    if target == Target::External {
        return runner.client().send(request, options).await;
    }
    let depth = depth + 1;
    if depth > DEPTH_MAX {
        log_denial(
            permissions,
            request.uri(),
            "components call each other in a loop",
        );
        return Err(Error::LoopDetected);
    }
    let pending_response = async {
        match target {
            Target::Chained(id) => runner.send_to_component(&id, request, depth).await,
            _ => Ok(runner.send_to_self(request, depth).await),
        }
    };
    let response = client::first_byte(options, pending_response).await??;
    Ok(response.map(|body| {
        let body = body.map_err(|error| {
            tracing::debug!(%error, "the response of a chained component was aborted");
            Error::HttpResponseIncomplete
        });
        client::between_bytes(options, body)
    }))
}

/// Checks a URI against `allowed_outbound_hosts` and returns its destination.
fn authorize(permissions: &Permissions, uri: &Uri) -> Result<Target, Error> {
    let host = uri.host().ok_or(Error::HttpRequestUriInvalid)?;
    let scheme = uri.scheme_str().unwrap_or("https");
    if has_userinfo(uri) {
        // The allowlist does not check userinfo, so reject it.
        return Err(Error::HttpRequestUriInvalid);
    }
    let target = Target::of(host);
    let allowed = match target {
        Target::Itself => permissions.hosts.allows_self(scheme),
        Target::Chained(_) | Target::External => {
            permissions.hosts.allows(scheme, host, uri.port_u16())
        }
    };
    if !allowed {
        log_denial(
            permissions,
            uri,
            "denied a request to a host that is not in `allowed_outbound_hosts`",
        );
        return Err(Error::HttpRequestDenied);
    }
    Ok(target)
}

fn has_userinfo(uri: &Uri) -> bool {
    uri.authority()
        .is_some_and(|authority| authority.as_str().contains('@'))
}

/// Logs a denied request. A guest can trigger this at will, so it counts against its log budget.
fn log_denial(permissions: &Permissions, uri: &Uri, reason: &str) {
    let logger = &permissions.logger;
    let host = uri.host().unwrap_or_default();
    let bytes = reason.len().saturating_add(host.len());
    if logger.budget.take(bytes, Instant::now()) == LogDecision::Write {
        tracing::warn!(
            app = &*logger.app,
            component = &*logger.component,
            scheme = uri.scheme_str(),
            host,
            port = uri.port_u16(),
            "refused: {reason}",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_classified_as_self_chained_or_external() {
        for (host, target) in [
            ("self.alt", Target::Itself),
            ("self", Target::Itself),
            ("b.spin.internal", Target::Chained("b".to_owned())),
            ("spin.internal", Target::External),
            (".spin.internal", Target::External),
            ("b.spin.internal.example.com", Target::External),
            ("example.com", Target::External),
        ] {
            assert_eq!(Target::of(host), target, "{host}");
        }
    }

    #[test]
    fn chained_hosts_are_recognized_in_any_case_and_with_a_port() {
        for host in ["b.spin.internal", "B.Spin.Internal", "b.spin.internal:80"] {
            assert!(is_chained_host(host.as_bytes()), "{host}");
        }
        for host in ["", ":", "b.spin.internal.example", "internal"] {
            assert!(!is_chained_host(host.as_bytes()), "{host}");
        }
    }

    #[test]
    fn userinfo_is_detected() {
        assert!(has_userinfo(&Uri::from_static(
            "http://allowed.example@evil.example/"
        )));
        assert!(!has_userinfo(&Uri::from_static("http://example.com/a@b")));
    }
}
