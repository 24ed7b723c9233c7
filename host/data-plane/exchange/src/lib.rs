//! The exchange: the one request path of the mesh, and the ports it depends on. It
//! authenticates, routes, authorizes, reserves budget, forwards and audits every call. The
//! nucleus and the sidecar run the same code over different adapters.
//!
//! Read [`ports`] first, then [`exchange`]. This crate opens no socket or file and runs no
//! WebAssembly.

pub mod activity;
pub mod affinity;
pub mod clock;
pub mod delegation;
pub mod exchange;
pub mod lineage;
pub mod metrics;
pub mod ownership;
pub mod ports;
pub mod primary;
pub mod principal;
pub mod resilience;
pub mod spans;
pub mod task_page;
mod tools;
pub mod trace;

pub use tools::arguments::InputSchema;
