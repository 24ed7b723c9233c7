//! Client errors, and the error responses of the mesh.

use http::StatusCode;
use kgents_types::FailureKind;
use kgents_types::cause::CAUSE;
use kgents_types::origin::{AGENT, EVENT, SOURCE};
use serde::Serialize;
use serde_json::Value;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A request to the mesh failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request could not be sent.
    #[error("cannot reach the mesh at {url}")]
    Unreachable {
        /// The mesh's URL.
        url: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The connection broke, so the mesh may have performed the request.
    #[error("lost the connection to the mesh at {url}")]
    Disconnected {
        /// The mesh's URL.
        url: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The mesh did not respond in time.
    #[error("timed out after {seconds} s waiting for the mesh at {url}")]
    Timeout {
        /// The mesh's URL.
        url: String,
        /// The timeout.
        seconds: u64,
    },
    /// The response has a form that this version does not know.
    #[error("unexpected response from the mesh: {0}")]
    Malformed(String),
    /// The mesh or the agent returned an error.
    #[error("{}", .0.message)]
    Refused(Refusal),
}

impl Error {
    /// Whether the mesh's certificate is not signed by a trusted CA.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        let cause = kgents_http_client::Diagnosis::of(self).cause;
        cause == Some(kgents_types::cause::Cause::UnknownIssuer)
    }

    pub(crate) fn malformed(problem: impl std::fmt::Display) -> Self {
        Self::Malformed(problem.to_string())
    }

    pub(crate) fn unreachable(url: &str, source: impl Into<Cause>) -> Self {
        Self::Unreachable {
            url: url.to_owned(),
            source: source.into(),
        }
    }
}

/// An error response from the mesh or an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The ErrorInfo's reason, for example `DENIED`; else the HTTP status or the
    /// JSON-RPC code.
    pub reason: String,
    /// The error message.
    pub message: String,
    /// A suggested fix, if the mesh sent one.
    pub hint: Option<Box<str>>,
    /// The call that failed.
    pub origin: Box<Origin>,
    /// If routing found no agent: the closest ones, as `NAME CONFIDENCE, …`.
    pub nearest: Option<Box<str>>,
    /// If the question was ambiguous: the agents that it could be for.
    pub ambiguous: Box<[String]>,
    /// If an MCP tool was chosen but not run: its server, name and schema.
    pub tool: Option<Box<serde_json::Value>>,
    /// The HTTP status of the response.
    pub status: u16,
}

/// The call that an error belongs to. A request that the mesh cannot decode has no event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Origin {
    /// The called agent, or `model:NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The audit event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// The code of the underlying cause, such as `CONNECTION_REFUSED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// `agent` if the error's message is the agent's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

impl Refusal {
    /// Reads a JSON-RPC error or a google.rpc.Status, whichever `body` is.
    pub fn read(status: StatusCode, body: &[u8]) -> Option<Self> {
        let answer: Value = serde_json::from_slice(body).ok()?;
        let error = answer.get("error")?;
        let details = error.get("data").or_else(|| error.get("details"));
        let mut infos = details
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter(|detail| {
                let kind = detail.get("@type").and_then(Value::as_str);
                kind == Some("type.googleapis.com/google.rpc.ErrorInfo")
            });
        // The first may be the agent's. The errors of the model APIs have the metadata themselves.
        let info = infos.clone().next();
        let mesh = infos.find(|info| info.pointer("/metadata/event").is_some());
        let metadata = mesh.or(info).unwrap_or(error).get("metadata");
        let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
        let fact = |name| text(metadata.and_then(|metadata| metadata.get(name)));
        let reason = text(info.and_then(|info| info.get("reason")));
        let code = || {
            error
                .get("code")
                .map_or_else(|| status.as_u16().to_string(), Value::to_string)
        };
        Some(Self {
            message: text(error.get("message"))
                .unwrap_or_else(|| format!("request failed with {status}")),
            hint: fact("hint")
                .or_else(|| text(info?.pointer("/metadata/hint")))
                .map(Into::into),
            origin: Box::new(Origin {
                agent: fact(AGENT),
                event: fact(EVENT),
                cause: fact(CAUSE),
                source: fact(SOURCE),
            }),
            nearest: fact("nearest").map(Into::into),
            ambiguous: fact("ambiguous")
                .map(|agents| agents.split(", ").map(str::to_owned).collect())
                .unwrap_or_default(),
            tool: info.and_then(|info| {
                serde_json::from_str(info.pointer("/metadata/tool")?.as_str()?).ok()
            }),
            reason: reason.unwrap_or_else(code),
            status: status.as_u16(),
        })
    }

    /// Builds a refusal from the status alone, for a response whose body cannot be parsed.
    pub fn bare(status: StatusCode) -> Self {
        Self {
            reason: status.as_u16().to_string(),
            message: format!("the mesh returned {status}"),
            hint: None,
            origin: Box::default(),
            nearest: None,
            ambiguous: Box::default(),
            tool: None,
            status: status.as_u16(),
        }
    }

    /// The kind of failure, if this version knows the reason.
    pub fn kind(&self) -> Option<FailureKind> {
        let mut kinds = FailureKind::ALL.into_iter();
        kinds.find(|kind| kind.code() == self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn info(reason: &str) -> Value {
        json!([{"@type": "type.googleapis.com/google.rpc.ErrorInfo", "reason": reason,
                "domain": "kgents.io", "metadata": {"hint": "do this"}}])
    }

    #[test]
    fn both_bindings_give_the_same_refusal() {
        for (reason, status) in [("DENIED", 403), ("SOMETHING_NEW", 200)] {
            let rpc = json!({"jsonrpc": "2.0", "id": 1,
                "error": {"code": -32051, "message": "no", "data": info(reason)}});
            let rest = json!({"error": {"code": 403, "status": "X", "message": "no", "details": info(reason)}});
            for body in [rpc, rest] {
                let status = StatusCode::from_u16(status).unwrap();
                assert_eq!(
                    Refusal::read(status, body.to_string().as_bytes()),
                    Some(Refusal {
                        reason: reason.into(),
                        message: "no".into(),
                        hint: Some("do this".into()),
                        origin: Box::default(),
                        nearest: None,
                        ambiguous: Box::default(),
                        tool: None,
                        status: status.as_u16(),
                    })
                );
            }
        }
    }

    #[test]
    fn an_error_without_details_keeps_its_number() {
        let refusal = Refusal::read(
            StatusCode::OK,
            br#"{"error":{"code":-32601,"message":"?"}}"#,
        );
        assert_eq!(refusal.unwrap().reason, "-32601");
        assert_eq!(Refusal::read(StatusCode::OK, b"<html>"), None);
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            Just(info("DENIED")),
            any::<i32>().prop_map(Value::from),
            "[A-Z]{0,4}".prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 24, 4, |inner| {
            let key = "code|message|data|details|@type|reason|metadata|hint";
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::vec((key, inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn an_error_of_any_shape_is_a_refusal_with_a_reason(error in any_json()) {
            let body = json!({ "error": error }).to_string();
            let refusal = Refusal::read(StatusCode::OK, body.as_bytes());
            prop_assert!(refusal.is_some_and(|refusal| !refusal.reason.is_empty()));
        }
    }
}
