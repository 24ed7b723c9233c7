//! A2A over JSON-RPC 2.0, 1.0 and 0.3. Source: A2A 1.0.1 §9, A2A 0.3.0 §7, JSON-RPC 2.0 §4.

use std::borrow::Cow;

use bytes::Bytes;
use kgents_types::json::members::Fault;
use kgents_types::json::{self, ReadError};
use kgents_types::{Dialect, Failure, FailureKind, Operation, Payload, PushVerb};
use serde_json::value::RawValue;

use crate::head::{RequestHead, Version};
use crate::path::Refusal;
use crate::raw_members::raw_members;
use crate::reply::{ReplyBinding, ReplyShape};
use crate::translate::{self, Object};
use crate::{message, task};

/// The size limit of a request id, which is repeated in every event of a stream.
pub const REQUEST_ID_BYTES_MAX: usize = 512;

/// Decodes a JSON-RPC request.
pub(crate) fn decode(
    head: &RequestHead<'_>,
    body: &Bytes,
) -> Result<(Operation, ReplyShape), Refusal> {
    let refuse = |failure| Refusal::rpc(failure, None);
    head.check_content_type().map_err(refuse)?;
    let text = json::text(body).map_err(message::failure).map_err(refuse)?;
    let mut envelope = Envelope::default();
    let read = json::read(text, &mut envelope);
    if matches!(read, Err(ReadError::Fault(_))) && text.trim_ascii_start().starts_with('[') {
        return Err(refuse(
            invalid("A2A does not support batch requests").hint("send each request separately"),
        ));
    }
    read.map_err(envelope_failure).map_err(refuse)?;
    let id = request_id(envelope.id).map_err(refuse)?;
    let (version, operation) = match operation(head, &envelope, body) {
        Ok(decoded) => decoded,
        Err(failure) if wants_old_stream(head, &envelope) => {
            let id = Payload::trusted(id);
            let object = Object::Outcome;
            let binding = ReplyBinding::JsonRpc03 { id, object };
            let stream = true;
            return Err(Refusal::new(failure, ReplyShape { binding, stream }));
        }
        Err(failure) => return Err(Refusal::rpc(failure, Some(id))),
    };
    let id = Payload::trusted(id);
    let stream = operation.streams();
    let binding = match version {
        Version::Current => ReplyBinding::JsonRpc { id },
        Version::Old => {
            let (_, object) = translate::objects(&operation);
            ReplyBinding::JsonRpc03 { id, object }
        }
    };
    Ok((operation, ReplyShape { binding, stream }))
}

fn operation(
    head: &RequestHead<'_>,
    envelope: &Envelope<'_>,
    body: &Bytes,
) -> Result<(Version, Operation), Failure> {
    let version = envelope.jsonrpc.and_then(json::string);
    if version.as_deref() != Some("2.0") {
        return Err(invalid("`jsonrpc` must be the string `2.0`"));
    }
    let method: Cow<'_, str> = envelope
        .method
        .and_then(json::string)
        .filter(|method| !method.is_empty())
        .ok_or_else(|| invalid("`method` must be a non-empty string"))?;
    let params = envelope.params.map(RawValue::get);
    let version = head.version()?;
    let operation = match version {
        Version::Current => by_method(&method, body, params)?,
        Version::Old => operation_03(head, &method, body, params)?,
    };
    Ok((version, operation))
}

/// Whether a request that failed to decode asked for an A2A 0.3 stream.
fn wants_old_stream(head: &RequestHead<'_>, envelope: &Envelope<'_>) -> bool {
    let method = envelope.method.and_then(json::string);
    let method = method.as_deref().unwrap_or_default();
    matches!(method, "message/stream" | "tasks/resubscribe")
        && matches!(head.version(), Ok(Version::Old))
}

/// Decodes an A2A 1.0 operation from its method name and parameters, as JSON-RPC would.
pub fn operation_of(method: &str, params: &Payload) -> Result<Operation, Failure> {
    let text = json::text(params.as_bytes()).map_err(message::failure)?;
    by_method(method, params.as_bytes(), Some(text.trim_ascii()))
}

