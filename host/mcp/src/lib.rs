//! The Model Context Protocol (MCP), for the mesh: what language models and their
//! programs reach tools, resources and prompts by.
//!
//! Two eras of it are served at one endpoint: revision 2026-07-28, in which every request
//! stands by itself, and those up to 2025-11-25, which begin with `initialize` and keep a
//! session. Whoever offers something speaks the newer one ([`ask::Service`]); the older is
//! made from it here. What nobody here knows of passes as it came.
//!
//! Reading order: [`object`] and [`message`] (JSON), [`fault`], [`version`], [`ask`] (what
//! is asked and answered), [`guard`], [`mirror`] and [`marks`] (what HTTP adds), [`reply`],
//! [`modern`], [`legacy`], [`endpoint`] (both at one address), [`remote`] (servers elsewhere),
//! [`offer`] over [`item`] (what they have), [`talk`] (as agents), [`carried`] (both ways through the
//! exchange), `backoff` (when to listen again), and [`mesh`], what the mesh offers.

pub mod ask;
mod backoff;
pub mod carried;
pub mod endpoint;
pub mod fault;
pub mod guard;
pub mod item;
pub mod legacy;
pub mod marks;
pub mod mesh;
pub mod message;
pub mod mirror;
pub mod modern;
pub mod object;
pub mod offer;
mod parameter;
pub mod remote;
pub mod reply;
mod schema;
pub mod talk;
pub mod version;

pub use ask::{Ask, Client, Event, Events, Service};
pub use endpoint::{Endpoint, Request};
pub use fault::Fault;
pub use guard::Guard;
pub use object::{Object, Raw};
pub use reply::{Body, Reply};
