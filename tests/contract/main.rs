//! Contract tests of the built components, and the dependency rules, in one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on should stop where it stands"
)]

mod decide;
mod deciders;
mod imports;
mod layers;
