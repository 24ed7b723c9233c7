//! Writes the mesh's AI Catalog. Source: Agentic Resource Discovery 1.0, §4 and §5.1.

use http::Uri;
use kgents_types::Payload;
use kgents_types::json::clip;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Address;

/// The media type of a catalog.
pub const CATALOG_TYPE: &str = "application/ai-catalog+json";
/// The type of an entry for an A2A agent.
pub const AGENT_TYPE: &str = "application/a2a-agent-card+json";
/// The type of an entry for an MCP server.
pub const SERVER_TYPE: &str = "application/mcp-server-card+json";
/// The tag of the agents that every mesh has.
pub const BUILTIN_TAG: &str = "kgents-built-in";

const SERVER_CARD_SCHEMA: &str =
    "https://static.modelcontextprotocol.io/schemas/v1/server-card.schema.json";
/// A server card's description has at most 100 characters, and a clipped one gains an ellipsis.
const SERVER_DESCRIPTION_CHARS_MAX: usize = 99;

/// An agent that the caller may list. It deserializes from the report of a caller's rights.
#[derive(Clone, Debug, Deserialize)]
pub struct Listed {
    /// Its name in the mesh.
    pub name: String,
    /// Its card's description.
    pub description: String,
    /// Whether it is an MCP server.
    #[serde(default)]
    pub is_server: bool,
    /// Whether it is a built-in agent.
    #[serde(rename = "own")]
    pub is_builtin: bool,
}

/// Returns the catalog of `agents`. Every URL in it is below `mesh`.
#[must_use]
pub fn catalog(mesh: &Address, agents: &[Listed]) -> Payload {
    let domain = domain(mesh);
    let entries = agents.iter().map(|agent| entry(mesh, &domain, agent));
    Payload::of(&json!({
        "specVersion": "1.0",
        "host": { "displayName": "kgents" },
        "entries": entries.collect::<Vec<_>>(),
    }))
}

/// The mesh's host, in the characters that an identifier allows for its publisher.
fn domain(mesh: &Address) -> String {
    let uri = mesh.parse::<Uri>().ok();
    let host = uri.as_ref().and_then(Uri::host).unwrap_or("localhost");
    let is_other = |char: char| !char.is_ascii_alphanumeric() && char != '.';
    host.to_ascii_lowercase().replace(is_other, "-")
}

fn entry(mesh: &Address, domain: &str, agent: &Listed) -> Value {
    let address = mesh.of_agent(&agent.name);
    let (kind, member, artifact) = if agent.is_server {
        (SERVER_TYPE, "data", server_card(&address, domain, agent))
    } else {
        let url = format!("{address}/.well-known/agent-card.json");
        (AGENT_TYPE, "url", url.into())
    };
    json!({
        "identifier": format!("urn:air:{domain}:{}", agent.name),
        "displayName": agent.name,
        "description": agent.description,
        "tags": Vec::from_iter(agent.is_builtin.then_some(BUILTIN_TAG)),
        "type": kind,
        member: artifact,
    })
}

/// The card of the mesh's endpoint for one server. Source: MCP's SEP-2127.
fn server_card(address: &Address, domain: &str, server: &Listed) -> Value {
    let namespace: Vec<&str> = domain.rsplit('.').collect();
    let description = server.description.lines().find(|line| !line.is_empty());
    json!({
        "$schema": SERVER_CARD_SCHEMA,
        "name": format!("{}/{}", namespace.join("."), server.name),
        "version": env!("CARGO_PKG_VERSION"),
        "description": clip(description.unwrap_or(&server.name), SERVER_DESCRIPTION_CHARS_MAX),
        "remotes": [{ "type": "streamable-http", "url": format!("{address}/mcp") }],
    })
}
