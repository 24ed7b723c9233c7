//! Connects to the leader, over mutual TLS if its release has that.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::plaintext::Rule;
use crate::tls::Io;

/// The TLS server name of connections between replicas. It selects the leader's certificate for them.
pub const REPLICA_SERVER_NAME: &str = "replica.kgents.invalid";

/// The TLS configuration and plain HTTP rules for connections between replicas.
pub trait Replicas: Send + Sync {
    /// The TLS configuration for connections to the leader. It offers no ALPN protocol.
    ///
    /// # Errors
    /// Until this replica has read the mesh's CA.
    fn client_config(&self) -> io::Result<Arc<ClientConfig>>;

    /// This replica's rule for plain HTTP.
    fn plaintext_rule(&self) -> Rule;

    /// Whether `ip` has a replica of a release without mutual TLS, whose callers must be served.
    fn is_plaintext_replica(&self, ip: IpAddr) -> bool;
}

/// A leader's listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub address: SocketAddr,
    /// As the lease says. A failed handshake never changes it.
    pub has_tls: bool,
}

pub(super) async fn connect(leader: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(leader).await?;
    socket.set_nodelay(true).map(|()| socket)
}

/// Opens a connection for HTTP/2.
pub(super) async fn connect_http2(
    leader: Target,
    replicas: Option<&dyn Replicas>,
) -> io::Result<Box<dyn Io>> {
    let Some(replicas) = replicas.filter(|_| leader.has_tls) else {
        return Ok(Box::new(connect(leader.address).await?));
    };
    let connector = TlsConnector::from(replicas.client_config()?);
    let name = ServerName::try_from(REPLICA_SERVER_NAME).map_err(io::Error::other)?;
    let socket = connect(leader.address).await?;
    let handshake = connector
        .with_alpn(vec![b"h2".to_vec()])
        .connect(name, socket);
    Ok(Box::new(Box::pin(handshake).await?))
}
