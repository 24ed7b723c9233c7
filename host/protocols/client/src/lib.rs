//! An HTTP client for the REST, A2A and MCP endpoints of a mesh.
//!
//! Invariants: it reads no configuration, uses no proxy and follows no redirect, so a token
//! goes only to the URL that the caller names.

mod a2a;
mod client;
mod error;
mod events;
mod headers;
mod mcp;
mod message;
pub mod sync;

pub use a2a::{Answer, Stream};
pub use client::Client;
pub use error::{Error, Origin, Refusal};
pub use events::{EventTooLarge, Events};
pub use headers::Head;
pub use mcp::MCP_PATH;
pub use message::{Message, MessageId, ReplyTo};
pub use reqwest::Body;
