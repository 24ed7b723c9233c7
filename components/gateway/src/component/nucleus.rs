//! HTTP client for the nucleus: a streamed `/v1/exchange` call, or a request from `proxy`.

use std::sync::LazyLock;
use std::time::Instant;

use http::{HeaderMap, HeaderValue, StatusCode, header};
use kgents_codecs::exchange_reader::{ExchangeReader, Step};
use kgents_codecs::exchange_wire::{self, ExchangeRequest, WireError};
use kgents_codecs::ingress::{HEARTBEAT_AFTER, NucleusError, READY_PATH};
use kgents_codecs::passthrough;
use kgents_codecs::reply::JSON;
use kgents_types::Operation;
use spin_sdk::http::{ErrorCode, IncomingResponse, Method, OutgoingRequest, Scheme};
use spin_sdk::wit::wasi::http0_2_0::outgoing_handler;
use spin_sdk::wit::wasi::http0_2_0::types::{FutureIncomingResponse, RequestOptions};

use super::incoming::Head;
use super::outgoing::fields;
use super::wait::{ReadError, Reader, Writer, within};
use crate::retry;
use crate::setup::{AUTHORIZATION, Setup};

/// The environment variable with this component's digest; see `spin.toml`.
const DIGEST_VARIABLE: &str = "KGENTS_DIGEST_GATEWAY";
/// The room for a short call with its token. A model call gets more, also for long headers.
const CALL_BYTES: usize = 2048;
/// The connect timeout, in nanoseconds. The nucleus is on the local network.
const CONNECT_NS: u64 = 5_000_000_000;
/// The idle timeout, in nanoseconds: long enough to miss two heartbeats.
const IDLE_NS: u64 = 3 * HEARTBEAT_AFTER.as_secs() * 1_000_000_000;

/// A response from the nucleus. Field order matters: the body must be dropped before the response.
pub struct Answer {
    reader: Reader,
    _response: IncomingResponse,
    lines: ExchangeReader,
}

impl Answer {
    /// Returns the next step. None follows `Answer`, `End` or an error.
    pub async fn step(&mut self) -> Result<Step, NucleusError> {
        loop {
            if let Some(step) = self.lines.step().map_err(NucleusError::BadResponse)? {
                return Ok(step);
            }
            if self.lines.is_over() {
                return Err(NucleusError::BadResponse(WireError::OutOfOrder));
            }
            match self.reader.next().await {
                Ok(Some(bytes)) => self.lines.feed(&bytes),
                Ok(None) | Err(ReadError) => self.lines.close(),
            }
        }
    }
}

/// Calls the nucleus, and waits for the first step of its response.
pub async fn ask(
    setup: &Setup,
    head: &Head,
    exchange: ExchangeRequest,
) -> Result<(Answer, Step), NucleusError> {
    let headers = match exchange.token {
        Some(_) => HeaderMap::new(),
        None => passthrough::origin_headers(&head.headers, head.host.as_deref()),
    };
    let mut answer = call(setup, head, headers, &exchange).await?;
    drop(exchange);
    let step = answer.step().await?;
    Ok((answer, step))
}

async fn call(
    setup: &Setup,
    head: &Head,
    mut headers: HeaderMap,
    exchange: &ExchangeRequest,
) -> Result<Answer, NucleusError> {
    let body = encode(exchange)?;
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
    headers.insert(AUTHORIZATION, setup.authorization.clone());
    let build = || request(setup, &Method::Post, exchange_wire::PATH, headers.clone());
    let response = send_whole(head, build, &body).await?;
    let status = response.status();
    if status != StatusCode::OK.as_u16() {
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
        return Err(NucleusError::Refused(status));
    }
    let reader = response.consume().ok().and_then(Reader::new);
    Ok(Answer {
        reader: reader.ok_or_else(|| unreachable("the response has no body"))?,
        _response: response,
        lines: ExchangeReader::new(exchange_wire::LINE_BYTES_MAX),
    })
}

/// Sends the request that `build` makes for the caller's request `head`, and waits for the response
/// head. Tries again while no connection can be made, unless `head` is the readiness probe.
pub async fn send_whole(
    head: &Head,
    build: impl Fn() -> Result<OutgoingRequest, NucleusError>,
    body: &[u8],
) -> Result<IncomingResponse, NucleusError> {
    let began = Instant::now();
    loop {
        let pending = send_with(build()?, body).await?;
        let code = match outcome(pending)? {
            Ok(response) => return Ok(response),
            Err(code) => code,
        };
        let may_pass = is_not_connected(&code) && head.path() != READY_PATH;
        let Some(delay) = retry::delay(began.elapsed()).filter(|_| may_pass) else {
            return Err(classify(&code));
        };
        within(delay, std::future::pending::<()>()).await;
    }
}

