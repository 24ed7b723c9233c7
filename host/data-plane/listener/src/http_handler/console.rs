//! Serves the web console's static files at `/ui/`. They are public; the data comes from the API.

use super::{Body, text, whole};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use kgents_codecs::Encoded;
use kgents_types::ReplyHead;

/// The content type and bytes of a file, by its path below `/ui/`.
pub type Files = fn(&str) -> Option<(&'static str, &'static [u8])>;

/// No inline script, no other origin, and no frames.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

pub(super) fn answer(files: Files, request: &Request<Incoming>) -> Option<Response<Body>> {
    let below = request
        .uri()
        .path()
        .strip_prefix(kgents_codecs::passthrough::CONSOLE_PATH)?;
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return None;
    }
    if below.is_empty() {
        let mut response = text(StatusCode::PERMANENT_REDIRECT, "see /ui/\n");
        response
            .headers_mut()
            .insert(header::LOCATION, HeaderValue::from_static("ui/"));
        return Some(response);
    }
    let (content_type, bytes) = files(below.strip_prefix('/')?)?;
    let headers = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    let headers = headers
        .map(|(name, value)| (name, HeaderValue::from_static(value)))
        .into();
    Some(whole(
        &ReplyHead::default(),
        Encoded {
            status: StatusCode::OK,
            content_type,
            headers,
            body: bytes.into(),
        },
    ))
}
