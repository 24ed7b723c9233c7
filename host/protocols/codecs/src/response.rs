//! Decodes and validates an agent's response, unary or streamed.

use std::collections::VecDeque;

use bytes::Bytes;
use http::StatusCode;
use kgents_types::json::members::Fault;
use kgents_types::json::{self, ReadError};
use kgents_types::result_metadata::{self, Shape};
use kgents_types::{Binding, Dialect, Failure, FailureKind, Payload};
use serde_json::value::RawValue;

use crate::agent_error::{by_status, invalid, old_failure, rpc_failure, status_failure};
use crate::raw_members::raw_members;
use crate::sse::Decoder;
use crate::translate::{self, Object};

/// The size limit of one event from an agent. An artifact chunk is rarely above 1 MiB, and a higher
/// limit would let an agent exhaust the mesh's memory.
pub const EVENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The response that a request to an agent expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expect {
    pub(crate) binding: Binding,
    pub(crate) shape: Shape,
    pub(crate) rpc_id: u64,
    /// The agent's dialect.
    pub(crate) dialect: Dialect,
    /// The type of the result, for translation.
    pub(crate) object: Object,
    /// The request fields that were dropped in translation.
    pub(crate) lost: Vec<String>,
    /// Whether the mesh must remove the history, because the agent cannot be asked to omit it.
    pub(crate) no_history: bool,
}

/// Decodes a unary response. Also used if an agent answers a streaming request without a stream.
///
/// # Errors
/// `Agent` for the agent's own error, `InvalidAgentResponse` for an invalid response, or
/// `Unreachable`, `TimedOut` or `TooLarge` according to the HTTP status.
pub fn answer(
    expect: &Expect,
    status: StatusCode,
    content_type: Option<&str>,
    body: Bytes,
) -> Result<Payload, Failure> {
    // The agent rejected the mesh's credentials, not the caller's, so its body is not passed on.
    // A 429 gets the mesh's own form, which callers know to retry.
    if matches!(status.as_u16(), 401 | 403 | 407 | 429) {
        return Err(by_status(status));
    }
    let text = match json::text(&body) {
        Ok(text) => text.trim_ascii(),
        Err(_) if !status.is_success() => return Err(by_status(status)),
        Err(ReadError::Syntax(detail)) => return Err(not_json(content_type, &detail)),
        Err(ReadError::Fault(_)) => return Err(not_json(content_type, "ambiguous")),
    };
    let result = match expect.binding {
        Binding::JsonRpc => match rpc_answer(expect, &body, text) {
            Err(failure) if failure.kind != FailureKind::Agent && !status.is_success() => {
                Err(by_status(status))
            }
            Err(_) if !looks_like_json(text) => Err(not_json(content_type, "expected an object")),
            other => other,
        },
        // A deletion may have an empty body.
        Binding::HttpJson
            if status.is_success() && expect.shape == Shape::Any && text.is_empty() =>
        {
            Ok(Payload::trusted(Bytes::from_static(b"{}")))
        }
        Binding::HttpJson if status.is_success() => {
            if !looks_like_json(text) {
                return Err(not_json(content_type, "expected an object"));
            }
            validated(expect, &body, text)
        }
        Binding::HttpJson if expect.dialect != Dialect::Json => {
            Err(old_failure(&body, text, status))
        }
        _ => Err(status_failure(&body, text, status)),
    };
    result.map_err(|failure| crate::agent_error::with_status(failure, status))
}

fn looks_like_json(text: &str) -> bool {
    text.starts_with('{')
}

fn not_json(content_type: Option<&str>, detail: &str) -> Failure {
    let kind = json::clip(content_type.unwrap_or("no content type"), 64);
    invalid(format!(
        "the agent's response ({kind}) is not JSON: {detail}"
    ))
}

/// Validates a result and converts it to A2A 1.0. `text` must borrow from `body`.
fn validated(expect: &Expect, body: &Bytes, text: &str) -> Result<Payload, Failure> {
    if expect.dialect == Dialect::Json {
        let why = match result_metadata::checked(body, text, expect.shape) {
            Ok(answer) => return Ok(crate::missing_zones::with_zones(answer, text)),
            Err(why) => why,
        };
        let repaired = crate::card::repair::camel_case_answer(text);
        result_metadata::check(&repaired, expect.shape).map_err(|_| invalid(why.to_string()))?;
        let answer = Payload::trusted(Bytes::from(repaired.clone()));
        return Ok(crate::missing_zones::with_zones(answer, &repaired));
    }
    let payload = translate::read(expect.dialect, expect.object, body, text).map_err(ambiguous)?;
    // The translation is always UTF-8.
    let text = std::str::from_utf8(payload.as_bytes()).unwrap_or_default();
    result_metadata::check(text, expect.shape).map_err(|error| invalid(error.to_string()))?;
    let annotated = translate::note_losses(expect.object, &payload, &expect.lost);
    Ok(if expect.no_history {
        translate::without_history(expect.object, &annotated)
    } else {
        annotated
    })
}

