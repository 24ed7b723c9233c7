//! The codecs: requests in JSON-RPC, HTTP+JSON, gRPC and the mesh's REST API are decoded
//! to a `Call`, and payloads are encoded as responses. Also agent cards, and the wire format
//! between a gateway and its nucleus. No I/O, no clock, no randomness. Builds for WebAssembly,
//! without `protobuf` and `grpc`: a Spin component cannot send trailers.
//!
//! Reading order: `path`, `decode`, `jsonrpc`, `rest`, `message`, `task` and `push` (requests);
//! `reply` and `error_body` (responses); `upstream`, `response`, `sse` and `agent_error` (calls to
//! agents); `translate` (A2A 0.3); `card`; `ingress` (shared by all HTTP listeners);
//! `exchange_wire`, `exchange_reader` and `passthrough` (gateway to nucleus); `protobuf` and `grpc`.
//!
//! Invariants: no input causes a panic. A field that the mesh bases a decision on has exactly one
//! meaning in the bytes that it forwards. The bytes forwarded are the bytes received.
//!
//! Design:
//! - Typed models drop the fields that they do not know. So a message is parsed once for the fields
//!   that policy needs and forwarded as it came, and versions and bindings are translated by tables
//!   over the JSON text.
//! - Protobuf is converted with tables read from `a2a.proto`; `protobuf` says why no library does
//!   it. Unknown JSON fields travel in one protobuf field of the mesh, not in `metadata`, which not
//!   every message has.
//! - A2A 0.3 over HTTP+JSON is strict ProtoJSON, because the official SDKs refuse unknown
//!   fields. Cards serve both versions at once, because a 0.3 client fetches one before naming
//!   its version.
//! - `/v1/exchange` responds with JSON lines. The gateway frames the events itself, and a
//!   missing end line reveals a cut stream.
//! - The mesh writes an agent's tenant. If callers chose it, every policy would have to cover
//!   tenants.
//! - The agent decides whether a required extension is missing, since it may need it for some
//!   requests only.

mod admin;
mod agent_error;
pub mod ai_catalog;
pub mod baggage;
pub mod card;
mod content_encoding;
pub mod decode;
mod error_body;
pub mod exchange_reader;
pub mod exchange_wire;
#[cfg(not(target_family = "wasm"))]
pub mod grpc;
pub mod head;
pub mod headers;
pub mod ingress;
pub mod jsonrpc;
pub mod message;
mod missing_zones;
mod openai;
mod params;
pub mod passthrough;
pub mod path;
#[cfg(not(target_family = "wasm"))]
pub mod protobuf;
pub mod push;
pub mod query;
mod raw_members;
pub mod reply;
mod response;
pub mod rest;
pub mod sse;
mod task;
pub mod translate;
pub mod upstream;

pub use card::address::Address;
pub use card::builtin::{BuiltinAgentInfo, builtin_card, mesh_card};
pub use card::deprecation::Deprecation;
pub use card::interface::Interface;
pub use card::legacy::without_legacy;
pub use card::{Card, Skill};
pub use decode::{Decoded, decode};
pub use error_body::ErrorBody;
pub use head::{RequestHead, Version};
pub use kgents_timestamp::Timestamp;
pub use path::{Refusal, accepts, needs_body};
pub use reply::{Encoded, ReplyBinding, ReplyShape};
