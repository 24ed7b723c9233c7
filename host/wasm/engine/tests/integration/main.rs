//! Integration tests of the engine.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

#[cfg(feature = "compile")]
mod hostile;
#[cfg(feature = "compile")]
mod remote;
#[cfg(not(feature = "compile"))]
mod without_compiler;
