//! Converts an agent's error body, or a bare HTTP status, to a `Failure`.

use bytes::Bytes;
use http::StatusCode;
use kgents_types::error_codes::{DOMAIN_A2A, code_of_rpc_name, kind_of_reason};
use kgents_types::fault::AGENT_STATUS;
use kgents_types::json::{clip, is_null};
use kgents_types::{AgentError, Failure, FailureKind, Payload};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error_body::ERROR_INFO;

/// The length limit of an agent's error message.
const MESSAGE_CHARS_MAX: usize = 2000;

/// Returns an `InvalidAgentResponse` failure.
pub(crate) fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::InvalidAgentResponse, message)
}

/// Converts an HTTP status that has no A2A error body.
pub(crate) fn by_status(status: StatusCode) -> Failure {
    let code = status.as_u16();
    let (kind, message, hint) = match code {
        401 | 403 | 407 => (
            FailureKind::Unreachable,
            "the agent rejected the mesh's credentials",
            "set `credentials` in the agent's card",
        ),
        404 | 405 | 410 => (
            FailureKind::Unreachable,
            "no A2A endpoint at the agent's URL",
            "check the interface's URL and binding in the agent's card",
        ),
        408 | 504 => (
            FailureKind::TimedOut,
            "a proxy in front of the agent timed out",
            "try again later",
        ),
        413 => (
            FailureKind::TooLarge,
            "the message is too large for the agent",
            "send a smaller message",
        ),
        429 => (
            FailureKind::RateLimited,
            "the agent is limiting its rate",
            "try again later",
        ),
        502 | 503 => (
            FailureKind::Unreachable,
            "the agent is overloaded or down",
            "try again later",
        ),
        300..=399 => (
            FailureKind::Unreachable,
            "the agent's URL redirects, and redirects are not followed",
            "register the URL that it redirects to",
        ),
        _ => (
            FailureKind::InvalidAgentResponse,
            "the agent returned an HTTP error without an A2A error body",
            "check the agent's log",
        ),
    };
    Failure::new(kind, format!("{message} (HTTP {code})"))
        .hint(hint)
        .fact(AGENT_STATUS, code.to_string())
}

/// Adds the HTTP status of an agent's own error, where it shows who caused the error and the code
/// does not.
pub(crate) fn with_status(failure: Failure, status: StatusCode) -> Failure {
    let is_unclear = failure.kind == FailureKind::Agent && failure.codes().status >= 500;
    if is_unclear && status.as_u16() >= 400 {
        failure.fact(AGENT_STATUS, status.as_str())
    } else {
        failure
    }
}

/// Converts a JSON-RPC error object.
pub(crate) fn rpc_failure(body: &Bytes, error: &RawValue) -> Failure {
    #[derive(Deserialize)]
    struct RpcError<'a> {
        code: i64,
        #[serde(default)]
        message: String,
        #[serde(borrow, default)]
        data: Option<&'a RawValue>,
    }
    let Ok(error) = serde_json::from_str::<RpcError<'_>>(error.get()) else {
        return invalid("the agent's `error` is not a JSON-RPC error object");
    };
    let data = error
        .data
        .filter(|raw| !is_null(raw))
        .map(|raw| details(body, raw));
    agent_failure(error.code, &error.message, data)
}

/// Converts a google.rpc.Status, or the RFC 9457 problem details that the official Rust server
/// sends.
pub(crate) fn status_failure(body: &Bytes, text: &str, status: StatusCode) -> Failure {
    #[derive(Deserialize)]
    struct Answer<'a> {
        #[serde(borrow)]
        error: Status<'a>,
    }
    #[derive(Deserialize)]
    struct Status<'a> {
        #[serde(default)]
        status: String,
        #[serde(default)]
        message: String,
        #[serde(borrow, default)]
        details: Option<&'a RawValue>,
    }
    let Ok(Answer { error }) = serde_json::from_str::<Answer<'_>>(text) else {
        return problem(text).unwrap_or_else(|| by_status(status));
    };
    let details_raw = error.details.filter(|raw| raw.get().starts_with('['));
    let code = details_raw
        .and_then(code_of_details)
        .unwrap_or_else(|| code_of_rpc_name(&error.status));
    agent_failure(
        code,
        &error.message,
        details_raw.map(|raw| details(body, raw)),
    )
}

