//! Opens TCP and TLS connections. The DNS resolver returns only allowed addresses, so the
//! address that was checked is the one connected to.

use super::Allow;
use super::egress_allowlist::{EgressError, port_of};
use super::error::Error;
use super::proxy::proxy_for;
use http::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use kgents_http_client::{Roots, client_config, is_from_tls_server};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// The longest wait for a connection to a pod, which is near and may have other replicas.
const POD_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest wait for the handshake that tests whether a port serves TLS.
pub const TLS_TEST_TIMEOUT: Duration = Duration::from_millis(300);

/// Opens connections, with TLS where the URL says https.
pub(super) struct Connector {
    tcp: HttpConnector<FilteringResolver>,
    tls: TlsConnector,
    /// Replaces the URL's host as the TLS server name.
    server_name: Option<&'static str>,
    allow: Arc<Allow>,
    /// For the TCP handshake, and again for that of TLS.
    timeout: Duration,
    version: HttpVersion,
    proxies: Option<Matcher>,
}

/// A new connection.
pub(super) struct Connected {
    pub socket: Socket,
    /// Set if the socket ends at a proxy, which needs requests with absolute URLs.
    pub proxy: Option<Intercept>,
}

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
        allow: Arc::clone(&allow),
    });
    http.enforce_http(false);
    http.set_nodelay(true);
    http.set_connect_timeout(Some(connect));
    let server_name = roots.as_ref().and_then(|(_, name)| *name);
    let config = match roots {
        Some((config, _)) => config,
        None => client_config(Roots::System).or_else(|error| {
            // A process has many connectors.
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(%error, "no CA certificates found, so HTTPS agents cannot be called; install ca-certificates");
            });
            client_config(Roots::Empty)
        })?,
    };
    Ok(Connector {
        tcp: http,
        tls: tls_connector(config, version),
        server_name,
        allow,
        timeout: connect,
        version,
        proxies: None,
    })
}

fn tls_connector(mut config: ClientConfig, version: HttpVersion) -> TlsConnector {
    if version == HttpVersion::Http2 {
        config.alpn_protocols = vec![b"h2".to_vec()];
    }
    Arc::new(config).into()
}

/// Builds a TLS configuration that trusts only the CAs in a PEM file.
///
/// # Errors
/// When the file cannot be read, or has no certificate.
pub fn trusting_ca_file(path: &str) -> io::Result<ClientConfig> {
    client_config(Roots::Pem(super::secret_file(path)?.as_bytes()))
}

impl Connector {
    /// The same connector, which uses the proxies that the environment names.
    pub fn through_proxies(self) -> Self {
        let proxies = Some(Matcher::from_env());
        Self { proxies, ..self }
    }

    /// Connects to the origin `uri`, or to one `pod` behind it. The origin's name is verified in
    /// both cases, with the CAs in `ca_file` if there is one. That file is read each time, since it
    /// may be replaced.
    pub async fn connect(
        &self,
        uri: &Uri,
        pod: Option<SocketAddr>,
        ca_file: Option<&str>,
    ) -> Result<Connected, Error> {
        let is_tls = uri.scheme_str() == Some("https");
        let timeout = pod.map_or(self.timeout, |_| self.timeout.min(POD_TIMEOUT));
        let mut proxy = match self.proxies.as_ref().filter(|_| pod.is_none()) {
            Some(proxies) => proxy_for(proxies, uri, timeout).await,
            None => None,
        };
        let socket = match &proxy {
            Some(through) => {
                // Many proxies open tunnels only to port 443.
                let is_tunnel = is_tls || self.version == HttpVersion::Http2;
                let connecting = open_proxy(through, is_tunnel.then_some(uri));
                let socket = tokio::time::timeout(timeout, connecting).await;
                proxy.take_if(|_| is_tunnel);
                socket
                    .map_err(|error| Error::Proxy(error.into()))?
                    .map_err(Error::Proxy)?
            }
            None => self.open_direct(uri, pod, timeout).await?,
        };
        if !is_tls {
            let socket = MaybeHttpsStream::Http(socket);
            return Ok(Connected { socket, proxy });
        }
        let tls = match ca_file {
            Some(path) => {
                tls_connector(trusting_ca_file(path).map_err(Error::CaFile)?, self.version)
            }
            None => self.tls.clone(),
        };
        let name = self.server_name.or(uri.host()).unwrap_or_default();
        let name =
            ServerName::try_from(name.trim_matches(['[', ']']).to_owned()).map_err(failed)?;
        let handshake = tls.connect(name, TokioIo::new(socket));
        let tls = tokio::time::timeout(timeout, handshake)
            .await
            .map_err(|_| failed(HandshakeTimeout))?;
        let socket = MaybeHttpsStream::Https(TokioIo::new(tls.map_err(failed)?));
        Ok(Connected { socket, proxy })
    }

