//! Maps each failure kind to its JSON-RPC code, HTTP status, google.rpc status and ErrorInfo
//! reason.
//! Source: A2A 1.0.1 §5.4 for A2A's errors; JSON-RPC 2.0 §5.1; the mesh's kinds are our
//! decision, in the range that JSON-RPC reserves for servers.

use crate::failure::{Failure, FailureKind};

/// The wire codes of one kind of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorCodes {
    /// JSON-RPC `error.code`.
    pub rpc_code: i64,
    /// HTTP status of the JSON-RPC binding; 200 unless infrastructure between
    /// caller and mesh has to see it.
    pub rpc_status: u16,
    /// HTTP status of the HTTP+JSON binding and REST.
    pub status: u16,
    /// `error.status` of google.rpc.Status.
    pub rpc_name: &'static str,
    /// `reason` of the ErrorInfo, and the failure's stable code.
    pub reason: &'static str,
    /// `domain` of the ErrorInfo.
    pub domain: &'static str,
}

/// The domain of the reasons that A2A defines. Source: A2A 1.0.1 §11.6.
pub const DOMAIN_A2A: &str = "a2a-protocol.org";
/// Domain of the mesh's reasons.
pub const DOMAIN_MESH: &str = "kgents.io";

/// The google.rpc name of most of A2A's own errors.
const PRECONDITION: &str = "FAILED_PRECONDITION";

const fn codes(
    rpc_code: i64,
    rpc_status: u16,
    status: u16,
    rpc_name: &'static str,
    reason: &'static str,
) -> ErrorCodes {
    ErrorCodes {
        rpc_code,
        rpc_status,
        status,
        rpc_name,
        reason,
        domain: DOMAIN_A2A,
    }
}

const fn in_mesh_domain(mut codes: ErrorCodes) -> ErrorCodes {
    codes.domain = DOMAIN_MESH;
    codes
}

impl FailureKind {
    /// Every kind, in the order of the enum.
    pub const ALL: [Self; 29] = [
        Self::Malformed,
        Self::InvalidRequest,
        Self::UnknownMethod,
        Self::InvalidParams,
        Self::TooLarge,
        Self::MethodNotAllowed,
        Self::MediaType,
        Self::TaskNotFound,
        Self::TaskNotCancelable,
        Self::PushNotSupported,
        Self::Unsupported,
        Self::ContentType,
        Self::InvalidAgentResponse,
        Self::NoExtendedCard,
        Self::ExtensionRequired,
        Self::VersionNotSupported,
        Self::Agent,
        Self::Unauthenticated,
        Self::Denied,
        Self::UnknownAgent,
        Self::NobodyFound,
        Self::BudgetExhausted,
        Self::RateLimited,
        Self::LoopDetected,
        Self::Unreachable,
        Self::TimedOut,
        Self::Unavailable,
        Self::Refused,
        Self::Internal,
    ];

