//! The integration tests of this crate, in one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod builtin;
mod calibration;
mod cascade;
mod conversation;
mod copies;
mod doubts;
mod equivalents;
mod excerpts;
mod model;
mod properties;
mod stages;
mod teaching;
mod topics;
mod votes;
mod weighing;