async fn send_with(
    request: OutgoingRequest,
    body: &[u8],
) -> Result<FutureIncomingResponse, NucleusError> {
    if body.is_empty() {
        return send(request);
    }
    let writer = request.body().ok().and_then(Writer::new);
    let mut writer =
        writer.ok_or_else(|| unreachable("the runtime did not provide a request body"))?;
    // Buffer as much as fits before sending, so that head and body leave together.
    let written = writer.begin(body).unwrap_or_default();
    let rest = body.get(written..).unwrap_or_default();
    if rest.is_empty() {
        writer.finish();
        return send(request);
    }
    let pending = send(request)?;
    // A write error is not fatal: the nucleus may refuse before reading the whole body.
    if writer.write(rest).await.is_ok() {
        writer.finish();
    }
    Ok(pending)
}

/// Serializes a call. A buffer that grows is copied each time, so it starts with room for a model
/// call's body, which is the largest.
fn encode(exchange: &ExchangeRequest) -> Result<Vec<u8>, NucleusError> {
    let model_body_bytes = match &exchange.call.operation {
        Operation::Infer(call) => call.body.as_bytes().len(),
        _ => 0,
    };
    let mut body = Vec::with_capacity(CALL_BYTES + model_body_bytes + model_body_bytes / 64);
    serde_json::to_writer(&mut body, exchange)
        .map_err(|error| unreachable(&format!("cannot encode the call: {error}")))?;
    Ok(body)
}

/// Builds a request to the nucleus, without its body.
pub fn request(
    setup: &Setup,
    method: &Method,
    target: &str,
    mut headers: HeaderMap,
) -> Result<OutgoingRequest, NucleusError> {
    static DIGEST: LazyLock<Option<HeaderValue>> = LazyLock::new(|| {
        let digest = std::env::var(DIGEST_VARIABLE).unwrap_or_default();
        digest.parse().ok()
    });
    if let Some(digest) = &*DIGEST {
        headers.insert(passthrough::DIGEST, digest.clone());
    }
    let request = OutgoingRequest::new(fields(&headers));
    let scheme = if setup.scheme == http::uri::Scheme::HTTPS {
        Scheme::Https
    } else {
        Scheme::Http
    };
    let set = [
        request.set_method(method),
        request.set_scheme(Some(&scheme)),
        request.set_authority(Some(setup.nucleus.as_str())),
        request.set_path_with_query(Some(target)),
    ];
    if set.iter().all(Result::is_ok) {
        Ok(request)
    } else {
        Err(unreachable("the runtime rejected the address"))
    }
}

/// Sends a request. Its body can still be written afterwards.
pub fn send(request: OutgoingRequest) -> Result<FutureIncomingResponse, NucleusError> {
    let options = RequestOptions::new();
    // A runtime that does not support these timeouts applies its own.
    let _ = options.set_connect_timeout(Some(CONNECT_NS));
    let _ = options.set_first_byte_timeout(Some(IDLE_NS));
    let _ = options.set_between_bytes_timeout(Some(IDLE_NS));
    outgoing_handler::handle(request, Some(options))
        .map_err(|code| unreachable(&format!("{code:?}")))
}

/// Waits for the response head.
pub fn response_head(pending: FutureIncomingResponse) -> Result<IncomingResponse, NucleusError> {
    outcome(pending)?.map_err(|code| classify(&code))
}

/// Blocks, since the request has nothing else to do meanwhile.
fn outcome(
    pending: FutureIncomingResponse,
) -> Result<Result<IncomingResponse, ErrorCode>, NucleusError> {
    pending.subscribe().block();
    let outcome = pending.get().and_then(Result::ok);
    outcome.ok_or_else(|| unreachable("the runtime did not provide the response"))
}

/// Whether the nucleus's address is known, but no connection was made.
fn is_not_connected(code: &ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ConnectionRefused
            | ErrorCode::ConnectionTimeout
            | ErrorCode::DestinationUnavailable
            | ErrorCode::DestinationIpUnroutable
    )
}

/// Classifies an error by whether the request may have reached the nucleus.
fn classify(code: &ErrorCode) -> NucleusError {
    let reason = format!("{code:?}");
    match code {
        _ if is_not_connected(code) => NucleusError::Unreachable(reason),
        ErrorCode::DnsTimeout
        | ErrorCode::DnsError(_)
        | ErrorCode::DestinationNotFound
        | ErrorCode::DestinationIpProhibited
        | ErrorCode::HttpRequestDenied
        | ErrorCode::HttpRequestUriInvalid => NucleusError::Unreachable(reason),
        _ => NucleusError::Lost(reason),
    }
}

pub fn unreachable(reason: &str) -> NucleusError {
    NucleusError::Unreachable(reason.to_owned())
}
