//! The Model Context Protocol (MCP): server, client, and the mesh's own tools, resources and
//! prompts.
//!
//! One endpoint serves two eras of the protocol. Revision 2026-07-28 (modern) is stateless.
//! Revisions up to 2025-11-25 (legacy) start with `initialize` and keep a session. A server
//! implements the modern one ([`ask::Service`]), and this crate derives the legacy one from it.
//! Unknown fields pass through unchanged.
//!
//! Reading order:
//! - messages: [`object`], [`message`], [`fault`], [`version`], [`ask`];
//! - HTTP: [`origin_check`], [`header_params`], [`header_annotations`], [`reply`];
//! - server: [`modern`], [`legacy`], [`endpoint`];
//! - sessions across restarts: `session_files`, `session_state`;
//! - client: [`remote`], [`catalog`], [`item`], [`unconnected`], `backoff`;
//! - the mesh: [`message_to_tool_call`], [`exchange_adapter`], `client_lists`, [`mesh`].
//!
//! Design:
//! - The newest revision is the internal form; sessions for older peers are built on it.
//! - `rmcp` is not used, because its types drop unknown fields and content kinds.
//! - A tool is always named after its agent, so adding a server renames nothing.
//! - An MCP task id points to the agent's own task; nothing is stored here.
//! - Gateways pass MCP through unread, since a stateless component cannot hold sessions.

pub mod ask;
mod backoff;
pub mod catalog;
mod client_lists;
mod digest;
pub mod endpoint;
pub mod exchange_adapter;
pub mod fault;
pub mod header_annotations;
pub mod header_params;
pub mod item;
pub mod legacy;
pub mod mesh;
pub mod message;
pub mod message_to_tool_call;
pub mod modern;
pub mod object;
pub mod origin_check;
mod parameter;
pub mod remote;
pub mod reply;
mod schema;
mod session_files;
mod session_state;
pub mod trace;
pub mod unconnected;
pub mod version;

pub use ask::{Ask, Client, Event, Events, Service};
pub use client_lists::{ClientLists, SessionlessLists};
pub use endpoint::{Endpoint, Request};
pub use fault::Fault;
pub use object::{Object, Raw};
pub use origin_check::{OriginCheck, OriginError};
pub use reply::{Body, Reply};
pub use session_files::{SessionFiles, SessionStore};
pub use session_state::{Opening, SessionState};
