//! Tests the crate through its interface, with a small rule in place of a reflex.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests fail by panicking"
)]

mod addresses;
mod fields;
mod masks;
mod requests;
mod responses;
mod rule;
mod settings;
mod splits;
mod streams;
mod unreadable;