fn ambiguous(fault: Fault) -> Failure {
    let sentence = fault.sentence();
    invalid(format!("in the agent's response, {sentence}"))
}

/// Decodes a JSON-RPC response object.
fn rpc_answer(expect: &Expect, body: &Bytes, text: &str) -> Result<Payload, Failure> {
    let mut envelope = Response::default();
    json::read(text, &mut envelope).map_err(|error| match error {
        ReadError::Syntax(detail) => invalid(format!("the agent's response is not JSON: {detail}")),
        ReadError::Fault(fault) => ambiguous(fault),
    })?;
    if envelope.jsonrpc.and_then(json::string).as_deref() != Some("2.0") {
        return Err(invalid(
            "the agent's response is not a JSON-RPC 2.0 response",
        ));
    }
    let error = envelope.error.filter(|raw| !json::is_null(raw));
    let id_matches = envelope.id.is_some_and(|raw| is_id(raw, expect.rpc_id));
    // An agent that could not parse the request does not know its id.
    let is_error_without_id = envelope.id.is_none_or(json::is_null) && error.is_some();
    if !id_matches && !is_error_without_id {
        return Err(invalid(
            "the `id` of the agent's response does not match the request",
        ));
    }
    match (envelope.result, error) {
        (Some(result), None) => validated(expect, body, result.get()),
        (None, Some(error)) => Err(rpc_failure(body, error)),
        (None, None) => Err(invalid(
            "the agent's response has neither `result` nor `error`",
        )),
        (Some(result), Some(error)) if json::is_null(result) => Err(rpc_failure(body, error)),
        (Some(_), Some(_)) => Err(invalid(
            "the agent's response has both `result` and `error`",
        )),
    }
}

/// Compares ids leniently. Agents that store ids in a protobuf Value return 7.0 for 7, and some
/// return "7".
fn is_id(raw: &RawValue, rpc_id: u64) -> bool {
    let text = raw.get().trim_matches('"');
    text.strip_suffix(".0").unwrap_or(text).parse() == Ok(rpc_id)
}

raw_members! {
    struct Response {
        jsonrpc: "jsonrpc",
        id: "id",
        result: "result",
        error: "error",
    }
    proto_names: false
}

/// Decodes the events of an agent's stream. `next` returns `None` while more bytes are needed. A
/// failure is always the last item.
#[derive(Debug)]
pub struct Events {
    expect: Expect,
    decoder: Decoder,
    ready: VecDeque<Result<Payload, Failure>>,
    failed: bool,
}

impl Events {
    /// Creates a decoder for the expected response.
    #[must_use]
    pub fn new(expect: Expect) -> Self {
        Self {
            expect,
            decoder: Decoder::new(EVENT_BYTES_MAX),
            ready: VecDeque::new(),
            failed: false,
        }
    }

    /// Processes a chunk of the body; chunk boundaries do not matter.
    pub fn feed(&mut self, chunk: &[u8]) {
        if self.failed {
            return;
        }
        let expect = &self.expect;
        let ready = &mut self.ready;
        let failed = &mut self.failed;
        let fed = self.decoder.feed(chunk, |event| {
            if !*failed {
                let result = read_event(expect, event.is_error, &event.data);
                *failed = result.is_err();
                ready.push_back(result);
            }
        });
        if fed.is_err() {
            self.fail(invalid(format!(
                "an event from the agent exceeds {EVENT_BYTES_MAX} bytes"
            )));
        }
    }

    /// The number of keep-alive comments so far.
    #[must_use]
    pub const fn keep_alives(&self) -> u64 {
        self.decoder.keep_alives()
    }

    /// Signals the end of the stream. A partial event becomes a failure.
    pub fn finish(&mut self) {
        if self.decoder.is_inside_event() {
            self.fail(invalid(
                "the agent's stream ended in the middle of an event",
            ));
        }
    }

    fn fail(&mut self, failure: Failure) {
        if !std::mem::replace(&mut self.failed, true) {
            self.ready.push_back(Err(failure));
        }
    }
}

impl Iterator for Events {
    type Item = Result<Payload, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.ready.pop_front()
    }
}

fn read_event(expect: &Expect, is_error: bool, data: &Bytes) -> Result<Payload, Failure> {
    let text = json::text(data).map_err(|_| invalid("an event from the agent is not JSON"))?;
    match expect.binding {
        Binding::JsonRpc => rpc_answer(expect, data, text),
        // Some servers send an error object without `event: error`.
        Binding::HttpJson if is_error || has_error(text) => {
            Err(old_failure(data, text, StatusCode::INTERNAL_SERVER_ERROR))
        }
        _ => validated(expect, data, text),
    }
}

fn has_error(text: &str) -> bool {
    serde_json::from_str::<json::Entries<'_>>(text)
        .is_ok_and(|entries| entries.0.iter().any(|(name, _)| name == "error"))
}
