//! Writes the response to the caller.
//!
//! A complete body is written and finished *before* the response is handed to the runtime, if it
//! fits the runtime's buffer (1 MiB). Head and body then leave together. Spin does not set
//! TCP_NODELAY, so a body sent after its head can wait 40 ms for a delayed ACK.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use kgents_codecs::ingress;
use kgents_codecs::reply::{EVENT_STREAM, Encoded};
use kgents_types::ReplyHead;
use spin_sdk::http::{Fields, OutgoingResponse, ResponseOutparam};

use super::wait::{Closed, Writer};

/// Converts a header map to WASI fields.
pub fn fields(headers: &HeaderMap) -> Fields {
    let entries: Vec<(String, Vec<u8>)> = headers
        .iter()
        .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()))
        .collect();
    Fields::from_list(&entries).unwrap_or_else(|_| Fields::new())
}

/// Sends a plain-text response.
pub async fn plain(out: ResponseOutparam, status: StatusCode, text: &str) {
    whole(out, &ReplyHead::default(), ingress::plain(status, text)).await;
}

/// Sends an encoded unary response.
pub async fn whole(out: ResponseOutparam, head: &ReplyHead, encoded: Encoded) {
    let mut headers = ingress::unary_headers(head, &encoded);
    let length = HeaderValue::from(encoded.body.len());
    headers.insert(header::CONTENT_LENGTH, length);
    write(out, encoded.status, &headers, &encoded.body).await;
}

/// Sends a stream with a single event.
pub async fn one_event(out: ResponseOutparam, head: &ReplyHead, event: &Bytes) {
    let headers = ingress::stream_headers(head, EVENT_STREAM);
    write(out, StatusCode::OK, &headers, event).await;
}

/// Sends a complete response with these headers.
pub async fn write(out: ResponseOutparam, status: StatusCode, headers: &HeaderMap, body: &Bytes) {
    let response = response(status, headers);
    let Some(mut writer) = response.body().ok().and_then(Writer::new) else {
        return out.set(response);
    };
    let written = writer.begin(body).unwrap_or_default();
    let rest = body.get(written..).unwrap_or_default();
    if rest.is_empty() {
        writer.finish();
        return out.set(response);
    }
    out.set(response);
    // A write error means that the caller has disconnected.
    if writer.write(rest).await.is_ok() {
        writer.finish();
    }
}

fn response(status: StatusCode, headers: &HeaderMap) -> OutgoingResponse {
    let response = OutgoingResponse::new(fields(headers));
    // A new response has the status 200.
    if status != StatusCode::OK {
        // Cannot fail for a three-digit status.
        let _ = response.set_status_code(status.as_u16());
    }
    response
}

/// An open event stream to the caller.
pub struct Events(Writer);

impl Events {
    /// Sends the response head. Returns `None` if the runtime provides no body.
    pub fn begin(out: ResponseOutparam, head: &ReplyHead) -> Option<Self> {
        let headers = ingress::stream_headers(head, EVENT_STREAM);
        Self::with(out, StatusCode::OK, &headers)
    }

    /// Like [`Self::begin`], with the status and headers of a proxied response.
    pub fn with(out: ResponseOutparam, status: StatusCode, headers: &HeaderMap) -> Option<Self> {
        let response = response(status, headers);
        let writer = response.body().ok().and_then(Writer::new);
        out.set(response);
        writer.map(Self)
    }

    /// Sends an event.
    pub async fn send(&mut self, event: &[u8]) -> Result<(), Closed> {
        self.0.write(event).await
    }

    /// Sends a final error event, and ends the stream.
    pub async fn fail(mut self, event: &[u8]) {
        if self.send(event).await.is_ok() {
            self.finish();
        }
    }

    /// Ends the stream.
    pub fn finish(self) {
        self.0.finish();
    }
}
