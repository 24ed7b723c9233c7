//! Proxies a request to the nucleus without decoding it, streaming in both directions.

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use kgents_codecs::headers::strip_hop;
use kgents_codecs::ingress::{self, NucleusError};
use kgents_codecs::passthrough;
use kgents_codecs::reply::{ReplyBinding, ReplyShape};
use kgents_types::{Failure, ReplyHead};
use spin_sdk::http::{IncomingRequest, IncomingResponse, OutgoingRequest, ResponseOutparam};
use spin_sdk::wit::wasi::http0_2_0::types::FutureIncomingResponse;

use super::incoming::{Head, headers};
use super::outgoing::{self, Events};
use super::wait::{ReadError, Reader, Writer, within};
use super::{log_failure, nucleus, once};
use crate::setup::Setup;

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
    let outgoing = nucleus::request(setup, &request.method(), &head.target, headers);
    let outgoing = outgoing.map_err(log_failure)?;
    let pending = if has_body {
        send_with_body(setup, outgoing, request).await?
    } else {
        nucleus::send(outgoing).map_err(log_failure)?
    };
    nucleus::response_head(pending).map_err(log_failure)
}

/// Sends `outgoing` with the body of `request`. The first chunk, usually the whole body, leaves
/// together with the head.
async fn send_with_body(
    setup: &Setup,
    outgoing: OutgoingRequest,
    request: &IncomingRequest,
) -> Result<FutureIncomingResponse, Failure> {
    let log_failure = |fault: NucleusError| log_failure(setup, &fault);
    let reader = request.consume().ok().and_then(Reader::new);
    let writer = outgoing.body().ok().and_then(Writer::new);
    let (Some(mut reader), Some(mut writer)) = (reader, writer) else {
        let fault = nucleus::unreachable("the runtime did not provide a body to forward");
        return Err(log_failure(fault));
    };
    let first = match within(ingress::BODY_TIMEOUT, reader.next()).await {
        Some(Ok(first)) => first.unwrap_or_default(),
        Some(Err(ReadError)) => return Err(ingress::body_truncated()),
        None => return Err(ingress::body_timed_out()),
    };
    let written = writer.begin(&first).unwrap_or_default();
    let pending = nucleus::send(outgoing).map_err(log_failure)?;
    let rest = first.get(written..).unwrap_or_default();
    let copying = copy_body(&mut reader, &mut writer, rest);
    // Otherwise leave the body unfinished: the nucleus has stopped reading, or sees it truncated.
    if within(ingress::BODY_TIMEOUT, copying).await == Some(true) {
        writer.finish();
    }
    Ok(pending)
}

/// Copies a body, starting with `first`. Returns whether all of it was copied.
async fn copy_body(reader: &mut Reader, writer: &mut Writer, first: &[u8]) -> bool {
    if !first.is_empty() && writer.write(first).await.is_err() {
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
