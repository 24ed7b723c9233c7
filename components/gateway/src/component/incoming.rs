//! Reads the caller's request head, and its body within size and time limits.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use kgents_a2a::head::RequestHead;
use kgents_a2a::{ingress, passthrough};
use kgents_types::Failure;
use spin_sdk::http::{Fields, IncomingRequest};

use super::wait::{ReadError, Reader, within};
use crate::setup::Setup;

/// Everything of a request but its body.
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
            // What is no method is one that no path takes.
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

    /// Whether it is for the nucleus alone to read. An answer to HEAD tells the length of a
    /// body that is not there, and no runtime takes that from a component.
    pub fn is_passed(&self) -> bool {
        self.method != Method::HEAD && passthrough::is_passed(self.path())
    }

    pub fn borrow(&self) -> RequestHead<'_> {
        RequestHead {
            method: &self.method,
            path: self.path(),
            query: self.target.split_once('?').map(|(_, query)| query),
            headers: &self.headers,
        }
    }

    pub fn base_url(&self, setup: &Setup, otherwise: &str) -> String {
        ingress::base_url(setup.public_url.as_deref(), self.host.as_deref(), otherwise)
    }
}

/// Headers as the codecs take them.
pub fn headers(fields: &Fields) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in fields.entries() {
        let name = HeaderName::from_bytes(name.as_bytes());
        let value = HeaderValue::from_bytes(&value);
        // The runtime has parsed them once; what is no header is none.
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    headers
}

/// Reads a whole body of at most `max` bytes. What is beyond is read too and
/// thrown away, within bounds, before that is said.
pub async fn body(request: IncomingRequest, max: usize) -> Result<Bytes, Failure> {
    let reader = request.consume().ok().and_then(Reader::new);
    let Some(mut reader) = reader else {
        return Err(ingress::body_truncated());
    };
    match within(ingress::BODY_TIMEOUT, whole(&mut reader, max)).await {
        Some(Ok(body)) => Ok(Bytes::from(body)),
        Some(Err(BodyError::TooLong)) => {
            within(ingress::DRAIN_TIMEOUT, drain(&mut reader)).await;
            Err(ingress::too_large(max))
        }
        Some(Err(BodyError::Broken)) => Err(ingress::body_truncated()),
        None => Err(ingress::body_timed_out()),
    }
}

/// Why a body was not read.
enum BodyError {
    TooLong,
    Broken,
}

async fn whole(reader: &mut Reader, max: usize) -> Result<Vec<u8>, BodyError> {
    let mut body = Vec::new();
    while let Some(bytes) = reader.next().await.map_err(|ReadError| BodyError::Broken)? {
        if body.len() + bytes.len() > max {
            return Err(BodyError::TooLong);
        }
        if body.is_empty() {
            body = bytes;
        } else {
            body.extend_from_slice(&bytes);
        }
    }
    Ok(body)
}

/// Reads on and throws away.
async fn drain(reader: &mut Reader) {
    let mut left = ingress::DRAIN_BYTES_MAX;
    while let Ok(Some(bytes)) = reader.next().await {
        left = match left.checked_sub(bytes.len()) {
            Some(left) => left,
            None => return,
        };
    }
}
