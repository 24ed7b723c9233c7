//! Opens TCP and TLS connections. The DNS resolver returns only allowed addresses, so the
//! address that was checked is the one connected to.

use super::Allow;
use super::egress_allowlist::EgressError;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use hyper_util::rt::TokioIo;
use kgents_http_client::{Roots, client_config};
use rustls::ClientConfig;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tower_service::Service;

/// Opens connections, with TLS where the URL says https.
pub(super) type Connector = HttpsConnector<HttpConnector<FilteringResolver>>;
/// A TCP or TLS stream.
pub(super) type Socket = MaybeHttpsStream<TokioIo<TcpStream>>;

/// Resolves names and lets only allowed addresses through.
#[derive(Clone)]
pub(super) struct FilteringResolver {
    resolver: GaiResolver,
    allow: Arc<Allow>,
}

/// The HTTP version that a connector negotiates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HttpVersion {
    Http1,
    /// For gRPC.
    Http2,
}

/// Builds a connector with the timeout `connect`. If the system has no root certificates, as in
/// minimal containers, it logs a warning and only plain HTTP works.
pub(super) fn connector(
    allow: Arc<Allow>,
    connect: Duration,
    version: HttpVersion,
) -> io::Result<Connector> {
    connector_with_roots(allow, connect, version, None)
}

/// Like [`connector`], with a custom TLS configuration and optionally a fixed server name.
pub(super) fn connector_with_roots(
    allow: Arc<Allow>,
    connect: Duration,
    version: HttpVersion,
    roots: Option<(ClientConfig, Option<&'static str>)>,
) -> io::Result<Connector> {
    let mut http = HttpConnector::new_with_resolver(FilteringResolver {
        resolver: GaiResolver::new(),
        allow,
    });
    http.enforce_http(false);
    http.set_nodelay(true);
    http.set_connect_timeout(Some(connect));
    let server_name = roots.as_ref().and_then(|(_, name)| *name);
    let config = match roots {
        Some((config, _)) => config,
        None => client_config(Roots::System).or_else(|error| {
            tracing::warn!(%error, "no CA certificates found, so HTTPS agents cannot be called; install ca-certificates");
            client_config(Roots::Empty)
        })?,
    };
    let mut tls = HttpsConnectorBuilder::new()
        .with_tls_config(config)
        .https_or_http();
    if let Some(name) = server_name {
        let name = name.try_into().map_err(io::Error::other)?;
        tls = tls.with_server_name_resolver(hyper_rustls::FixedServerNameResolver::new(name));
    }
    Ok(match version {
        HttpVersion::Http1 => tls.enable_http1().wrap_connector(http),
        HttpVersion::Http2 => tls.enable_http2().wrap_connector(http),
    })
}

/// Fails if the connection leads to one of the mesh's own listeners, where a call would loop.
pub(super) fn check(socket: &Socket, allow: &Allow) -> Result<(), EgressError> {
    let tcp = match socket {
        MaybeHttpsStream::Http(tcp) => tcp.inner(),
        MaybeHttpsStream::Https(tls) => tls.inner().get_ref().0.inner().inner(),
    };
    match (tcp.peer_addr(), tcp.local_addr()) {
        (Ok(peer), Ok(local)) => allow.check_peer(peer, local),
        // Already closed; the first use will report that.
        _ => Ok(()),
    }
}

impl Service<Name> for FilteringResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.resolver.poll_ready(cx)
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let host = name.as_str().to_owned();
        // RFC 6761: names below `localhost` mean this machine, whatever a DNS server says.
        let is_local = host.trim_end_matches('.').ends_with(".localhost");
        let local = is_local.then(|| "localhost".parse().ok()).flatten();
        let resolving = self.resolver.call(local.unwrap_or(name));
        let allow = Arc::clone(&self.allow);
        Box::pin(async move {
            let found: Vec<SocketAddr> = resolving
                .await?
                .filter(|address| allow.permits(address.ip()))
                .collect();
            if found.is_empty() {
                let text = format!("`{host}` resolves to no allowed address");
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
            Ok(found.into_iter())
        })
    }
}
