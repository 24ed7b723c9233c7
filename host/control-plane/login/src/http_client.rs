//! Sends OAuth requests, and converts their errors.

use std::time::Duration;

use futures_util::future::BoxFuture;
use http::header;
use kgents_oauth::{Error, Fetch, HttpRequest, HttpResponse};
use kgents_types::{Cause, Failure, FailureKind};
use kgents_upstream::dial::{InternalHttpClient, PostError, USER_AGENT};
use kgents_upstream::endpoint::is_same_origin;

/// The timeout of one request. It is generous, because a refresh that times out may lose its grant.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// The largest response that is read.
const BYTES_MAX: usize = 256 * 1024;

/// Chooses a request's allowlist by its origin.
pub(crate) struct HttpClient<'a> {
    /// The URL that the mesh is configured with, and the client for its origin.
    pub configured: (&'a str, &'a InternalHttpClient),
    /// The client for the other origins that metadata names.
    pub others: &'a InternalHttpClient,
}

impl Fetch for HttpClient<'_> {
    fn fetch(&self, mut request: HttpRequest) -> BoxFuture<'_, Result<HttpResponse, Error>> {
        let url = request.uri().to_string();
        let client = if is_same_origin(self.configured.0, &url) {
            self.configured.1
        } else {
            self.others
        };
        request.headers_mut().insert(header::USER_AGENT, USER_AGENT);
        let sending = client.send(request.map(Into::into), BYTES_MAX);
        Box::pin(async move {
            let why = match tokio::time::timeout(TIMEOUT, sending).await {
                Ok(Ok(response)) => return Ok(response.map(Into::into)),
                Ok(Err(PostError::Forbidden(_))) => return Err(forbidden(&url)),
                Ok(Err(error)) => format!("cannot be reached: {error}"),
                Err(_) => format!("timed out after {} s", TIMEOUT.as_secs()),
            };
            Err(Error::Unreachable { url, why })
        })
    }
}

pub(crate) fn forbidden(url: &str) -> Error {
    Error::Forbidden(format!("`{url:.256}` is not an allowed address"))
}

/// The failure of a login at `place`.
pub(crate) fn failure(place: &str, error: &Error) -> Failure {
    let message = format!("cannot log in at `{place}`: {error}");
    match error {
        Error::Unreachable { .. } => {
            let failure = Failure::new(FailureKind::Unreachable, message).hint("try again shortly");
            failure.caused_by(Cause::AuthorizationServer)
        }
        Error::Forbidden(_) => Failure::new(FailureKind::Refused, message)
            .hint("the operator can allow the range under `notifications.allow` in mesh.yaml"),
        _ if error.is_invalid_client() => Failure::new(FailureKind::Refused, message)
            .hint("the operator can check the client's id, secret and type at the authorization server")
            .caused_by(Cause::AuthorizationServer),
        _ => Failure::new(FailureKind::Refused, message),
    }
}
