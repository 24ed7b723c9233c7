//! The errors of connecting and of sending a request.

use super::egress_allowlist::EgressError;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The egress allowlist denies the URL.
    #[error(transparent)]
    Egress(#[from] EgressError),
    /// The URL's path or query is invalid.
    #[error("invalid URL path")]
    Path,
    /// The connection could not be established.
    #[error("cannot connect")]
    Connect(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The proxy cannot be reached, or refused the tunnel.
    #[error("cannot connect through the proxy")]
    Proxy(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The agent's `caFile` is unusable.
    #[error("cannot use the `caFile`")]
    CaFile(#[source] std::io::Error),
    /// The connection closed, or the response is not HTTP.
    #[error("the connection was lost")]
    Broken(#[source] hyper::Error),
    /// The same for plain HTTP, on a port that answers a TLS handshake.
    #[error("the port serves TLS")]
    ExpectsTls(#[source] hyper::Error),
    /// The same for HTTP/2, on a port that answers in another protocol.
    #[error("the server does not answer the HTTP/2 preface with a SETTINGS frame")]
    NotHttp2(#[source] hyper::Error),
}
