//! The codecs: bytes of a protocol to a `Call`, payloads back to bytes. Pure:
//! no I/O, no clock, no randomness; the host links it as a library. Compiled to
//! WebAssembly it is the gateway, a Spin HTTP component, as well: the same code
//! in a sandbox, with `component` around it.
//!
//! Reading order: `call` (the types, with `payload`, `failure`, `task`, `notice`, `tenant`, `mcp` and `feedback`), `table` (what failures are called),
//! `route` and `path`, `decode` and the bindings `jsonrpc` and `rest`, `message` with `params`
//! (what is read of A2A's requests) over `json` and `members` (how), `reply` with
//! `error_body` (answers), `upstream` and `response` with `sse`, `answer`, `facts` and `agent_error` (towards
//! agents), `translate` (A2A 0.3) over `timestamp`, `card` with `interface`, `legacy`, `fields`, `deprecation`, `resource`, `credentials` and `own` (agent cards); then `door`
//! (what every front door does alike), `carry` and `reading` (how a gateway and
//! its nucleus speak), `pass` (what passes unread), `setup` (a gateway's variables) and `component`. Natively there are
//! `protobuf` and `grpc` too: no Spin component can answer with trailers.
//!
//! Invariants: nothing here panics on any input; a field that the mesh judges
//! by has exactly one meaning in the bytes that it sends on; those bytes are
//! the ones that came.

mod address;
mod agent_error;
mod answer;
pub mod call;
pub mod card;
pub mod carry;
#[cfg(target_family = "wasm")]
mod component;
mod credentials;
pub mod decode;
pub mod deprecation;
pub mod door;
mod error_body;
pub mod facts;
mod failure;
mod feedback;
mod fields;
#[cfg(not(target_family = "wasm"))]
pub mod grpc;
pub mod head;
pub mod headers;
pub mod interface;
mod json;
pub mod jsonrpc;
mod legacy;
mod mcp;
mod members;
pub mod message;
pub mod notice;
pub mod own;
mod params;
pub mod pass;
pub mod path;
mod payload;
mod program;
#[cfg(not(target_family = "wasm"))]
pub mod protobuf;
mod query;
pub mod reading;
mod repair;
pub mod reply;
pub mod resource;
mod response;
pub mod rest;
mod route;
pub mod setup;
pub mod slug;
pub mod sse;
pub mod table;
mod task;
mod tenant;
pub mod timestamp;
pub mod translate;
pub mod upstream;
mod zoneless;

pub use address::Address;
pub use card::{Card, Skill};
pub use credentials::Credentials;
pub use decode::{Arrived, decode};
pub use deprecation::Deprecation;
pub use error_body::ErrorBody;
pub use facts::{ResultFacts, TaskState};
pub use head::{RequestHead, Version};
pub use interface::{Binding, Interface};
pub use json::json_text;
pub use legacy::without_legacy;
pub use own::{OwnAgent, mesh_card, own_card};
pub use path::{Refusal, accepts, needs_body};
pub use reply::{Encoded, ReplyBinding, ReplyShape};
pub use slug::{is_label, slug};
pub use timestamp::Timestamp;
