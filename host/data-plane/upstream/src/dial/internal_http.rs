//! HTTP client for services whose URL the operator configured. `upstreams.allow` does not
//! apply: it restricts the URLs in untrusted agent cards. For other URLs, pass an allowlist.

use super::connect::HttpVersion;
use super::error::Error;
use super::pool::{Outgoing, Pool, PoolLimits};
use super::webhook::is_forbidden;
use super::{Allow, Rule, connect, default_headers};
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kgents_http_client::{Roots, client_config, source_chain};
use rustls::ClientConfig;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// The URL is invalid, or the connection could not be established.
    #[error("{0}")]
    Unreachable(String),
    /// The client's allowlist forbids the address.
    #[error("{0}")]
    Forbidden(String),
    /// The connection closed mid-response, or the response is not HTTP.
    #[error("the connection was lost")]
    Broken,
    /// The response exceeds the size limit.
    #[error("the response is too large")]
    TooLarge,
}

/// A pooled HTTP client. A GET follows redirects within the origin.
pub struct InternalHttpClient {
    pool: Pool,
}

impl InternalHttpClient {
    /// A client with the connect timeout `connect`.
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
        let all_addresses = vec![
            Rule::Net(IpNet::V4(Ipv4Net::default())),
            Rule::Net(IpNet::V6(Ipv6Net::default())),
        ];
        Self::build(Allow::new(all_addresses), connect, roots)
    }

    /// A client that reaches only the addresses in `allow`.
    ///
    /// # Errors
    /// When TLS cannot be set up at all.
    pub fn within(allow: Allow, connect: Duration) -> std::io::Result<Self> {
        Self::build(allow, connect, None)
    }

    fn build(
        allow: Allow,
        connect: Duration,
        roots: Option<ClientConfig>,
    ) -> std::io::Result<Self> {
        let allow = Arc::new(allow);
        let connector = connect::connector_with_roots(
            Arc::clone(&allow),
            connect,
            HttpVersion::Http1,
            roots.map(|roots| (roots, None)),
        )?;
        Ok(Self {
            pool: Pool::new(connector.through_proxies(), allow, PoolLimits::default()),
        })
    }

    /// Opens a connection, with the CAs in `ca_file` if there is one, and sends no request.
    ///
    /// # Errors
    /// If the address is forbidden or unreachable, or its certificate is not trusted.
    pub async fn connect(&self, url: &str, ca_file: Option<&Arc<str>>) -> Result<(), PostError> {
        self.pool.open(url, ca_file).await.map_err(post_error)
    }

    /// Sends a request and reads a response of at most `bytes_max`. Has no timeout.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, PostError> {
        let (head, body) = request.into_parts();
        let outgoing = Outgoing {
            method: head.method,
            headers: head.headers,
            body,
            pod: None,
            ca_file: None,
        };
        self.request(head.uri.to_string(), outgoing, bytes_max)
            .await
    }

    /// Posts `body` and reads a response of at most `bytes_max`. Has no timeout.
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
            pod: None,
            ca_file: None,
        };
        self.request(url, outgoing, bytes_max).await
    }

    /// Fetches a card or key set of at most `bytes_max`, as A2A 1.0 and after a 400 without a
    /// version header. Has no timeout.
    pub async fn get(
        &self,
        url: String,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), PostError> {
        let response = self
            .get_with(url.clone(), default_headers(), bytes_max)
            .await?;
        if response.0 != StatusCode::BAD_REQUEST {
            return Ok(response);
        }
        self.get_with(url, HeaderMap::new(), bytes_max).await
    }

    /// Sends a GET with these headers, and returns the status and body. Has no timeout.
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
        let response = self.request(url, outgoing, bytes_max).await?;
        Ok((response.status(), response.into_body()))
    }

    async fn request(
        &self,
        url: String,
        outgoing: Outgoing,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, PostError> {
        let result = match outgoing.method {
            Method::GET => self.pool.follow(url, outgoing).await,
            _ => self.pool.send_pooled(url, outgoing).await,
        };
        let mut reply = result.map_err(post_error)?;
        let mut body = BytesMut::new();
        while let Some(data) = reply.data().await {
            let data = data.map_err(|_| PostError::Broken)?;
            if body.len() + data.len() > bytes_max {
                return Err(PostError::TooLarge);
            }
            body.extend_from_slice(&data);
        }
        let mut response = Response::new(body.freeze());
        *response.status_mut() = reply.status;
        *response.headers_mut() = std::mem::take(&mut reply.headers);
        Ok(response)
    }
}

fn post_error(error: Error) -> PostError {
    match error {
        Error::Broken(_) => PostError::Broken,
        error if is_forbidden(&error) => PostError::Forbidden(source_chain(&error)),
        error => {
            let why = error.diagnosis().why;
            let sources = source_chain(&error);
            PostError::Unreachable(format!("{why} ({sources})"))
        }
    }
}
