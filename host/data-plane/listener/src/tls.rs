//! Accepts TLS on a port that also serves plaintext.

use kgents_exchange::RevocationCheck;
use kgents_ports::principal::Principal;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;

/// The first byte of a TLS handshake. Source: RFC 8446, section 5.1.
pub(crate) const HANDSHAKE: u8 = 22;
/// How often the client of an open connection is checked for revocation.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The delay before closing a revoked client's connection, so that the exchange can first end its
/// streams with an error.
const CLOSE_AFTER: Duration = Duration::from_millis(1500);
const TLS_REQUIRED: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 53\r\n\r\n\
    this port requires mutual TLS; call through the mesh\n";

/// A listener's certificates and admission rule.
pub trait Tls: Send + Sync {
    /// The configuration for a client that asked for this server name.
    fn config(&self, server_name: Option<&str>) -> Option<Arc<ServerConfig>>;

    /// Decides on a connection; `None` closes it.
    fn admit(&self, from: SocketAddr, handshake: Handshake<'_>) -> Option<Connection>;
}

/// The outcome of a connection's TLS handshake.
#[derive(Clone, Copy, Debug)]
pub enum Handshake<'a> {
    /// The client did not use TLS.
    Plaintext,
    /// The handshake succeeded. Holds the verified client certificate in DER, if one was presented.
    Done(Option<&'a [u8]>),
    /// The handshake failed.
    Failed(&'a io::Error),
}

/// The TLS state and peer of a connection. Requests carry it as an `Arc` in their extensions,
/// unless it is [`Connection::Plaintext`].
#[derive(Clone, Debug)]
pub enum Connection {
    /// No TLS.
    Plaintext,
    /// No TLS although that is required, so only probes and the trust bundle are served.
    Restricted,
    /// TLS without a client certificate.
    Tls,
    /// Mutual TLS.
    Mutual {
        /// The client; `None` for the nucleus.
        agent: Option<Principal>,
        /// When its certificate expires, in milliseconds since the epoch.
        expires_ms: u64,
        /// When the token that was exchanged for the certificate was issued.
        granted_ms: u64,
        /// Fails once the certificate is revoked.
        revocation: RevocationCheck,
    },
    /// Mutual TLS with another replica of this nucleus. The requests that it forwards came to it in
    /// plain HTTP, and get no rights from this connection.
    Replica {
        /// Whether callers on other machines must use TLS.
        requires_tls: bool,
    },
    /// Mutual TLS with the nucleus of another cluster.
    Cluster {
        /// That cluster's id.
        id: [u8; 32],
        /// When its certificate expires.
        expires_ms: u64,
        /// Fails once that cluster has left the federation.
        revocation: RevocationCheck,
    },
}

impl Connection {
    /// Resolves when the connection must be closed, because its client is revoked.
    pub(crate) async fn revoked(&self) {
        let (Self::Mutual { revocation, .. } | Self::Cluster { revocation, .. }) = self else {
            return std::future::pending().await;
        };
        while revocation.check().is_ok() {
            tokio::time::sleep(CHECK_EVERY).await;
        }
        tokio::time::sleep(CLOSE_AFTER).await;
    }
}

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// An admitted TLS connection, and whether it speaks HTTP/2.
pub(crate) async fn accept(
    tls: &dyn Tls,
    socket: TcpStream,
    from: SocketAddr,
) -> Option<(Box<dyn Io>, Connection, bool)> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), socket)
        .await
        .ok()?;
    let config = tls.config(start.client_hello().server_name())?;
    let stream = match start.into_stream(config).await {
        Ok(stream) => stream,
        Err(error) => {
            tls.admit(from, Handshake::Failed(&error));
            return None;
        }
    };
    let (_, session) = stream.get_ref();
    let leaf = session.peer_certificates().and_then(<[_]>::first);
    let connection = tls.admit(from, Handshake::Done(leaf.map(|leaf| &**leaf)))?;
    let is_http2 = session.alpn_protocol() == Some(b"h2");
    Some((Box::new(stream), connection, is_http2))
}

/// Tells a plaintext client why it is not served.
pub(crate) async fn reject_plaintext(mut socket: TcpStream) {
    if socket.write_all(TLS_REQUIRED).await.is_ok() && socket.shutdown().await.is_ok() {
        // Closing on unread bytes would reset the connection, and lose the response.
        let _ = tokio::io::copy(&mut socket.take(1 << 20), &mut tokio::io::sink()).await;
    }
}
