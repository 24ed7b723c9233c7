//! The HTTP client for providers.

use std::collections::HashMap;
use std::time::Duration;

use kgents_types::{Failure, FailureKind, InferenceApi};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::provider::Provider;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Client {
    http: reqwest::Client,
    /// Until when a provider is tried last, after a failure.
    pub backoff_until: Mutex<HashMap<String, Instant>>,
}

impl Client {
    pub fn new(providers: &[Provider]) -> std::io::Result<Self> {
        let has_tls = providers
            .iter()
            .any(|provider| provider.url.starts_with("https:"));
        let roots = if has_tls {
            kgents_http_client::Roots::System
        } else {
            kgents_http_client::Roots::Empty
        };
        let client = kgents_http_client::builder(roots)?.connect_timeout(CONNECT_TIMEOUT);
        Ok(Self {
            http: client.build().map_err(std::io::Error::other)?,
            backoff_until: Mutex::default(),
        })
    }

    /// A request with the provider's key, and that key.
    pub fn request(
        &self,
        provider: &Provider,
        api: InferenceApi,
    ) -> Result<(reqwest::RequestBuilder, Option<String>), Failure> {
        let method = if api == InferenceApi::Models {
            reqwest::Method::GET
        } else {
            reqwest::Method::POST
        };
        let request = self.http.request(
            method,
            format!("{}/{}", provider.url.trim_end_matches('/'), api.path()),
        );
        let key = provider.key().map_err(|error| {
            tracing::error!(provider = provider.name, file = ?provider.key_file, %error, "cannot read a provider's `key_file`");
            Failure::new(FailureKind::Unavailable, format!("cannot read the key of `{}`", provider.name)).hint("see the mesh's log")
        })?;
        Ok((
            key.iter()
                .fold(request, reqwest::RequestBuilder::bearer_auth),
            key,
        ))
    }
}
