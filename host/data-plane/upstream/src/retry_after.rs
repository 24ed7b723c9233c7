//! Reads the `Retry-After` header.

use http::{HeaderMap, StatusCode, header};
use std::time::{Duration, SystemTime};

/// Returns the delay that a 429 or 503 response asks for. Source: RFC 9110 §10.2.3.
pub fn retry_after(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    if !matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    ) {
        return None;
    }
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    match value.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => {
            let date = httpdate::parse_http_date(value).ok()?;
            date.duration_since(SystemTime::now()).ok()
        }
    }
}

/// Like [`retry_after`], rounded up to the whole seconds that callers get.
pub(crate) fn retry_after_seconds(status: StatusCode, headers: &HeaderMap) -> Option<u32> {
    retry_after(status, headers).map(|delay| delay.as_secs_f64().ceil() as u32)
}