    /// Returns this kind's codes in every binding.
    #[must_use]
    #[rustfmt::skip] // one row per kind
    pub const fn codes(self) -> ErrorCodes {
        match self {
            Self::Malformed => codes(-32700, 200, 400, "INVALID_ARGUMENT", "JSON_PARSE"),
            Self::InvalidRequest => codes(-32600, 200, 400, "INVALID_ARGUMENT", "INVALID_REQUEST"),
            Self::UnknownMethod => codes(-32601, 200, 404, "NOT_FOUND", "METHOD_NOT_FOUND"),
            Self::InvalidParams => codes(-32602, 200, 400, "INVALID_ARGUMENT", "INVALID_PARAMS"),
            Self::TooLarge => in_mesh_domain(codes(-32600, 413, 413, "RESOURCE_EXHAUSTED", "REQUEST_TOO_LARGE")),
            Self::MethodNotAllowed => in_mesh_domain(codes(-32601, 405, 405, "UNIMPLEMENTED", "METHOD_NOT_ALLOWED")),
            Self::MediaType => in_mesh_domain(codes(-32005, 200, 415, "INVALID_ARGUMENT", "UNSUPPORTED_MEDIA_TYPE")),
            Self::TaskNotFound => codes(-32001, 200, 404, "NOT_FOUND", "TASK_NOT_FOUND"),
            Self::TaskNotCancelable => codes(-32002, 200, 400, PRECONDITION, "TASK_NOT_CANCELABLE"),
            Self::PushNotSupported => codes(-32003, 200, 400, PRECONDITION, "PUSH_NOTIFICATION_NOT_SUPPORTED"),
            Self::Unsupported => codes(-32004, 200, 400, PRECONDITION, "UNSUPPORTED_OPERATION"),
            Self::ContentType => codes(-32005, 200, 400, "INVALID_ARGUMENT", "CONTENT_TYPE_NOT_SUPPORTED"),
            Self::InvalidAgentResponse => codes(-32006, 200, 500, "INTERNAL", "INVALID_AGENT_RESPONSE"),
            Self::NoExtendedCard => codes(-32007, 200, 400, PRECONDITION, "EXTENDED_AGENT_CARD_NOT_CONFIGURED"),
            Self::ExtensionRequired => codes(-32008, 200, 400, PRECONDITION, "EXTENSION_SUPPORT_REQUIRED"),
            Self::VersionNotSupported => codes(-32009, 200, 400, PRECONDITION, "VERSION_NOT_SUPPORTED"),
            Self::Agent => in_mesh_domain(codes(-32603, 200, 500, "UNKNOWN", "AGENT_ERROR")),
            Self::Unauthenticated => in_mesh_domain(codes(-32050, 401, 401, "UNAUTHENTICATED", "UNAUTHENTICATED")),
            Self::Denied => in_mesh_domain(codes(-32051, 403, 403, "PERMISSION_DENIED", "DENIED")),
            Self::UnknownAgent => in_mesh_domain(codes(-32052, 404, 404, "NOT_FOUND", "UNKNOWN_AGENT")),
            Self::NobodyFound => in_mesh_domain(codes(-32053, 200, 404, "NOT_FOUND", "NOBODY_FOUND")),
            Self::BudgetExhausted => in_mesh_domain(codes(-32054, 429, 429, "RESOURCE_EXHAUSTED", "BUDGET_EXHAUSTED")),
            Self::Unreachable => in_mesh_domain(codes(-32055, 200, 502, "UNAVAILABLE", "UNREACHABLE")),
            Self::TimedOut => in_mesh_domain(codes(-32056, 200, 504, "DEADLINE_EXCEEDED", "TIMED_OUT")),
            Self::Unavailable => in_mesh_domain(codes(-32057, 503, 503, "UNAVAILABLE", "UNAVAILABLE")),
            Self::Refused => in_mesh_domain(codes(-32058, 200, 422, "INVALID_ARGUMENT", "REFUSED")),
            Self::RateLimited => in_mesh_domain(codes(-32059, 429, 429, "RESOURCE_EXHAUSTED", "RATE_LIMITED")),
            // Not 508: clients retry a 5xx, which would feed the loop.
            Self::LoopDetected => in_mesh_domain(codes(-32060, 200, 422, PRECONDITION, "LOOP_DETECTED")),
            Self::Internal => codes(-32603, 200, 500, "INTERNAL", "INTERNAL_ERROR"),
        }
    }

    /// Returns the default hint, for a failure that has none.
    #[must_use]
    pub const fn hint(self) -> Option<&'static str> {
        match self {
            Self::Malformed => Some("the body must be a single UTF-8 JSON object"),
            Self::InvalidRequest => {
                Some("a request is an object with `jsonrpc`, `id`, `method` and `params`")
            }
            Self::InvalidParams => Some(
                "see the A2A specification (https://a2a-protocol.org) for fields and types, or \
                 GET /v1/openapi.json for /v1",
            ),
            _ => None,
        }
    }

    /// The stable code, for metrics and audit.
    #[must_use]
    pub const fn code(self) -> &'static str {
        self.codes().reason
    }
}

/// Maps an agent's JSON-RPC code to a standard kind. Returns `None` for custom codes, and for
/// the mesh's codes and the internal error, so that an agent cannot impersonate the mesh.
#[must_use]
pub fn kind_of_code(code: i64) -> Option<FailureKind> {
    standard().find(|kind| kind.codes().rpc_code == code && *kind != FailureKind::Internal)
}

/// Maps an ErrorInfo reason in A2A's domain to a standard kind.
#[must_use]
pub fn kind_of_reason(reason: &str) -> Option<FailureKind> {
    standard().find(|kind| kind.codes().reason == reason)
}

