//! Fetches a JWKS from a server that has a private CA or requires a bearer token, like the
//! Kubernetes API server. The operator configures its URL, so `upstreams.allow` does not apply.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use jsonwebtoken::jwk::JwkSet;
use kgents_types::Failure;
use kgents_types::resources::Credentials;
use kgents_upstream::dial::{ACCEPT_DOCUMENT, InternalHttpClient, PostError, stored_header};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// The largest key set that is read.
const BYTES_MAX: usize = 1024 * 1024;
/// The timeout for connecting, and for the whole request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Why an issuer's keys cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The document is not a JWKS.
    #[error("invalid JWKS")]
    Invalid(#[source] serde_json::Error),
    /// The JWKS has no key.
    #[error("a JWKS without a key")]
    Empty,
    /// The CA file cannot be used.
    #[error("`{0}`")]
    CaFile(PathBuf, #[source] io::Error),
    /// The token file cannot be used.
    #[error("`{0}`")]
    TokenFile(PathBuf, #[source] Box<Failure>),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(io::Error),
    /// The server did not answer in time.
    #[error("timed out after {} s", TIMEOUT.as_secs())]
    TimedOut,
    /// The request failed.
    #[error(transparent)]
    Request(#[from] PostError),
    /// The response's status is not a success.
    #[error("the server returned {0}")]
    Status(StatusCode),
}

/// Parses a JWKS.
///
/// # Errors
/// If it is invalid or has no key.
pub fn key_set(bytes: &[u8]) -> Result<JwkSet, KeysError> {
    let keys: JwkSet = serde_json::from_slice(bytes).map_err(KeysError::Invalid)?;
    if keys.keys.is_empty() {
        return Err(KeysError::Empty);
    }
    Ok(keys)
}

/// The URL of a JWKS, and the credentials to fetch it. Both files are read for each request, since
/// Kubernetes replaces them in place.
#[derive(Clone, Debug)]
pub struct KeyEndpoint {
    /// Its URL.
    pub url: String,
    /// The CA certificates to trust instead of the system's, in PEM.
    pub ca_file: Option<PathBuf>,
    /// A file with the bearer token to send.
    pub token_file: Option<PathBuf>,
}

impl KeyEndpoint {
    /// The HTTP client and the headers of a request.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn client(&self) -> Result<(InternalHttpClient, HeaderMap), KeysError> {
        let client = match &self.ca_file {
            Some(file) => InternalHttpClient::trusting(file, TIMEOUT)
                .map_err(|error| KeysError::CaFile(file.clone(), error)),
            None => InternalHttpClient::new(TIMEOUT).map_err(KeysError::Tls),
        }?;
        let accept = HeaderValue::from_static(ACCEPT_DOCUMENT);
        let mut headers = HeaderMap::from_iter([(header::ACCEPT, accept)]);
        if let Some(file) = &self.token_file {
            let bearer = Credentials::BearerFile(file.display().to_string());
            let (name, value) = stored_header(&bearer)
                .map_err(|failure| KeysError::TokenFile(file.clone(), failure.into()))?;
            headers.insert(name, value);
        }
        Ok((client, headers))
    }

    pub(super) async fn fetch(&self) -> Result<Bytes, KeysError> {
        let (client, headers) = self.client()?;
        let request = client.get_with(self.url.clone(), headers, BYTES_MAX);
        let (status, body) = tokio::time::timeout(TIMEOUT, request)
            .await
            .map_err(|_| KeysError::TimedOut)??;
        if !status.is_success() {
            return Err(KeysError::Status(status));
        }
        Ok(body)
    }
}
