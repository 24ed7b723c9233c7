//! The HTTP client for providers.

use std::time::Duration;

use bytes::Bytes;
use kgents_http_client::{Diagnosis, is_from_tls_server};
use kgents_types::{Cause, Failure, FailureKind, InferenceCall};
use kgents_upstream::dial::{TLS_TEST_TIMEOUT, has_proxy};
use kgents_upstream::masking::Secrets;
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Method, RequestBuilder, Response};

use crate::catalog::Catalog;
use crate::headers;
use crate::provider::Provider;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a response, or of one streamed event.
pub(crate) const BODY_BYTES_MAX: usize = 64 << 20;

pub(crate) struct Client(reqwest::Client);

/// Why a body was not read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyError {
    Broken,
    TooLarge,
}

impl Client {
    pub fn new(catalog: &Catalog) -> std::io::Result<Self> {
        let has_tls = catalog
            .providers
            .iter()
            .any(|provider| provider.url.starts_with("https:"));
        let roots = if has_tls {
            kgents_http_client::Roots::System
        } else {
            kgents_http_client::Roots::Empty
        };
        let client = kgents_http_client::builder(roots)?.connect_timeout(CONNECT_TIMEOUT);
        client.build().map(Self).map_err(std::io::Error::other)
    }

    /// Builds a request without a body. `name` is the model, or the id of a stored response, and
    /// `headers` has the session ids. Also returns the provider's key and other secrets.
    pub fn request(
        &self,
        provider: &Provider,
        call: &InferenceCall,
        name: &str,
        mut headers: HeaderMap,
    ) -> Result<(RequestBuilder, Secrets), Failure> {
        let unusable = |what: &str| {
            let message = format!("cannot use the {what} of the provider `{}`", provider.name);
            Failure::new(FailureKind::Unavailable, message)
                .hint("operator: see the mesh's log, and mesh.yaml")
        };
        let mut url = provider
            .endpoint(call.api, name)
            .ok_or_else(|| unusable("URL"))?;
        // A sidecar could send any parameter, so they are filtered again.
        for (name, value) in &call.query {
            if InferenceCall::QUERY.contains(&name.as_str()) {
                url.query_pairs_mut().append_pair(name, value);
            }
        }
        let method = Method::from_bytes(call.api.method().as_bytes()).unwrap_or_default();
        let missing = |what, why: String| {
            unusable(what)
                .caused_by(Cause::SecretMissing)
                .with_detail(&why)
        };
        let mut secrets = headers::add(provider, call, &mut headers)
            .map_err(|why| missing("headers", format!("`headers`: {why}")))?;
        let key = provider.key().map_err(|error| {
            missing(
                "key",
                format!(
                    "cannot read its `key_file` {:?}: {error}",
                    provider.key_file.clone().unwrap_or_default()
                ),
            )
        })?;
        if let Some(key) = &key {
            let header = provider.key_header(key);
            let scheme = if header == "authorization" {
                "Bearer "
            } else {
                ""
            };
            let mut value = HeaderValue::try_from(format!("{scheme}{key}")).map_err(|_| {
                unusable("key").with_detail("its `key_file` must hold one line of text")
            })?;
            value.set_sensitive(true);
            headers.insert(header, value);
            secrets.add(key);
        }
        Ok((self.0.request(method, url).headers(headers), secrets))
    }

    /// Why a request got no response. Most TLS servers close a plain HTTP connection without a word,
    /// so only a handshake tells them from a provider that crashed.
    pub async fn diagnose(&self, error: &reqwest::Error) -> Diagnosis {
        let is_proxied = error.url().is_some_and(|url| has_proxy(url.as_str()));
        if error.is_connect() {
            let diagnosis = Diagnosis::of_connecting(error);
            return match diagnosis.cause {
                Some(Cause::NameNotResolved | Cause::ConnectionRefused | Cause::NoRoute)
                    if is_proxied =>
                {
                    Diagnosis::proxy()
                }
                _ => diagnosis,
            };
        }
        let diagnosis = Diagnosis::of(error);
        let is_broken = matches!(
            diagnosis.cause,
            Some(Cause::ConnectionClosed | Cause::WrongProtocol)
        );
        let plain = error
            .url()
            .filter(|url| is_broken && !is_proxied && url.scheme() == "http");
        let origin = plain.and_then(|url| url.host_str().zip(url.port_or_known_default()));
        let Some((host, port)) = origin else {
            return diagnosis;
        };
        let test = self
            .0
            .head(format!("https://{host}:{port}/"))
            .timeout(TLS_TEST_TIMEOUT);
        match test.send().await {
            Err(error) if !is_from_tls_server(&error) => diagnosis,
            _ => Diagnosis::expects_tls(),
        }
    }
}

/// Reads a complete response body, up to the size limit.
pub(crate) async fn read(mut response: Response) -> Result<Bytes, BodyError> {
    let mut body = Vec::new();
    while let Some(bytes) = response.chunk().await.map_err(|_| BodyError::Broken)? {
        body.extend_from_slice(&bytes);
        if body.len() > BODY_BYTES_MAX {
            return Err(BodyError::TooLarge);
        }
    }
    Ok(body.into())
}
