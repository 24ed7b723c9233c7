//! Decodes requests of the OpenAI-compatible API, and encodes its errors and stream events.

use bytes::Bytes;
use kgents_types::{Failure, InferenceApi, InferenceCall, Operation, Payload};
use serde_json::json;

pub(crate) fn decode(
    api: InferenceApi,
    body: impl FnOnce() -> Result<Payload, Failure>,
) -> Result<Operation, Failure> {
    let body: Payload = match api {
        InferenceApi::Models => Payload::EMPTY,
        _ => body()?,
    };
    let stream = body
        .member("stream")
        .is_some_and(|value| value.as_bytes() == "true");
    Ok(Operation::Infer(InferenceCall { api, body, stream }))
}

/// The request for one model's description.
pub(crate) fn retrieve(model: &str) -> Operation {
    Operation::Infer(InferenceCall {
        api: InferenceApi::Model,
        body: Payload::of(&model),
        stream: false,
    })
}

/// Encodes a failure in OpenAI's error format.
pub(crate) fn error(failure: &Failure) -> Vec<u8> {
    let message = match &failure.hint {
        Some(hint) => format!("{} ({hint})", failure.message),
        None => failure.message.clone(),
    };
    let codes = failure.codes();
    let kind = match codes.status {
        401 => "authentication_error",
        403 => "permission_error",
        429 => "rate_limit_error",
        400..500 => "invalid_request_error",
        _ => "server_error",
    };
    json!({ "error": { "message": message, "type": kind, "param": null, "code": codes.reason } })
        .to_string()
        .into_bytes()
}

/// One Server-Sent Event. The Responses API names its events, and has no `[DONE]`.
pub(crate) fn event(api: InferenceApi, result: Result<&Payload, &Failure>) -> Bytes {
    let chunk = match result.map(|event| event.member("chunk")) {
        Ok(Some(chunk)) => chunk,
        Ok(None) if api == InferenceApi::Responses => return Bytes::from_static(b":\n\n"),
        Ok(None) => return Bytes::from_static(b"data: [DONE]\n\n"),
        Err(failure) => {
            return [b"data: ", error(failure).as_slice(), b"\n\n"]
                .concat()
                .into();
        }
    };
    let name = (api == InferenceApi::Responses)
        .then(|| chunk.member("type"))
        .flatten();
    let name = name.and_then(|name| serde_json::from_slice::<String>(name.as_bytes()).ok());
    let mut frame = name
        .filter(|name| !name.contains(['\n', '\r']))
        .map(|name| format!("event: {name}\n").into_bytes())
        .unwrap_or_default();
    frame.extend_from_slice(b"data: ");
    frame.extend(
        chunk
            .as_bytes()
            .iter()
            .filter(|byte| !matches!(byte, b'\n' | b'\r')),
    );
    frame.extend_from_slice(b"\n\n");
    frame.into()
}
