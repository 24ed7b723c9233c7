//! Outbound calls of the mesh: to agents over HTTP and gRPC, to MCP servers over HTTP and
//! stdio, and to webhooks. [`dial`] makes the calls; [`endpoint`] resolves the URLs in agent
//! cards.
//!
//! Invariant: every connection to an agent or webhook passes the egress allowlist, after DNS
//! resolution.

pub mod dial;
pub mod endpoint;
mod probe;

pub use probe::Probe;
