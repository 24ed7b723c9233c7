//! Integration tests of the OCI client.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod hostile_registry;
mod layout;
mod real_registry;
mod support;
