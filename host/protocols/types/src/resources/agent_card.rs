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
    /// An RFC 1123 label.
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
    /// What the agent does.
    pub description: String,
    /// The agent's version; default `1.0.0`.
    #[serde(default = "default_version")]
    pub version: String,
    /// Its endpoints, in order of preference.
    #[serde(default)]
    pub interfaces: Vec<SpecInterface>,
    /// Instead of `interfaces`: an MCP server that the mesh starts and calls over stdio.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
    /// Its skills.
    #[serde(default)]
    pub skills: Vec<SpecSkill>,
    /// More skills, in a short form whose `name` is the skill's id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<Capability>,
    /// Names of its MCP tools, as documentation; the mesh asks an MCP server for its tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mcp_tools: Vec<String>,
    /// The protocols it supports, such as `a2a/v1` or `mcp/1.0`. The first decides how an endpoint
    /// given with `kgents agents add --url` is called.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protocols: Vec<String>,
    /// Whether it supports streaming; default false, which works with every client.
    #[serde(default)]
    pub streaming: bool,
    /// For an MCP server: whether new and changed tools stay hidden until they are approved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pin: bool,
    /// Labels that policies can match on.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Credentials that the mesh sends to the agent: one or a list; default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialList>,
    /// How long to wait for its answer or its next event, such as `90s` or `5m`; at most `1h`.
    /// Default `upstreams.timeout`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<String>,
    /// A PEM file with the only CAs that may sign its certificate, relative to the mesh folder;
    /// default the system's.
    #[serde(default, rename = "caFile", skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
    /// The caller's headers that it gets, such as `X-Request-Id`; default none.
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
    /// An http or https URL.
    pub url: String,
    /// `JSONRPC` (default) or `HTTP+JSON`.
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
    /// Unique within the agent.
    pub name: String,
    /// What the skill does.
    #[serde(default)]
    pub description: String,
    /// The JSON Schema of its input, as documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<serde_json::Map<String, serde_json::Value>>,
    /// The JSON Schema of its output, as documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_schema: Option<serde_json::Map<String, serde_json::Value>>,
}

/// A skill of the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecSkill {
    /// Unique within the agent.
    pub id: String,
    /// A display name; defaults to the id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// What the skill does.
    #[serde(default)]
    pub description: String,
    /// Keywords.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Example requests.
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
