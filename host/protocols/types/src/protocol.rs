//! The protocols and versions in which agents are called.

use serde::{Deserialize, Serialize};

/// The A2A version that the mesh uses internally, as `Major.Minor`.
pub const A2A_VERSION: &str = "1.0";

/// The older A2A version that the mesh also supports.
pub const A2A_VERSION_OLD: &str = "0.3";

/// The protocol binding with which the mesh calls an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
pub enum Binding {
    /// JSON-RPC 2.0 by POST.
    #[serde(rename = "JSONRPC")]
    JsonRpc,
    /// HTTP+JSON, with one path per operation.
    #[serde(rename = "HTTP+JSON")]
    HttpJson,
    /// gRPC over HTTP/2.
    #[serde(rename = "GRPC")]
    Grpc,
    /// The Model Context Protocol, for MCP servers.
    #[serde(rename = "MCP")]
    Mcp,
}

impl Binding {
    /// The bindings that A2A defines.
    pub const ALL: [Self; 3] = [Self::JsonRpc, Self::HttpJson, Self::Grpc];

    /// The name in an agent card.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::JsonRpc => "JSONRPC",
            Self::HttpJson => "HTTP+JSON",
            Self::Grpc => "GRPC",
            Self::Mcp => "MCP",
        }
    }

    /// Parses the name in an agent card; `None` for an unsupported binding.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::Mcp])
            .find(|binding| binding.name() == name)
    }
}
