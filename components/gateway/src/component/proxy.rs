//! Proxies a request to the nucleus without decoding it, streaming in both directions.

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use kgents_a2a::headers::strip_hop;
use kgents_a2a::ingress::{self, NucleusError};
use kgents_a2a::passthrough;
use kgents_a2a::reply::{ReplyBinding, ReplyShape};
use kgents_types::{Failure, ReplyHead};
use spin_sdk::http::{IncomingRequest, IncomingResponse, OutgoingRequest, ResponseOutparam};
use spin_sdk::wit::wasi::http0_2_0::types::FutureIncomingResponse;

use super::incoming::{Head, headers};
use super::outgoing::{self, Events};
use super::wait::{ReadError, Reader, Writer, within};
use super::{log_failure, nucleus, once};
use crate::setup::Setup;

/// Passes one request on, and its answer back.
pub async fn pass(setup: &Setup, head: &Head, request: IncomingRequest, out: ResponseOutparam) {
    let failure = match ask(setup, head, &request).await {
        Ok(response) => match headed(setup, &response) {
            Ok((status, headers)) => return answer(out, status, &headers, &response).await,
            Err(failure) => failure,
        },
        Err(failure) => failure,
    };
    // What the request asked for was never read, so that is no answer in its words.
    let shape = ReplyShape::new(ReplyBinding::Rest);
    once(out, &ReplyHead::default(), &shape, Err(failure)).await;
}

async fn ask(
    setup: &Setup,
    head: &Head,
    request: &IncomingRequest,
) -> Result<IncomingResponse, Failure> {
    let log_failure = |fault: NucleusError| log_failure(setup, &fault);
    let host = head.host.as_deref();
    let mut headers = passthrough::toward_nucleus(&head.headers, host, &setup.authorization);
    let has_body = head.method == Method::POST;
    if !has_body {
        headers.remove(header::CONTENT_LENGTH);
    }
    let outgoing = nucleus::request(setup, &request.method(), &head.target, &headers);
    let outgoing = outgoing.map_err(log_failure)?;
    let pending = if has_body {
        send_with_body(setup, outgoing, request).await?
    } else {
        nucleus::send(outgoing).map_err(log_failure)?
    };
    nucleus::answered(pending).await.map_err(log_failure)
}

/// Sends a request with the body of another. Its first piece, mostly all there is, leaves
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
    let carrying = carry(&mut reader, &mut writer, rest);
    // Else the nucleus did not want it all, or sees that it was cut off.
    if within(ingress::BODY_TIMEOUT, carrying).await == Some(true) {
        writer.finish();
    }
    Ok(pending)
}

/// Passes a body on, beginning with `first`; true when that was all of it.
async fn carry(reader: &mut Reader, writer: &mut Writer, first: &[u8]) -> bool {
    if !first.is_empty() && writer.write(first).await.is_err() {
        return false;
    }
    while let Ok(next) = reader.next().await {
        let Some(piece) = next else { return true };
        if writer.write(&piece).await.is_err() {
            return false;
        }
    }
    false
}

/// Status and headers of an answer, unless it says that this gateway is none.
fn headed(setup: &Setup, response: &IncomingResponse) -> Result<(StatusCode, HeaderMap), Failure> {
    let status = StatusCode::from_u16(response.status()).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut headers = headers(&response.headers());
    if headers.contains_key(passthrough::GATEWAY) {
        return Err(log_failure(setup, &NucleusError::Refused(status)));
    }
    strip_hop(&mut headers);
    Ok((status, headers))
}

async fn answer(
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
        // One that breaks off is shorter than its length, so that the caller sees it.
        while let Ok(Some(piece)) = reader.next().await {
            body.extend_from_slice(&piece);
        }
        return outgoing::write(out, status, headers, &Bytes::from(body)).await;
    }
    let Some(mut stream) = Events::with(out, status, headers) else {
        return;
    };
    while let Ok(next) = reader.next().await {
        let Some(piece) = next else {
            return stream.finish();
        };
        // Dropping the nucleus's answer tells it that nobody listens any more.
        if stream.send(&piece).await.is_err() {
            return;
        }
    }
}
