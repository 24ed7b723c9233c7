//! The ports of the exchange, and the types that cross them. An adapter depends on this crate and
//! not on the exchange, so an edit to the request path does not recompile it.
//!
//! Read `ports` first. This crate opens no socket or file and runs no WebAssembly.

pub mod activity;
pub mod affinity;
pub mod boxed;
pub mod clock;
pub mod delegation;
mod failures;
pub mod lineage;
pub mod metrics;
pub mod ownership;
mod ports;
pub mod primary;
pub mod principal;
pub mod resilience;
pub mod spans;
pub mod successor;
pub mod task_page;
pub mod trace;

pub use failures::{blocking, bug, stopping};
pub use ports::*;
