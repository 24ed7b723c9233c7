//! Serves the deciders over HTTP at `/v1/decide/{router,policy,pheromone,health}`. This Spin
//! component has the deciders as dependencies and only converts between JSON and their records.
//!
//! It is stateless, makes no outbound calls and has no authentication: a body contains
//! everything that a decision needs. Keep it inside the cluster.
//!
//! A request is an object with one field: the function's name, with its arguments. The response
//! has the same field, with the return value.
//!
//! Reading order: [`records`] (from `wit/`), [`ask`] (requests and responses), [`deciders`]
//! (the trait), [`handle`] (routing), [`schemas`], `component` (the Spin handler).

pub mod ask;
mod bindings;
pub mod deciders;
pub mod handle;
pub mod records;
pub mod schemas;

#[cfg(target_family = "wasm")]
pub mod component;

pub use deciders::Deciders;
pub use handle::{handle, has_body};
pub use kgents_decide_wire::{Answer, Body};
