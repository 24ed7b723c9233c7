//! The HTTP client that the caller supplies.

use futures_util::future::BoxFuture;
use http::{StatusCode, header, request};
use oauth2::{HttpRequest, HttpResponse};
use serde::de::DeserializeOwned;

use crate::error::Error;

pub(crate) const JSON: &str = "application/json";

/// Sends HTTP requests.
pub trait Fetch: Send + Sync {
    /// Sends a request, with a timeout and a size limit. It must not follow a redirect to another
    /// origin.
    fn fetch(&self, request: HttpRequest) -> BoxFuture<'_, Result<HttpResponse, Error>>;
}

pub(crate) fn build(request: request::Builder, body: String) -> Result<HttpRequest, Error> {
    let request = request.body(body.into_bytes());
    request.map_err(|error| Error::Invalid(format!("the metadata has an invalid URL: {error}")))
}

/// Sends a request. A status that means "try again" is an error.
pub(crate) async fn send(http: &dyn Fetch, request: HttpRequest) -> Result<HttpResponse, Error> {
    let url = request.uri().to_string();
    let response = http.fetch(request).await?;
    let status = response.status();
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        let why = format!("returned {}", status.as_u16());
        return Err(Error::Unreachable { url, why });
    }
    Ok(response)
}

/// Returns the first of these documents that exists and has the expected fields. Some servers
/// answer an unknown path with a web page, or with 500.
pub(crate) async fn first_document<T: DeserializeOwned>(
    http: &dyn Fetch,
    urls: &[String],
) -> Result<Option<T>, Error> {
    let mut outage = None;
    for url in urls {
        let request = http::Request::get(url).header(header::ACCEPT, JSON);
        match send(http, build(request, String::new())?).await {
            Ok(response) if response.status().is_success() => {
                if let Ok(document) = serde_json::from_slice(response.body()) {
                    return Ok(Some(document));
                }
            }
            Ok(_) => {}
            Err(error @ Error::Unreachable { .. }) => outage = Some(error),
            Err(error) => return Err(error),
        }
    }
    outage.map_or(Ok(None), Err)
}
