//! HTTP client for services whose URL the operator configured. `upstreams.allow` does not
//! apply: it restricts the URLs in untrusted agent cards.

use super::connect::HttpVersion;
use super::pool::{Error, Outgoing, Pool, PoolLimits};
use super::{Allow, Rule, connect, default_headers};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, Response, StatusCode};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kgents_http_client::{Roots, client_config};
use rustls::ClientConfig;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// It cannot be asked, or nobody took the connection.
    #[error("{0}")]
    Unreachable(String),
    /// The connection ended before the answer did, or what came is no HTTP.
    #[error("the connection was lost")]
    Broken,
    /// The answer is larger than what is read.
    #[error("the response is too large")]
    TooLarge,
}

/// Gets and posts, over connections that are kept. A GET follows redirects within the origin.
pub struct InternalHttpClient {
    pool: Pool,
}

impl InternalHttpClient {
    /// A poster that waits so long for a connection.
    ///
    /// # Errors
    /// When TLS cannot be set up at all.
    pub fn new(connect: Duration) -> std::io::Result<Self> {
        Self::with_roots(connect, None)
    }

    /// The same, trusting only the certificate authorities in a PEM file.
    ///
    /// # Errors
    /// When the file cannot be read or holds no certificate.
    pub fn trusting(ca_file: &Path, connect: Duration) -> std::io::Result<Self> {
        let pem = super::secret_file(ca_file)?;
        let roots = client_config(Roots::Pem(pem.as_bytes()))?;
        Self::with_roots(connect, Some(roots))
    }

    fn with_roots(connect: Duration, roots: Option<ClientConfig>) -> std::io::Result<Self> {
        let everywhere = vec![
            Rule::Net(IpNet::V4(Ipv4Net::default())),
            Rule::Net(IpNet::V6(Ipv6Net::default())),
        ];
        let allow = Arc::new(Allow::new(everywhere));
        let connector = connect::connector_with_roots(
            Arc::clone(&allow),
            connect,
            HttpVersion::Http1,
            roots.map(|roots| (roots, None)),
        )?;
        Ok(Self {
            pool: Pool::new(connector, allow, PoolLimits::default()),
        })
    }

    /// Sends `body` and gives the answer, of which at most
    /// `bytes_max` are read. Waits as long as it takes.
    ///
    /// # Errors
    /// See [`PostError`].
    pub async fn post(
        &self,
        url: String,
        headers: HeaderMap,
        body: Bytes,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, PostError> {
        let outgoing = Outgoing {
            method: Method::POST,
            headers,
            body,
        };
        self.ask(url, outgoing, bytes_max).await
    }

    /// Gives status and body of the card, or the keys, at `url`, of which at most `bytes_max`
    /// are read. Asks in A2A 1.0, and without a version where that is refused. Waits as long as
    /// it takes.
    ///
    /// # Errors
    /// See [`PostError`].
    pub async fn get(
        &self,
        url: String,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), PostError> {
        let answer = self
            .get_with(url.clone(), default_headers(), bytes_max)
            .await?;
        if answer.0 != StatusCode::BAD_REQUEST {
            return Ok(answer);
        }
        self.get_with(url, HeaderMap::new(), bytes_max).await
    }

    /// Gives status and body of a GET with these headers. Waits as long as it takes.
    ///
    /// # Errors
    /// See [`PostError`].
    pub async fn get_with(
        &self,
        url: String,
        headers: HeaderMap,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), PostError> {
        let outgoing = Outgoing {
            headers,
            ..Outgoing::default()
        };
        let answer = self.ask(url, outgoing, bytes_max).await?;
        Ok((answer.status(), answer.into_body()))
    }

    async fn ask(
        &self,
        url: String,
        outgoing: Outgoing,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, PostError> {
        let asked = match outgoing.method {
            Method::GET => self.pool.follow(url, outgoing).await,
            _ => self.pool.ask(url, outgoing).await,
        };
        let mut reply = asked.map_err(|error| match error {
            Error::Broken(_) => PostError::Broken,
            error => PostError::Unreachable(chain(&error)),
        })?;
        let mut body = BytesMut::new();
        while let Some(data) = reply.data().await {
            let data = data.map_err(|_| PostError::Broken)?;
            if body.len() + data.len() > bytes_max {
                return Err(PostError::TooLarge);
            }
            body.extend_from_slice(&data);
        }
        let mut answer = Response::new(body.freeze());
        *answer.status_mut() = reply.status;
        *answer.headers_mut() = std::mem::take(&mut reply.headers);
        Ok(answer)
    }
}

/// An error and what it comes from; the source says what went wrong.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
