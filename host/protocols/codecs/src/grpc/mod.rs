//! gRPC server codec: decodes a request to a [`Call`] and encodes payloads as messages, using
//! `protobuf`. Source: A2A 1.0.1 §10, gRPC over HTTP/2.
//!
//! The request's `tenant` names the agent, because gRPC paths are fixed. Without a tenant the mesh
//! routes the call.
//!
//! Reading order: `frames`, `status`, this file; `agent` (towards agents).

pub mod agent;
mod frames;
mod status;

pub use frames::{FrameError, Frames, PREFIX, frame};
pub use status::{DETAILS, MESSAGE, STATUS, ended, trailers};

use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method as Verb};
use kgents_types::json::{self, clip};
use kgents_types::{Call, Dialect, Failure, FailureKind, Operation, Payload, Target, is_label};

use crate::head::{RequestHead, VERSION_HEADER};
use crate::message;
use crate::protobuf::{CodecError, Method, method, pack, unpack, with_text};

/// The path prefix of all methods. It includes the A2A version.
pub const PATH: &str = "/lf.a2a.v1.A2AService/";
/// The content type of gRPC bodies.
pub const CONTENT: &str = "application/grpc+proto";
/// The header that names a message's compression.
pub const ENCODING: &str = "grpc-encoding";
/// The header that lists the accepted compressions.
pub const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
/// The only supported encoding. Most messages are too small to gain from compression, and a
/// compressed message can expand a thousandfold.
pub const IDENTITY: &str = "identity";
/// The header with the caller's timeout.
const TIMEOUT: &str = "grpc-timeout";

/// Whether the content type is gRPC.
#[must_use]
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Validates the request head and returns the requested method.
///
/// # Errors
/// `UnknownMethod`, `MethodNotAllowed`, `MediaType` or `VersionNotSupported`.
pub fn requested_method(head: &RequestHead<'_>) -> Result<&'static Method, Failure> {
    if head.method != Verb::POST {
        return Err(Failure::new(
            FailureKind::MethodNotAllowed,
            "gRPC requires POST",
        ));
    }
    let found = head.path.strip_prefix(PATH).and_then(method);
    let found = found.ok_or_else(|| {
        let message = format!("no such method: `{}`", clip(head.path, 128));
        Failure::new(FailureKind::UnknownMethod, message)
            .hint("the mesh serves lf.a2a.v1.A2AService")
    })?;
    let kind = head
        .headers
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    let kind = kind.unwrap_or_default();
    let essence = kind.split(';').next().unwrap_or_default().trim();
    if !["application/grpc", CONTENT].contains(&essence) {
        let message = format!(
            "content type `{}` is not gRPC with protobuf",
            clip(kind, 64)
        );
        return Err(Failure::new(FailureKind::MediaType, message));
    }
    let encoding = head.headers.get(ENCODING).map(http::HeaderValue::as_bytes);
    if encoding.is_some_and(|encoding| encoding != IDENTITY.as_bytes()) {
        return Err(frame_failure(FrameError::Compressed));
    }
    // A missing version does not mean 0.3 here, because 0.3 has a different service name.
    if head.headers.contains_key(VERSION_HEADER) {
        head.check_version(head.path)?;
    }
    Ok(found)
}

/// Extracts the single message of a request body.
///
/// # Errors
/// `Malformed`, `TooLarge`, or `MediaType` for a compressed message.
pub fn only_message(body: &[u8], bytes_max: usize) -> Result<Bytes, Failure> {
    let mut frames = Frames::new(bytes_max);
    frames.feed(body);
    let message = frames.step().map_err(frame_failure)?;
    match message {
        Some(message) if !frames.has_partial() => Ok(message),
        Some(_) => Err(malformed("the body contains more than one message")),
        None => Err(malformed("the body ends before its message is complete")),
    }
}

fn malformed(problem: &str) -> Failure {
    Failure::new(FailureKind::Malformed, problem).hint("send one gRPC frame with one message")
}

fn frame_failure(error: FrameError) -> Failure {
    match error {
        FrameError::Compressed => Failure::new(
            FailureKind::MediaType,
            "compressed messages are not supported",
        )
        .hint("send them without compression"),
        FrameError::NoFrame => malformed("the body is not a gRPC frame"),
        FrameError::TooLarge(max) => crate::ingress::too_large(max),
    }
}

/// Decodes a request message to a call.
///
/// # Errors
/// `InvalidParams` naming the field, `UnknownAgent` for a tenant that is not a valid agent name,
/// or `TooLarge` if the headers exceed their limit.
pub fn decode(head: &RequestHead<'_>, method: &Method, message: &Bytes) -> Result<Call, Failure> {
    let request = crate::protobuf::message(method.request)
        .ok_or_else(|| Failure::new(FailureKind::Internal, "the method has no request type"))?;
    let tenant = request
        .by_name("tenant")
        .map_or(0, |(_, field)| field.number);
    let (message, requested) = with_text(message, tenant, "").map_err(invalid)?;
    let (target, tenant) = target(&requested)?;
    let params = unpack(request, &message).map_err(invalid)?;
    let text = json::text(params.as_bytes()).map_err(message::failure)?;
    let mut operation = crate::jsonrpc::by_method(method.name, params.as_bytes(), Some(text))?;
    if let Some(params) = params_of(&mut operation) {
        *params = params.clone().translated_from(Dialect::Protobuf, message);
    }
    Ok(Call {
        target,
        tenant,
        operation,
        traceparent: head.traceparent(),
        propagated: head.propagated(),
        extensions: head.extensions(),
        headers: head.kept()?,
    })
}

/// Returns the operation's request object, so that the original bytes can be attached.
fn params_of(operation: &mut Operation) -> Option<&mut Payload> {
    match operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            Some(&mut message.params)
        }
        Operation::GetTask(task)
        | Operation::CancelTask(task)
        | Operation::SubscribeToTask(task) => Some(&mut task.params),
        Operation::ListTasks(list) => Some(&mut list.params),
        Operation::PushConfig(push) => Some(&mut push.params),
        _ => None,
    }
}

