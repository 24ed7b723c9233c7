//! The AgentCard resource, `a2a.kgents.io/v1`.

use std::collections::BTreeMap;

use crate::Binding;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resources::credentials::CredentialList;
use crate::resources::program::Program;

/// Describes an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentCard {
    /// `a2a.kgents.io/v1`.
    pub api_version: ApiVersion,
    /// `AgentCard`.
    pub kind: Kind,
    /// The agent's name, and Kubernetes metadata.
    pub metadata: Metadata,
    /// The agent's description, endpoints and skills.
    pub spec: Spec,
}

/// The API version of the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ApiVersion {
    /// The only supported version.
    #[serde(rename = "a2a.kgents.io/v1")]
    V1,
}

/// The kind of the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Kind {
    /// An agent.
    AgentCard,
}

/// Identifies the agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Metadata {
    /// The agent's name in the mesh: 1 to 63 characters of a-z, 0-9 and `-`.
    pub name: String,
    /// Its namespace in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Kubernetes labels. Policies see them together with `spec.labels`, which take precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Kubernetes annotations; not read by the mesh.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The agent's description, endpoints and skills.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    /// A display name; the mesh uses `metadata.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What the agent does, in up to 8,192 characters. The router matches questions against it.
    pub description: String,
    /// The agent's version; default `1.0.0`.
    #[serde(default = "default_version")]
    pub version: String,
    /// The agent's endpoints, in order of preference.
    #[serde(default)]
    pub interfaces: Vec<SpecInterface>,
    /// Instead of `interfaces`: an MCP server that the mesh starts and calls over stdio.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
    /// The agent's skills, at most 4,096.
    #[serde(default)]
    pub skills: Vec<SpecSkill>,
    /// More skills, in a short form whose `name` is the skill's id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<Capability>,
    /// Names of the agent's MCP tools. The mesh only stores them, and asks an MCP server for its
    /// real tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mcp_tools: Vec<String>,
    /// The agent's protocols, such as `a2a/v1` or `mcp/1.0`. The first one applies to an endpoint
    /// given with `kgents agents add FILE --url URL`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protocols: Vec<String>,
    /// Whether the agent can stream its responses. The default, false, works with every client.
    #[serde(default)]
    pub streaming: bool,
    /// For an MCP server: whether new and changed tools stay hidden until they are approved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pin: bool,
    /// Labels that policies can match on, at most 64. The label `kgents.io/reserve-tokens` sets how
    /// many tokens a call of the agent reserves; 100 by default.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The credentials that the mesh sends to the agent: one, or a list of several that use
    /// different headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialList>,
    /// How long to wait for the agent's response or its next event, such as `90s` or `5m`; at most
    /// `1h`. Default `upstreams.timeout`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// A PEM file with the only CAs that may sign the agent's certificate, relative to the mesh
    /// folder. By default the system's CAs are trusted.
    #[serde(default, rename = "caFile", skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
    /// The names of the caller's headers that the mesh passes on, such as `X-Request-Id`.
    #[serde(
        default,
        rename = "forwardHeaders",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub forward_headers: Vec<String>,
}

/// An endpoint of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecInterface {
    /// An http or https URL. For `GRPC` it may be `HOST:PORT`, where port 443 means TLS.
    pub url: String,
    /// The protocol of the endpoint.
    #[serde(default = "default_binding")]
    pub binding: Binding,
    /// A2A version; default `1.0`.
    #[serde(default = "default_protocol")]
    pub version: String,
}

/// A skill in the short form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Capability {
    /// The skill's id, unique within the agent.
    pub name: String,
    /// What the skill does.
    #[serde(default)]
    pub description: String,
    /// The JSON Schema of the skill's input. It appears in the served card, and as the input schema
    /// of the skill's MCP tool. It also applies to an entry of `skills` with the same id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<serde_json::Map<String, serde_json::Value>>,
    /// The JSON Schema of the skill's output. The mesh only stores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_schema: Option<serde_json::Map<String, serde_json::Value>>,
}

/// A skill of the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecSkill {
    /// The skill's id, unique within the agent.
    pub id: String,
    /// A display name; defaults to the id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// What the skill does.
    #[serde(default)]
    pub description: String,
    /// Keywords for routing, at most 128.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Example requests, at most 128. The router learns from them.
    #[serde(default)]
    pub examples: Vec<String>,
}

fn default_version() -> String {
    "1.0.0".to_owned()
}

fn default_binding() -> Binding {
    Binding::JsonRpc
}

fn default_protocol() -> String {
    crate::A2A_VERSION.to_owned()
}
