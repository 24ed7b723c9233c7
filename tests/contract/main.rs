//! Contract tests of the built components, the dependency rules and the list of guarantees, in one binary.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod agents;
mod ci_cache;
mod conventions;
mod decide;
mod deciders;
mod guarantees;
mod imports;
mod layers;
mod links;
mod manual;
mod monitoring;
mod openapi;
mod stacks;
mod workflows;
