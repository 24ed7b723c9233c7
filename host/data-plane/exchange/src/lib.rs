//! The exchange: the one request path of the mesh. It authenticates, routes, authorizes, reserves
//! budget, forwards and audits every call. The nucleus and the sidecar run the same code over
//! different adapters.
//!
//! Read `kgents-ports` first. This crate opens no socket or file and runs no WebAssembly.

mod request_path;
mod tools;

pub use request_path::*;
