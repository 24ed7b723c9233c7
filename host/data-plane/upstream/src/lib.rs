//! Outbound calls of the mesh: to agents over HTTP and gRPC, to MCP servers over HTTP and
//! stdio, and to webhooks. [`dial`] makes the calls, [`balancer`] chooses among an agent's
//! replicas, [`endpoint`] resolves the URLs in agent cards, and [`masking`] hides the mesh's secrets
//! in responses.
//!
//! Invariant: every connection to an agent or webhook passes the egress allowlist, after DNS
//! resolution. A proxy gets only public names, and those that this machine cannot resolve.
//!
//! Design:
//! - A task must return to the replica that has it, and callers must see the agent's own ids. So the
//!   record of a task's owner also names the replica, and affinity is as durable as the audit log.
//! - A call drives its own HTTP/1.1 connection, so a response wakes one task instead of two.
//! - An agent is called in the caller's encoding if it supports that, which saves two
//!   translations.
//! - Secrets are masked in decoded responses, not on the wire: an HTTP+SSE endpoint or a page cursor
//!   can contain the key, and the mesh must send it back.
//! - A stdio server's command is part of its card, so that it can be added while the mesh runs.
//! - Over stdio, an older MCP server does not say which call an elicitation belongs to. It is
//!   forwarded only if one caller is possible. A process per caller would be unbounded.

pub mod balancer;
pub mod dial;
pub mod endpoint;
mod failure_log;
pub mod masking;
mod probe;
mod retry_after;

pub use failure_log::{log_failure, loggable_detail};
pub use probe::Probe;
pub use retry_after::retry_after;