fn invalid(error: CodecError) -> Failure {
    kgents_types::validate::invalid(error.to_string())
}

/// Parses `NAME` or `NAME~TENANT` into the target and the agent's own tenant.
fn target(tenant: &str) -> Result<(Target, Option<String>), Failure> {
    if tenant.is_empty() {
        return Ok((Target::Mesh, None));
    }
    let (name, agent_tenant) = match tenant.split_once('~') {
        Some((name, agent_tenant)) => (name, Some(agent_tenant.to_owned())),
        None => (tenant, None),
    };
    if is_label(name) {
        return Ok((Target::Agent(name.to_owned()), agent_tenant));
    }
    let message = format!("no agent is named `{}`", clip(tenant, 64));
    Err(Failure::new(FailureKind::UnknownAgent, message)
        .hint("in this mesh, `tenant` is the agent's name"))
}

/// Encodes a payload as a framed response message of `method`.
///
/// # Errors
/// `InvalidAgentResponse` if the payload does not match the response type.
pub fn answer(method: &Method, payload: &Payload) -> Result<Bytes, Failure> {
    let invalid_response = |problem: String| {
        Failure::new(
            FailureKind::InvalidAgentResponse,
            format!("in the response, {problem}"),
        )
    };
    let framed = |message: &[u8]| {
        frame(message).ok_or_else(|| invalid_response("the message is too large".to_owned()))
    };
    if let Some(message) = payload.in_dialect(Dialect::Protobuf) {
        return framed(message);
    }
    match crate::protobuf::message(method.response) {
        Some(response) => {
            let message = pack(response, payload.as_bytes());
            framed(&message.map_err(|error| invalid_response(error.to_string()))?)
        }
        // google.protobuf.Empty.
        None => framed(&[]),
    }
}

/// Parses the caller's timeout, if any. Source: gRPC over HTTP/2, "Timeout".
#[must_use]
pub fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}