fn standard() -> impl Iterator<Item = FailureKind> {
    FailureKind::ALL
        .into_iter()
        .filter(|kind| kind.codes().domain == DOMAIN_A2A)
}

/// Returns the JSON-RPC code for a google.rpc.Status name without an A2A reason.
/// Source: A2A 1.0.1 §5.4, in which `NOT_FOUND` always means a missing task. Other names map to the
/// closest code of JSON-RPC 2.0 §5.1.
#[must_use]
pub fn code_of_rpc_name(name: &str) -> i64 {
    let kind = match name {
        "INVALID_ARGUMENT" | "OUT_OF_RANGE" => FailureKind::InvalidParams,
        "NOT_FOUND" => FailureKind::TaskNotFound,
        "UNIMPLEMENTED" => FailureKind::UnknownMethod,
        "FAILED_PRECONDITION" => FailureKind::InvalidRequest,
        _ => FailureKind::Internal,
    };
    kind.codes().rpc_code
}

impl Failure {
    /// Returns the codes of this failure's kind. An agent's error keeps its JSON-RPC code, and the
    /// other codes are derived from that.
    #[must_use]
    pub fn codes(&self) -> ErrorCodes {
        let Some(error) = self
            .agent_error
            .as_ref()
            .filter(|_| self.kind == FailureKind::Agent)
        else {
            return self.kind.codes();
        };
        let mut codes = kind_of_code(error.code)
            .unwrap_or(FailureKind::Agent)
            .codes();
        codes.rpc_code = error.code;
        codes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_kind_is_listed_once_and_has_its_own_reason() {
        let kinds: HashSet<_> = FailureKind::ALL.into_iter().collect();
        let reasons: HashSet<_> = FailureKind::ALL
            .into_iter()
            .map(FailureKind::code)
            .collect();
        assert_eq!(kinds.len(), FailureKind::ALL.len());
        assert_eq!(reasons.len(), FailureKind::ALL.len());
    }

    #[test]
    fn the_error_codes_of_a2a_are_those_of_its_table() {
        let expected = [
            (FailureKind::TaskNotFound, -32001, 404, "TASK_NOT_FOUND"),
            (
                FailureKind::TaskNotCancelable,
                -32002,
                400,
                "TASK_NOT_CANCELABLE",
            ),
            (
                FailureKind::PushNotSupported,
                -32003,
                400,
                "PUSH_NOTIFICATION_NOT_SUPPORTED",
            ),
            (
                FailureKind::Unsupported,
                -32004,
                400,
                "UNSUPPORTED_OPERATION",
            ),
            (
                FailureKind::ContentType,
                -32005,
                400,
                "CONTENT_TYPE_NOT_SUPPORTED",
            ),
            (
                FailureKind::InvalidAgentResponse,
                -32006,
                500,
                "INVALID_AGENT_RESPONSE",
            ),
            (
                FailureKind::NoExtendedCard,
                -32007,
                400,
                "EXTENDED_AGENT_CARD_NOT_CONFIGURED",
            ),
            (
                FailureKind::ExtensionRequired,
                -32008,
                400,
                "EXTENSION_SUPPORT_REQUIRED",
            ),
            (
                FailureKind::VersionNotSupported,
                -32009,
                400,
                "VERSION_NOT_SUPPORTED",
            ),
        ];
        for (kind, code, status, reason) in expected {
            let codes = kind.codes();
            assert_eq!(
                (codes.rpc_code, codes.status, codes.reason),
                (code, status, reason)
            );
            assert_eq!((codes.rpc_status, codes.domain), (200, DOMAIN_A2A));
            assert_eq!(kind_of_code(code), Some(kind));
            assert_eq!(kind_of_reason(reason), Some(kind));
        }
    }

    #[test]
    fn the_hint_for_invalid_params_points_to_the_references() {
        let hint = FailureKind::InvalidParams.hint().unwrap();
        assert!(hint.contains("(https://a2a-protocol.org)"), "{hint}");
        assert!(hint.contains("GET /v1/openapi.json "), "{hint}");
    }

    #[test]
    fn an_agent_cannot_use_the_codes_of_the_mesh() {
        assert_eq!(kind_of_code(-32050), None);
        assert_eq!(kind_of_code(-32603), None);
        assert_eq!(kind_of_reason("DENIED"), None);
    }
}
