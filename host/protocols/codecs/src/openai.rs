//! Decodes requests to language models, and encodes their errors and stream events, in the forms
//! of OpenAI and Anthropic.

use bytes::Bytes;
use http::header::{RETRY_AFTER, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind, InferenceApi, InferenceCall, Operation, Payload};
use memchr::memchr2;
use serde_json::json;

use crate::head::RequestHead;
use crate::query;

/// The longest `Retry-After` in seconds that a client should sleep for.
const RETRY_SECONDS_MAX: u64 = 60;

/// The failure metadata key that turns a 405 into a 426.
const WEBSOCKET_FACT: &str = "websocket";

/// Refuses a WebSocket handshake with 426, on which clients such as Codex use HTTP at once. Proxies
/// and Spin remove `Upgrade`, but not the handshake's own headers.
pub(crate) fn refuse_websocket(headers: &HeaderMap) -> Result<(), Failure> {
    let mut upgrades = headers.get_all(UPGRADE).iter();
    let is_handshake = headers.contains_key(SEC_WEBSOCKET_VERSION)
        || headers.contains_key(SEC_WEBSOCKET_KEY)
        || upgrades.any(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket"));
    if !is_handshake {
        return Ok(());
    }
    let message = "this mesh serves neither WebSockets nor the Realtime API";
    Err(Failure::new(FailureKind::MethodNotAllowed, message)
        .hint("use POST, with `stream: true` for a stream")
        .fact(WEBSOCKET_FACT, "refused"))
}

/// Whether a failure is from [`refuse_websocket`].
pub(crate) fn is_about_websocket(failure: &Failure) -> bool {
    failure
        .metadata
        .iter()
        .any(|(name, _)| name == WEBSOCKET_FACT)
}

/// Decodes a request. `name` is the path's model, deployment or response id.
pub(crate) fn decode(
    head: &RequestHead<'_>,
    api: InferenceApi,
    name: Option<&str>,
    body: impl FnOnce() -> Result<Payload, Failure>,
) -> Result<Operation, Failure> {
    let name = name.map(|name| Payload::of(&name));
    let body = match (api.method(), name) {
        ("POST", None) => body()?,
        // An Azure client names the model in the path.
        ("POST", name) => body()?.amended(&[("model", name)]),
        (_, name) => name.unwrap_or(Payload::EMPTY),
    };
    let mut call = InferenceCall::new(api, body);
    for name in InferenceCall::HEADERS {
        for value in head.headers.get_all(name) {
            let value = value
                .to_str()
                .map_err(|_| invalid(format!("the header `{name}` must be ASCII")))?;
            call.headers.push((name.to_owned(), value.to_owned()));
        }
    }
    for name in InferenceCall::SESSION_HEADERS {
        let value = head.headers.get(name).filter(|value| !value.is_empty());
        let value = value.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        call.headers.extend(value.map(|id| (name.to_owned(), id)));
    }
    for (name, value) in query::pairs(head.query.unwrap_or_default()).flatten() {
        if api == InferenceApi::GetResponse && name == "stream" && value != "false" {
            return Err(invalid("a stored response cannot be streamed").hint("leave out `stream`"));
        }
        if InferenceCall::QUERY.contains(&&*name) {
            call.query.push((name.into_owned(), value.into_owned()));
        }
    }
    Ok(Operation::Infer(call))
}

/// Encodes a failure of the mesh in the API's error format.
pub(crate) fn error(api: InferenceApi, failure: &Failure) -> Vec<u8> {
    let mut message = match &failure.hint {
        Some(hint) => format!("{} ({hint})", failure.message),
        None => failure.message.clone(),
    };
    // A vendor's token can be a JWT too, which its form does not tell from the mesh's.
    if failure.kind == FailureKind::Unauthenticated {
        message
            .push_str("; a JWT or a mesh key in `Authorization` hides `x-api-key` and `api-key`");
    }
    let codes = failure.codes();
    let kind = match (codes.status, api.is_anthropic()) {
        (401, _) => "authentication_error",
        (403, _) => "permission_error",
        (404, true) => "not_found_error",
        (413, true) => "request_too_large",
        (429, _) => "rate_limit_error",
        (400..500, _) => "invalid_request_error",
        (_, true) => "api_error",
        (_, false) => "server_error",
    };
    let mut error = if api.is_anthropic() {
        json!({ "message": message, "type": kind, "code": codes.reason })
    } else {
        json!({ "message": message, "type": kind, "param": null, "code": codes.reason })
    };
    let origin = std::collections::BTreeMap::from_iter(failure.origin());
    if let Some(fields) = error.as_object_mut().filter(|_| !origin.is_empty()) {
        fields.insert("metadata".to_owned(), json!(origin));
    }
    let body = if api.is_anthropic() {
        json!({ "type": "error", "error": error })
    } else {
        json!({ "error": error })
    };
    body.to_string().into_bytes()
}

/// The status, content type and body of a provider's own error. Text that is not JSON is served as
/// plain text, so that a provider's HTML page cannot run on the mesh's origin.
pub(crate) fn provider_error(failure: &Failure) -> Option<(StatusCode, &'static str, Bytes)> {
    let error = failure.provider_error.as_ref()?;
    let body = Bytes::from(error.body.clone());
    let content_type = match Payload::parse(body.clone()) {
        Ok(_) => "application/json",
        Err(_) => "text/plain; charset=utf-8",
    };
    Some((StatusCode::from_u16(error.status).ok()?, content_type, body))
}

/// Adds the mesh's code to the headers of a failure, and keeps clients from sleeping until a spent
/// limit's next window. The official clients obey `x-should-retry`. Others sleep for any
/// `Retry-After`, so a long one moves to a header of the mesh.
pub(crate) fn amend_failure_headers(
    failure: &Failure,
    headers: &mut Vec<(HeaderName, HeaderValue)>,
) {
    let header = |name, value| {
        (
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        )
    };
    headers.push(header("kgents-error-code", failure.codes().reason));
    if failure.provider_error.is_some() {
        headers.push(header("kgents-error-source", "provider"));
        return;
    }
    let is_long = |value: &HeaderValue| {
        let seconds = value.to_str().ok().and_then(|text| text.parse().ok());
        seconds > Some(RETRY_SECONDS_MAX)
    };
    match headers.iter_mut().find(|(name, _)| name == RETRY_AFTER) {
        Some((_, value)) if is_long(value) => {
            let whole = std::mem::replace(value, RETRY_SECONDS_MAX.into());
            headers.push((HeaderName::from_static("kgents-retry-after"), whole));
        }
        None if failure.kind == FailureKind::BudgetExhausted => {}
        _ => return,
    }
    headers.push(header("x-should-retry", "false"));
}

/// One Server-Sent Event. The Responses and Messages APIs name their events, and have no `[DONE]`.
pub(crate) fn event(api: InferenceApi, result: Result<&Payload, &Failure>) -> Bytes {
    let has_names = matches!(api, InferenceApi::Responses | InferenceApi::Messages);
    let chunk = match result.map(|event| event.member("chunk")) {
        Ok(Some(chunk)) => chunk,
        Ok(None) if has_names => return Bytes::from_static(b":\n\n"),
        Ok(None) => return Bytes::from_static(b"data: [DONE]\n\n"),
        Err(failure) => failure
            .provider_error
            .as_ref()
            .and_then(|error| {
                let body = Payload::parse(error.body.clone().into()).ok()?;
                // After a failover, an HTTP error can end a stream. Clients look for this member.
                (error.status == StatusCode::OK || body.member("error").is_some()).then_some(body)
            })
            .unwrap_or_else(|| Payload::trusted(error(api, failure).into())),
    };
    let name = has_names.then(|| chunk.member("type")).flatten();
    let name = name.and_then(|name| serde_json::from_slice::<String>(name.as_bytes()).ok());
    // Anthropic's clients ignore an event without a name.
    let name = name.or_else(|| (api.is_anthropic() && result.is_err()).then(|| "error".to_owned()));
    let mut frame = name
        .filter(|name| !name.contains(['\n', '\r']))
        .map(|name| format!("event: {name}\n").into_bytes())
        .unwrap_or_default();
    let mut data: &[u8] = chunk.as_bytes();
    frame.reserve_exact(data.len() + 8);
    frame.extend_from_slice(b"data: ");
    while let Some((line, [_, rest @ ..])) = memchr2(b'\n', b'\r', data).map(|at| data.split_at(at))
    {
        frame.extend_from_slice(line);
        data = rest;
    }
    frame.extend_from_slice(data);
    frame.extend_from_slice(b"\n\n");
    frame.into()
}
