//! Posts to one sidecar or nucleus over mutual TLS.

use super::body::{BodyError, read_body};
use super::connect::{self, HandshakeTimeout, HttpVersion};
use super::error::Error;
use super::failures::request_failed;
use super::pool::{Outgoing, Pool, PoolLimits, Reply};
use super::{Allow, Rule};
use bytes::Bytes;
use http::{Method, StatusCode};
use kgents_http_client::{Diagnosis, source_chain};
use kgents_types::Failure;
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;

/// The TLS server name of these connections. It selects the SVID on a listener that has other
/// certificates too.
pub const SERVER_NAME: &str = "svid.kgents.invalid";
/// Short, since peers are in the same network and another replica can be tried.
const CONNECT: Duration = Duration::from_secs(2);
/// Less than the 15 s after which our servers close an idle connection.
const IDLE: Duration = Duration::from_secs(10);

/// A connection pool with one TLS configuration.
pub struct MtlsClient(Pool);

/// A request got no response.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct MtlsError(Error);

/// A response, with its body still to be read.
pub struct MtlsResponse(Reply);

impl MtlsClient {
    /// A client for public, private and loopback addresses. The egress allowlist does not apply,
    /// since nothing is sent to a server without the expected SVID.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn new(config: ClientConfig) -> std::io::Result<Self> {
        let allow = Arc::new(Allow::new(vec![Rule::Loopback, Rule::Private]));
        let tls = Some((config, Some(SERVER_NAME)));
        let connector =
            connect::connector_with_roots(Arc::clone(&allow), CONNECT, HttpVersion::Http1, tls)?;
        let limits = PoolLimits {
            idle: IDLE,
            ..PoolLimits::default()
        };
        Ok(Self(Pool::new(connector, allow, limits)))
    }

    /// Whether a new connection to `url` can be made, with its TLS handshake.
    pub async fn can_connect(&self, url: &str) -> bool {
        self.0.open(url, None).await.is_ok()
    }

    /// Sends a request. Only the handshakes have a timeout.
    ///
    /// # Errors
    /// When the connection fails.
    pub async fn post(&self, url: String, body: Bytes) -> Result<MtlsResponse, MtlsError> {
        let outgoing = Outgoing {
            method: Method::POST,
            body,
            ..Outgoing::default()
        };
        self.0
            .send_pooled(url, outgoing)
            .await
            .map(MtlsResponse)
            .map_err(MtlsError)
    }
}

impl MtlsError {
    /// Whether the server may have received the request.
    pub const fn was_sent(&self) -> bool {
        self.0.was_sent()
    }

    /// Its cause, as a clause about the server without its address.
    pub fn why(&self) -> String {
        self.held().unwrap_or_else(|| self.0.diagnosis()).why
    }

    /// The failure of a request to `callee`, with its cause, and the error's sources as its detail.
    pub fn failure(&self, callee: &str) -> Failure {
        match self.held() {
            Some(held) => held
                .failure(&format!("`{callee}`"))
                .with_detail(&source_chain(&self.0))
                .undelivered(),
            None => request_failed(callee, &self.0),
        }
    }

    /// A peer's port always serves TLS. A replica holds the handshake while it has no leader.
    fn held(&self) -> Option<Diagnosis> {
        matches!(&self.0, Error::Connect(error) if error.is::<HandshakeTimeout>()).then(|| Diagnosis {
            cause: None,
            why: "it accepts connections but does not answer; it may be starting, or lack a leader or its database".to_owned(),
        })
    }
}

impl MtlsResponse {
    /// Its status.
    pub const fn status(&self) -> StatusCode {
        self.0.status
    }

    /// Whether the server closes the connection after this response.
    pub fn is_last(&self) -> bool {
        self.0
            .headers
            .get(http::header::CONNECTION)
            .is_some_and(|value| value == "close")
    }

    /// The next bytes of the body; `None` at its end, or when the connection breaks.
    pub async fn data(&mut self) -> Option<Bytes> {
        self.0.data().await?.ok()
    }

    /// Discards the body, and reuses the connection if the body has fully arrived.
    pub fn discard(self) {
        self.0.discard();
    }

    /// The whole body.
    ///
    /// # Errors
    /// If it is incomplete, or longer than `bytes_max`.
    pub async fn body(self, bytes_max: usize) -> Result<Bytes, BodyError> {
        read_body(self.0, bytes_max).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_http_client::{Roots, client_config};

    #[tokio::test]
    async fn a_handshake_that_a_peer_holds_is_not_blamed_on_its_url() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/", silent.local_addr().unwrap());
        let client = MtlsClient::new(client_config(Roots::Empty).unwrap()).unwrap();
        let error = client.post(url, Bytes::new()).await.err().unwrap();
        let failure = error.failure("eu");
        assert!(failure.message.contains("lack a leader"), "{failure:?}");
        assert!(failure.is_undelivered);
        assert_eq!(failure.cause(), None);
    }
}