    /// The error of a new connection that broke before its first response. Most TLS servers close a
    /// plain HTTP connection without a word, so only a handshake tells them from a server that crashed.
    pub async fn broken(&self, uri: &Uri, pod: Option<SocketAddr>, error: hyper::Error) -> Error {
        let serves_tls = async {
            let plain = uri.scheme_str() == Some("http");
            let host = uri.host().filter(|_| plain)?;
            let secure = format!("https://{host}:{}/", port_of(uri)).parse().ok()?;
            let handshake = self.connect(&secure, pod, None).await;
            Some(
                handshake
                    .err()
                    .is_none_or(|error| is_from_tls_server(&error)),
            )
        };
        match tokio::time::timeout(TLS_TEST_TIMEOUT, serves_tls).await {
            Ok(Some(true)) => Error::ExpectsTls(error),
            _ => Error::Broken(error),
        }
    }

    async fn open_direct(
        &self,
        uri: &Uri,
        pod: Option<SocketAddr>,
        timeout: Duration,
    ) -> Result<TokioIo<TcpStream>, Error> {
        let mut tcp = self.tcp.clone();
        let mut target = uri.clone();
        if let Some(pod) = pod {
            if !self.allow.permits(pod.ip()) {
                return Err(EgressError::Address(pod.ip()).into());
            }
            tcp.set_connect_timeout(Some(timeout));
            target = format!("http://{pod}/").parse().map_err(failed)?;
        }
        poll_fn(|cx| tcp.poll_ready(cx)).await.map_err(failed)?;
        let socket = tcp.call(target).await.map_err(failed)?;
        // A call to one of the mesh's own listeners would loop. A socket without addresses is
        // closed already, and its first use reports that.
        if let (Ok(peer), Ok(local)) = (socket.inner().peer_addr(), socket.inner().local_addr()) {
            self.allow.check_peer(peer, local)?;
        }
        Ok(socket)
    }
}

/// Connects to a proxy, and through it to `tunnel_to`. The operator has chosen the proxy, so the
/// allowlist does not apply to it.
async fn open_proxy(
    proxy: &Intercept,
    tunnel_to: Option<&Uri>,
) -> Result<TokioIo<TcpStream>, Box<dyn std::error::Error + Send + Sync>> {
    if proxy.uri().scheme_str() != Some("http") {
        return Err("only a proxy with an http:// URL is supported".into());
    }
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    let Some(uri) = tunnel_to else {
        return Ok(tcp.call(proxy.uri().clone()).await?);
    };
    let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
    if let Some(credentials) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    let target = format!("{}:{}", uri.host().unwrap_or_default(), port_of(uri));
    Ok(tunnel.call(target.parse()?).await?)
}

/// The server accepted the connection, and did not answer the TLS handshake.
#[derive(Debug, thiserror::Error)]
#[error("the TLS handshake timed out")]
pub(super) struct HandshakeTimeout;

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Connect(Box::new(error))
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