/// Decodes an A2A 1.0 operation by its method name. `params` must borrow from `body`.
pub(crate) fn by_method(
    method: &str,
    body: &Bytes,
    params: Option<&str>,
) -> Result<Operation, Failure> {
    let required = || match params {
        None => Err(kgents_types::validate::invalid("`params` is missing")),
        Some(params) if params.starts_with('{') => Ok(params),
        Some(_) => Err(
            kgents_types::validate::invalid("`params` must be an object")
                .hint("A2A takes its parameters by name: {\"message\": …} or {\"id\": …}"),
        ),
    };
    let payload = |params: &str| Payload::trusted(body.slice_ref(params.as_bytes()));
    // `params` may be omitted if all its fields are optional.
    let optional = || match params {
        None | Some("null") => Ok(Payload::trusted(Bytes::from_static(b"{}"))),
        Some(_) => required().map(payload),
    };
    match method {
        "SendMessage" => message::message(body, required()?).map(Operation::SendMessage),
        "SendStreamingMessage" => message::message(body, required()?).map(Operation::StreamMessage),
        "GetTask" => task::task_call(body, required()?).map(Operation::GetTask),
        "CancelTask" => task::task_call(body, required()?).map(Operation::CancelTask),
        "SubscribeToTask" => task::task_call(body, required()?).map(Operation::SubscribeToTask),
        "ListTasks" => task::task_list(optional()?).map(Operation::ListTasks),
        "GetExtendedAgentCard" => optional().map(|_| Operation::ExtendedCard),
        other => {
            if let Some(verb) = PushVerb::of_method(other) {
                return task::push_call(verb, payload(required()?)).map(Operation::PushConfig);
            }
            let failure = unknown(other);
            Err(match translate::current_method(other) {
                Some((name, _)) => failure.hint(format!(
                    "in A2A 1.0 this is `{name}`; for 0.3 send the header A2A-Version: 0.3"
                )),
                None => failure.hint("SendMessage, SendStreamingMessage, GetTask, CancelTask"),
            })
        }
    }
}

/// Decodes an A2A 0.3 request. The operation keeps the original bytes.
fn operation_03(
    head: &RequestHead<'_>,
    method: &str,
    body: &Bytes,
    params: Option<&str>,
) -> Result<Operation, Failure> {
    let Some((name, object)) = translate::current_method(method) else {
        if translate::old_method(method).is_some() || method == "ListTasks" {
            head.check_version(method)?;
        }
        return Err(unknown(method).hint("message/send, message/stream, tasks/get, tasks/cancel"));
    };
    let Some(params) = params.filter(|params| params.starts_with('{')) else {
        return by_method(name, body, params);
    };
    let translated = translate::read(Dialect::Json03, object, body, params).map_err(ambiguous)?;
    // The translation is always UTF-8.
    let text = std::str::from_utf8(translated.as_bytes()).unwrap_or_default();
    let mut operation = by_method(name, translated.as_bytes(), Some(text))?;
    operation.mark_received_in_03(translated);
    Ok(operation)
}

fn unknown(method: &str) -> Failure {
    let message = format!("no such method: `{}`", json::clip(method, 64));
    Failure::new(FailureKind::UnknownMethod, message)
}

pub(crate) fn ambiguous(fault: Fault) -> Failure {
    message::failure(ReadError::Fault(fault))
}

/// Validates the raw id, and copies it so that a long stream does not keep the body alive.
fn request_id(raw: Option<&RawValue>) -> Result<Bytes, Failure> {
    let Some(raw) = raw else {
        return Err(invalid("`id` is missing")
            .hint("A2A has no JSON-RPC notifications; give every request an `id`"));
    };
    let text = raw.get();
    let is_valid = match text.as_bytes().first() {
        Some(b'"' | b'-' | b'0'..=b'9') => true,
        _ => json::is_null(raw),
    };
    if !is_valid {
        return Err(invalid("`id` must be a string, a number or null"));
    }
    if text.len() > REQUEST_ID_BYTES_MAX {
        return Err(invalid(format!(
            "`id` is longer than {REQUEST_ID_BYTES_MAX} bytes"
        )));
    }
    Ok(Bytes::copy_from_slice(text.as_bytes()))
}

fn envelope_failure(error: ReadError) -> Failure {
    match error {
        ReadError::Syntax(detail) => message::malformed(&detail),
        ReadError::Fault(fault) => invalid(fault.sentence()),
    }
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::InvalidRequest, message)
}

raw_members! {
    struct Envelope {
        jsonrpc: "jsonrpc",
        id: "id",
        method: "method",
        params: "params",
    }
    proto_names: false
}