/// Converts an HTTP+JSON error of A2A 0.3: a bare JSON-RPC error object, or only its
/// message. Source: a2a-sdk 0.3.26 for Python, `utils/error_handlers.py`, and
/// @a2a-js/sdk 0.3.13, `server/express`.
pub(crate) fn old_failure(body: &Bytes, text: &str, status: StatusCode) -> Failure {
    #[derive(Deserialize)]
    struct LegacyError<'a> {
        code: Option<i64>,
        message: String,
        #[serde(borrow, default)]
        data: Option<&'a RawValue>,
    }
    let Ok(error) = serde_json::from_str::<LegacyError<'_>>(text) else {
        return status_failure(body, text, status);
    };
    let kind = match status.as_u16() {
        400 => FailureKind::InvalidRequest,
        404 => FailureKind::TaskNotFound,
        409 => FailureKind::TaskNotCancelable,
        415 => FailureKind::ContentType,
        422 => FailureKind::InvalidParams,
        501 => FailureKind::Unsupported,
        502 => FailureKind::InvalidAgentResponse,
        _ => FailureKind::Internal,
    };
    let code = error.code.unwrap_or(kind.codes().rpc_code);
    let data = error.data.filter(|raw| !is_null(raw));
    agent_failure(code, &error.message, data.map(|raw| details(body, raw)))
}

/// Converts a gRPC status. A transport-level code without an A2A reason is treated like the
/// corresponding HTTP status.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn rpc_status_failure(status: &crate::protobuf::Status) -> Failure {
    let name = crate::protobuf::name_of_code(status.code);
    let details = status.details.as_bytes();
    let raw = serde_json::from_slice::<&RawValue>(details).ok();
    let code = raw.and_then(code_of_details);
    let http = match name {
        "UNAUTHENTICATED" => 401,
        "PERMISSION_DENIED" => 403,
        "UNIMPLEMENTED" if code.is_none() => 404,
        "DEADLINE_EXCEEDED" if code.is_none() => 504,
        "RESOURCE_EXHAUSTED" if code.is_none() => 429,
        "UNAVAILABLE" if code.is_none() => 503,
        _ => {
            let code = code.unwrap_or_else(|| code_of_rpc_name(name));
            return agent_failure(code, &status.message, Some(status.details.clone()));
        }
    };
    let status = StatusCode::from_u16(http).unwrap_or(StatusCode::BAD_GATEWAY);
    by_status(status).fact("agentCode", name)
}

fn problem(text: &str) -> Option<Failure> {
    #[derive(Deserialize)]
    struct Problem {
        #[serde(rename = "type")]
        kind: String,
        title: Option<String>,
        detail: Option<String>,
    }
    let problem: Problem = serde_json::from_str(text).ok()?;
    let name = problem
        .kind
        .rsplit('/')
        .next()?
        .replace('-', "_")
        .to_ascii_uppercase();
    let kind = kind_of_reason(&name)?;
    let message = problem.detail.or(problem.title).unwrap_or_default();
    Some(agent_failure(kind.codes().rpc_code, &message, None))
}

fn agent_failure(code: i64, message: &str, data: Option<Payload>) -> Failure {
    let message = if message.is_empty() {
        format!("the agent returned error {code} without a message")
    } else {
        clip(message, MESSAGE_CHARS_MAX)
    };
    let mut failure = Failure::new(FailureKind::Agent, message);
    failure.agent_error = Some(Box::new(AgentError { code, data }));
    failure
}

/// Normalizes error data to A2A's array of typed details. Any other value is wrapped in an `Any` of
/// google.protobuf.Value. Source: ProtoJSON.
fn details(body: &Bytes, raw: &RawValue) -> Payload {
    if raw.get().starts_with('[') {
        return Payload::trusted(body.slice_ref(raw.get().as_bytes()));
    }
    let text = format!(
        r#"[{{"@type":"type.googleapis.com/google.protobuf.Value","value":{}}}]"#,
        raw.get()
    );
    Payload::trusted(Bytes::from(text))
}

fn code_of_details(raw: &RawValue) -> Option<i64> {
    #[derive(Deserialize)]
    struct Info {
        #[serde(rename = "@type")]
        kind: String,
        reason: String,
        domain: String,
    }
    let details: Vec<&RawValue> = serde_json::from_str(raw.get()).ok()?;
    let infos = details
        .iter()
        .filter_map(|raw| serde_json::from_str::<Info>(raw.get()).ok());
    let a2a_infos = infos.filter(|info| info.kind == ERROR_INFO && info.domain == DOMAIN_A2A);
    a2a_infos
        .filter_map(|info| kind_of_reason(&info.reason))
        .map(|kind| kind.codes().rpc_code)
        .next()
}
