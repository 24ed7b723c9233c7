//! Error bodies: the JSON-RPC error object, and google.rpc.Status for HTTP+JSON and REST. Both
//! have the same typed details. Source: A2A 1.0.1 §5.4 and §11.6.

use kgents_types::error_codes::{DOMAIN_A2A, DOMAIN_MESH, ErrorCodes};
use kgents_types::origin::EVENT;
use kgents_types::{Failure, FailureKind, Payload};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

/// Type URL of google.rpc.ErrorInfo.
pub(crate) const ERROR_INFO: &str = "type.googleapis.com/google.rpc.ErrorInfo";

/// Encodes a JSON-RPC error response.
pub(crate) fn rpc_error(id: &Payload, failure: &Failure) -> Vec<u8> {
    to_vec(&RpcResponse {
        jsonrpc: "2.0",
        id,
        error: rpc_error_of(failure),
    })
}

/// Encodes the bare error object, as the official A2A 0.3 servers do for HTTP+JSON.
pub(crate) fn bare_rpc_error(failure: &Failure) -> Vec<u8> {
    to_vec(&rpc_error_of(failure))
}

fn rpc_error_of(failure: &Failure) -> RpcError<'_> {
    let codes = failure.codes();
    RpcError {
        code: codes.rpc_code,
        message: &failure.message,
        data: Details { codes, failure },
    }
}

/// Encodes the error body of HTTP+JSON and REST.
pub(crate) fn status_error(failure: &Failure) -> Vec<u8> {
    let codes = failure.codes();
    to_vec(&ErrorBody {
        error: Status {
            code: codes.status,
            status: codes.rpc_name,
            message: &failure.message,
            details: Details { codes, failure },
        },
    })
}

/// Encodes only the details, for gRPC trailers.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn details(failure: &Failure) -> Payload {
    let codes = failure.codes();
    Payload::of(&Details { codes, failure })
}

fn to_vec<T: Serialize>(value: &T) -> Vec<u8> {
    Payload::of(value).as_bytes().to_vec()
}

#[derive(Serialize)]
struct RpcResponse<'a> {
    jsonrpc: &'static str,
    id: &'a Payload,
    error: RpcError<'a>,
}

#[derive(Serialize)]
struct RpcError<'a> {
    code: i64,
    message: &'a str,
    data: Details<'a>,
}

/// Why a request did not succeed.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub struct ErrorBody<'a> {
    /// What went wrong.
    error: Status<'a>,
}

/// A google.rpc.Status.
#[derive(Serialize, JsonSchema)]
struct Status<'a> {
    /// The HTTP status.
    code: u16,
    /// The closest google.rpc code, such as `PERMISSION_DENIED`.
    status: &'static str,
    /// A human-readable message.
    message: &'a str,
    /// Machine-readable details.
    #[schemars(with = "Vec<ErrorInfo<'static>>")]
    details: Details<'a>,
}

/// The array of typed details: the agent's details, preceded by the mesh's ErrorInfo unless the
/// agent sent a suitable one. For an A2A error that must be in A2A's domain. For an agent's custom
/// error it must be in neither A2A's domain nor the mesh's. The mesh's ErrorInfo then follows, as an
/// `AGENT_ERROR`, to name the event. It is always the first detail that names one.
struct Details<'a> {
    codes: ErrorCodes,
    failure: &'a Failure,
}

impl Serialize for Details<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let agent = self
            .failure
            .agent_error
            .as_ref()
            .and_then(|error| error.data.as_ref());
        let agent_details: Vec<&serde_json::value::RawValue> = agent
            .and_then(|data| serde_json::from_slice(data.as_bytes()).ok())
            .unwrap_or_default();
        let has_info = agent_details.iter().any(|detail| {
            serde_json::from_str::<AgentErrorInfo>(detail.get()).is_ok_and(|info| {
                let domain_matches =
                    (info.domain == DOMAIN_A2A) == (self.codes.domain == DOMAIN_A2A);
                info.kind == ERROR_INFO && domain_matches && info.domain != DOMAIN_MESH
            })
        });
        let (codes, at) = if has_info {
            (
                FailureKind::Agent.codes(),
                agent_details
                    .iter()
                    .take_while(|detail| !names_event(detail))
                    .count(),
            )
        } else {
            (self.codes, 0)
        };
        let info = ErrorInfo {
            kind: ERROR_INFO,
            reason: codes.reason,
            domain: codes.domain,
            metadata: MetadataMap(self.failure),
        };
        let mut details = Vec::from_iter(agent_details.into_iter().map(Detail::Agent));
        if !has_info || self.failure.find_fact(EVENT).is_some() {
            details.insert(at, Detail::Mesh(&info));
        }
        details.serialize(serializer)
    }
}

fn names_event(detail: &serde_json::value::RawValue) -> bool {
    let detail = serde_json::from_str::<serde_json::Value>(detail.get());
    detail.is_ok_and(|detail| detail.pointer("/metadata/event").is_some())
}

#[derive(Deserialize)]
struct AgentErrorInfo {
    #[serde(rename = "@type")]
    kind: String,
    #[serde(default)]
    domain: String,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Detail<'a> {
    Mesh(&'a ErrorInfo<'a>),
    Agent(&'a serde_json::value::RawValue),
}

/// A google.rpc.ErrorInfo.
#[derive(Serialize, JsonSchema)]
struct ErrorInfo<'a> {
    /// `type.googleapis.com/google.rpc.ErrorInfo`.
    #[serde(rename = "@type")]
    kind: &'static str,
    /// The stable code of the failure, such as `UNKNOWN_AGENT`.
    reason: &'static str,
    /// The domain of the code: `a2a-protocol.org` or `kgents.io`.
    domain: &'static str,
    /// Additional details by name: `hint` suggests a fix, `event` is the audit event, and `agent` the
    /// called agent.
    #[schemars(with = "std::collections::BTreeMap<String, String>")]
    metadata: MetadataMap<'a>,
}

/// The failure's metadata and hint, as the ErrorInfo's string map. The last duplicate wins.
struct MetadataMap<'a>(&'a Failure);

impl Serialize for MetadataMap<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = &self.0.metadata;
        let hint = self.0.hint.as_deref().or_else(|| self.0.kind.hint());
        let hint = hint.map(|hint| ("hint", hint));
        let pairs = entries
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(hint);
        let unique: std::collections::BTreeMap<&str, &str> = pairs.collect();
        unique.serialize(serializer)
    }
}
