//! The HTTP client for providers.

use std::time::Duration;

use bytes::Bytes;
use kgents_types::{Failure, FailureKind, InferenceCall};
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
    ) -> Result<(RequestBuilder, Vec<String>), Failure> {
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
        let mut secrets = headers::add(provider, call, &mut headers).map_err(|why| {
            tracing::error!(
                provider = provider.name,
                why,
                "cannot use a provider's `headers`"
            );
            unusable("headers")
        })?;
        let key = provider.key().map_err(|error| {
            tracing::error!(provider = provider.name, file = ?provider.key_file, %error, "cannot read a provider's `key_file`");
            unusable("key")
        })?;
        if let Some(key) = &key {
            let header = provider.key_header(key);
            let scheme = if header == "authorization" {
                "Bearer "
            } else {
                ""
            };
            let mut value = HeaderValue::try_from(format!("{scheme}{key}")).map_err(|_| {
                tracing::error!(
                    provider = provider.name,
                    "a provider's `key_file` must hold one line of text"
                );
                unusable("key")
            })?;
            value.set_sensitive(true);
            headers.insert(header, value);
        }
        secrets.extend(key);
        // Masking a part of a longer secret first would leave the rest of it.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Ok((self.0.request(method, url).headers(headers), secrets))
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
