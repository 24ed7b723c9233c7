//! Proxies a request to the nucleus without decoding it, streaming in both directions.

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use kgents_codecs::headers::strip_hop;
use kgents_codecs::ingress::{self, NucleusError};
use kgents_codecs::passthrough;
use kgents_codecs::reply::{ReplyBinding, ReplyShape};
use kgents_types::{Failure, ReplyHead};
use spin_sdk::http::{IncomingRequest, IncomingResponse, ResponseOutparam};

use super::incoming::{Head, headers};
use super::outgoing::{self, Events};
use super::wait::{ReadError, Reader, Writer, within};
use super::{log_failure, nucleus, once};
use crate::setup::Setup;

/// A shorter body is kept, so that its request can be sent again. A longer one is streamed.
const WHOLE_BYTES_MAX: usize = 64 * 1024;

/// Proxies one request and its response.
pub async fn pass(setup: &Setup, head: &Head, request: IncomingRequest, out: ResponseOutparam) {
    let failure = match forward_request(setup, head, &request).await {
        Ok(response) => match checked_head(setup, &response) {
            Ok((status, headers)) => {
                return forward_response(out, status, &headers, &response).await;
            }
            Err(failure) => failure,
        },
        Err(failure) => failure,
    };
    // The request was not decoded, so its binding is unknown; use the REST error format.
    let shape = ReplyShape::new(ReplyBinding::Rest);
    once(out, &ReplyHead::default(), &shape, Err(failure)).await;
}

async fn forward_request(
    setup: &Setup,
    head: &Head,
    request: &IncomingRequest,
) -> Result<IncomingResponse, Failure> {
    let log_failure = |fault: NucleusError| log_failure(setup, &fault);
    let host = head.host.as_deref();
    let mut headers = passthrough::proxy_headers(&head.headers, host, &setup.authorization);
    let has_body = head.method == Method::POST;
    if !has_body {
        headers.remove(header::CONTENT_LENGTH);
    }
    let build = || nucleus::request(setup, &request.method(), &head.target, headers.clone());
    if !has_body {
        return nucleus::send_whole(head, build, &[])
            .await
            .map_err(log_failure);
    }
    let no_body = || {
        log_failure(nucleus::unreachable(
            "the runtime did not provide a body to forward",
        ))
    };
    let mut reader = request
        .consume()
        .ok()
        .and_then(Reader::new)
        .ok_or_else(no_body)?;
    let reading = within(ingress::BODY_TIMEOUT, read_start(&mut reader)).await;
    let start = reading.ok_or_else(ingress::body_timed_out)?;
    let start = start.map_err(|ReadError| ingress::body_truncated())?;
    if start.len() < WHOLE_BYTES_MAX {
        return nucleus::send_whole(head, build, &start)
            .await
            .map_err(log_failure);
    }
    let outgoing = build().map_err(log_failure)?;
    let mut writer = outgoing
        .body()
        .ok()
        .and_then(Writer::new)
        .ok_or_else(no_body)?;
    let pending = nucleus::send(outgoing).map_err(log_failure)?;
    let copying = copy_body(&mut reader, &mut writer, &start);
    // Otherwise leave the body unfinished: the nucleus has stopped reading, or sees it truncated.
    if within(ingress::BODY_TIMEOUT, copying).await == Some(true) {
        writer.finish();
    } else {
        drop(writer);
    }
    nucleus::response_head(pending).map_err(log_failure)
}

/// Reads a whole body, or at least its first [`WHOLE_BYTES_MAX`].
async fn read_start(reader: &mut Reader) -> Result<Vec<u8>, ReadError> {
    let mut start = reader.next().await?.unwrap_or_default();
    while start.len() < WHOLE_BYTES_MAX
        && let Some(chunk) = reader.next().await?
    {
        start.extend_from_slice(&chunk);
    }
    Ok(start)
}

/// Copies a body, starting with `first`. Returns whether all of it was copied.
async fn copy_body(reader: &mut Reader, writer: &mut Writer, first: &[u8]) -> bool {
    if writer.write(first).await.is_err() {
        return false;
    }
    while let Ok(next) = reader.next().await {
        let Some(chunk) = next else { return true };
        if writer.write(&chunk).await.is_err() {
            return false;
        }
    }
    false
}

/// Returns the response's status and headers, or a failure if the nucleus rejected the gateway.
fn checked_head(
    setup: &Setup,
    response: &IncomingResponse,
) -> Result<(StatusCode, HeaderMap), Failure> {
    let status = StatusCode::from_u16(response.status()).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut headers = headers(&response.headers());
    if headers.contains_key(passthrough::GATEWAY) {
        return Err(log_failure(setup, &NucleusError::Refused(status)));
    }
    strip_hop(&mut headers);
    Ok((status, headers))
}

async fn forward_response(
    out: ResponseOutparam,
    status: StatusCode,
    headers: &HeaderMap,
    response: &IncomingResponse,
) {
    let Some(mut reader) = response.consume().ok().and_then(Reader::new) else {
        return outgoing::write(out, status, headers, &Bytes::new()).await;
    };
    if headers.contains_key(header::CONTENT_LENGTH) {
        let mut body = Vec::new();
        // A truncated body stays shorter than its `Content-Length`, so the caller notices.
        while let Ok(Some(chunk)) = reader.next().await {
            body.extend_from_slice(&chunk);
        }
        return outgoing::write(out, status, headers, &Bytes::from(body)).await;
    }
    let Some(mut stream) = Events::with(out, status, headers) else {
        return;
    };
    while let Ok(next) = reader.next().await {
        let Some(chunk) = next else {
            return stream.finish();
        };
        // Dropping the response tells the nucleus that the caller is gone.
        if stream.send(&chunk).await.is_err() {
            return;
        }
    }
}
