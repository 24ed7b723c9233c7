//! The AgentCard resource, `a2a.kgents.io/v1`: what people write in a mesh
//! folder, and in a cluster. Unknown keys are refused.

use std::collections::BTreeMap;

use kgents_types::Binding;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::credentials::CredentialList;
use crate::program::Program;

/// An agent as a resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentCard {
    /// `a2a.kgents.io/v1`.
    pub api_version: ApiVersion,
    /// `AgentCard`.
    pub kind: Kind,
    /// The agent's name, and what Kubernetes adds.
    pub metadata: Metadata,
    /// The agent.
    pub spec: Spec,
}

/// Version of this form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ApiVersion {
    /// The only one.
    #[serde(rename = "a2a.kgents.io/v1")]
    V1,
}

/// Kind of this form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Kind {
    /// The only one.
    AgentCard,
}

/// Who it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Metadata {
    /// An RFC 1123 label.
    pub name: String,
    /// Its namespace in a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Kubernetes labels. Policies see them together with `spec.labels`, which win.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Kubernetes annotations; not read by the mesh.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// What it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    /// A title for people; the mesh uses `metadata.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it is for.
    pub description: String,
    /// Its own version; default `1.0.0`.
    #[serde(default = "first_version")]
    pub version: String,
    /// Where it listens, preferred first.
    #[serde(default)]
    pub interfaces: Vec<SpecInterface>,
    /// Instead of `interfaces`: a server of tools (Model Context Protocol) that the mesh starts
    /// itself and speaks with over its standard streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
    /// What it can do.
    #[serde(default)]
    pub skills: Vec<SpecSkill>,
    /// More skills, in a short form whose `name` is the skill's id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<Capability>,
    /// Names of its MCP tools, as documentation; the mesh asks an MCP server for its tools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mcp_tools: Vec<String>,
    /// The protocols it speaks, such as `a2a/v1` or `mcp/1.0`. The first decides how an endpoint
    /// given with `kgents agents add --url` is called.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protocols: Vec<String>,
    /// Whether it streams; default false, by which every client can talk to it.
    #[serde(default)]
    pub streaming: bool,
    /// What policies can ask about.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// What the mesh shows the agent: one credential or a list; default nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialList>,
}

/// One way to reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecInterface {
    /// http or https.
    pub url: String,
    /// `JSONRPC` (default) or `HTTP+JSON`.
    #[serde(default = "first_binding")]
    pub binding: Binding,
    /// A2A version; default `1.0`.
    #[serde(default = "first_protocol")]
    pub version: String,
}

/// A skill in the short form.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Capability {
    /// Unique in the agent.
    pub name: String,
    /// What it does.
    #[serde(default)]
    pub description: String,
    /// The JSON Schema of its input, as documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_schema: Option<serde_json::Map<String, serde_json::Value>>,
    /// The JSON Schema of its output, as documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_schema: Option<serde_json::Map<String, serde_json::Value>>,
}

/// Something it can do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecSkill {
    /// Unique in the agent.
    pub id: String,
    /// For people; default the id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// What it does.
    #[serde(default)]
    pub description: String,
    /// Keywords.
    #[serde(default)]
    pub tags: Vec<String>,
    /// What someone would ask.
    #[serde(default)]
    pub examples: Vec<String>,
}

fn first_version() -> String {
    "1.0.0".to_owned()
}

fn first_binding() -> Binding {
    Binding::JsonRpc
}

fn first_protocol() -> String {
    kgents_types::A2A_VERSION.to_owned()
}
