//! The listener of a mesh process. [`serve`] accepts HTTP/1.1 and HTTP/2 connections, and
//! [`http_handler`] decodes A2A, gRPC, MCP and REST requests, runs them through the exchange and
//! encodes the responses. It makes no decision of its own.
//!
//! Design:
//! - It uses hyper directly, for gRPC too. The codecs already own the routes, and a second
//!   server would need its own port.

pub mod console;
mod farewell;
pub mod forward;
mod heartbeat;
pub mod http_handler;
pub mod plaintext;
pub mod serve;
pub mod shutdown;
pub mod tls;
mod when_woken;
