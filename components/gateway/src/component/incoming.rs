//! Reads the caller's request head, and its body within size and time limits.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use kgents_codecs::head::RequestHead;
use kgents_codecs::{ingress, passthrough};
use kgents_types::Failure;
use spin_sdk::http::{Fields, IncomingRequest};

use super::wait::{ReadError, Reader, within};
use crate::setup::Setup;

/// Smaller chunks of a body are merged, so that a body sent byte by byte takes no more memory.
const CHUNK_BYTES_MIN: usize = 4096;
/// The prefix of the runtime's routing headers, which neither the gateway nor the nucleus reads.
const ROUTING_PREFIX: &str = "spin-";

/// A request's method, target and headers.
pub struct Head {
    pub method: Method,
    pub headers: HeaderMap,
    /// Path and query as received.
    pub target: String,
    /// Host and port that the caller used.
    pub host: Option<String>,
}

impl Head {
    pub fn of(request: &IncomingRequest) -> Self {
        let method = request.method().to_string();
        Self {
            // An invalid method becomes TRACE, which no route allows.
            method: method.parse().unwrap_or(Method::TRACE),
            headers: headers(&request.headers()),
            target: request.path_with_query().unwrap_or_default(),
            host: request.authority(),
        }
    }

    pub fn path(&self) -> &str {
        let path = self.target.split('?').next().unwrap_or_default();
        if path.is_empty() { "/" } else { path }
    }

    /// Whether the request is proxied without decoding. HEAD never is: its response declares the
    /// length of an absent body, which no runtime accepts from a component.
    pub fn is_passed(&self) -> bool {
        let is_console = self.method == Method::GET && passthrough::is_console(self.path());
        let is_login = self.path().starts_with(passthrough::LOGIN_PREFIX);
        is_console
            || (self.method != Method::HEAD && (is_login || passthrough::is_passed(self.path())))
    }

    pub fn borrow(&self) -> RequestHead<'_> {
        RequestHead {
            method: &self.method,
            path: self.path(),
            query: self.target.split_once('?').map(|(_, query)| query),
            headers: &self.headers,
        }
    }

    pub fn base_url(&self, setup: &Setup, fallback: &str) -> String {
        ingress::base_url(setup.public_url.as_deref(), self.host.as_deref(), fallback)
    }
}

/// Converts WASI fields to a header map, without the routing headers.
pub fn headers(fields: &Fields) -> HeaderMap {
    let mut entries = fields.entries();
    entries.retain(|(name, _)| !name.starts_with(ROUTING_PREFIX));
    let mut headers = HeaderMap::try_with_capacity(entries.len()).unwrap_or_default();
    for (name, value) in entries {
        let name = HeaderName::from_bytes(name.as_bytes());
        let value = HeaderValue::try_from(value);
        // The runtime has already parsed the headers; an invalid one is skipped.
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    headers
}

/// Reads a body of at most `max` bytes. A larger one is drained, within limits, before the error
/// is returned.
pub async fn body(request: IncomingRequest, max: usize) -> Result<Bytes, Failure> {
    let reader = request.consume().ok().and_then(Reader::new);
    let Some(mut reader) = reader else {
        return Err(ingress::body_truncated());
    };
    match within(ingress::BODY_TIMEOUT, read_to_end(&mut reader, max)).await {
        Some(Ok(body)) => Ok(Bytes::from(body)),
        Some(Err(BodyError::TooLong)) => {
            within(ingress::DRAIN_TIMEOUT, drain(&mut reader)).await;
            Err(ingress::too_large(max))
        }
        Some(Err(BodyError::Truncated)) => Err(ingress::body_truncated()),
        None => Err(ingress::body_timed_out()),
    }
}

/// Why a body was not read.
enum BodyError {
    TooLong,
    Truncated,
}

/// Joins the chunks at the end, because a buffer that doubles would take up to four times the body.
async fn read_to_end(reader: &mut Reader, max: usize) -> Result<Vec<u8>, BodyError> {
    let mut chunks = Vec::new();
    let mut length = 0;
    while let Some(bytes) = reader
        .next()
        .await
        .map_err(|ReadError| BodyError::Truncated)?
    {
        length += bytes.len();
        if length > max {
            return Err(BodyError::TooLong);
        }
        match chunks.last_mut() {
            Some(last) if Vec::len(last) < CHUNK_BYTES_MIN => last.extend_from_slice(&bytes),
            _ => chunks.push(bytes),
        }
    }
    Ok(match chunks.as_mut_slice() {
        [only] => std::mem::take(only),
        chunks => chunks.concat(),
    })
}

/// Reads and discards the rest of a body.
async fn drain(reader: &mut Reader) {
    let mut left = ingress::DRAIN_BYTES_MAX;
    while let Ok(Some(bytes)) = reader.next().await {
        left = match left.checked_sub(bytes.len()) {
            Some(left) => left,
            None => return,
        };
    }
}
