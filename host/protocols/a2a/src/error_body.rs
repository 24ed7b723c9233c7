//! Error bodies: the JSON-RPC error object, and google.rpc.Status for HTTP+JSON and REST. Both
//! have the same typed details. Source: A2A 1.0.1 §5.4 and §11.6.

use kgents_types::error_codes::{DOMAIN_A2A, DOMAIN_MESH, ErrorCodes};
use kgents_types::{Failure, Payload};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};

/// Type URL of google.rpc.ErrorInfo.
pub(crate) const ERROR_INFO: &str = "type.googleapis.com/google.rpc.ErrorInfo";

/// The answer of JSON-RPC to the request of that id.
pub(crate) fn rpc_error(id: &Payload, failure: &Failure) -> Vec<u8> {
    to_vec(&RpcAnswer {
        jsonrpc: "2.0",
        id,
        error: rpc_error_of(failure),
    })
}

/// The error by itself, as the official servers of A2A 0.3 answer HTTP+JSON.
pub(crate) fn rpc_error_alone(failure: &Failure) -> Vec<u8> {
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

/// The answer of HTTP+JSON and REST.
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

/// The details alone, for bindings that tell them elsewhere than in a body.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn details(failure: &Failure) -> Payload {
    let codes = failure.codes();
    Payload::of(&Details { codes, failure })
}

fn to_vec<T: Serialize>(value: &T) -> Vec<u8> {
    Payload::of(value).as_bytes().to_vec()
}

#[derive(Serialize)]
struct RpcAnswer<'a> {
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

/// The array of typed details: the agent's own, and our ErrorInfo unless the
/// agent gave one. Of A2A's errors the reason is A2A's, whatever else the agent says; of
/// its own errors it is neither A2A's nor the mesh's.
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
        let theirs: Vec<&serde_json::value::RawValue> = agent
            .and_then(|data| serde_json::from_slice(data.as_bytes()).ok())
            .unwrap_or_default();
        let has_info = theirs.iter().any(|detail| {
            serde_json::from_str::<AgentErrorInfo>(detail.get()).is_ok_and(|info| {
                let fits = (info.domain == DOMAIN_A2A) == (self.codes.domain == DOMAIN_A2A);
                info.kind == ERROR_INFO && fits && info.domain != DOMAIN_MESH
            })
        });
        let info = (!has_info).then_some(ErrorInfo {
            kind: ERROR_INFO,
            reason: self.codes.reason,
            domain: self.codes.domain,
            metadata: MetadataMap(self.failure),
        });
        serializer.collect_seq(
            info.iter()
                .map(Detail::Ours)
                .chain(theirs.iter().copied().map(Detail::Theirs)),
        )
    }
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
    Ours(&'a ErrorInfo<'a>),
    Theirs(&'a serde_json::value::RawValue),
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
    /// Additional details by name; `hint` suggests a fix.
    #[schemars(with = "std::collections::BTreeMap<String, String>")]
    metadata: MetadataMap<'a>,
}

/// Facts and hint as the ErrorInfo's map of strings; the last of one name wins.
struct MetadataMap<'a>(&'a Failure);

impl Serialize for MetadataMap<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let facts = &self.0.metadata;
        let hint = self.0.hint.as_deref().or_else(|| self.0.kind.hint());
        let hint = hint.map(|hint| ("hint", hint));
        let pairs = facts
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(hint);
        let unique: std::collections::BTreeMap<&str, &str> = pairs.collect();
        unique.serialize(serializer)
    }
}
