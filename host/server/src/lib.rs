//! The listener of a mesh process. [`serve`] accepts HTTP/1.1 and HTTP/2 connections, and
//! [`front`] decodes A2A, gRPC, MCP and REST requests, runs them through the exchange and
//! encodes the responses. It makes no decision of its own.

pub mod front;
mod heartbeat;
pub mod serve;
