//! Tests that compiled expressions follow CEL semantics, with the specification's conformance
//! vectors and by differential testing. Hundreds of expressions are built into one component by
//! one rustc call and run in the real engine.

mod batch;
mod grammar;
mod peer;
mod random_rules;
mod static_analysis;
mod vectors;

pub use batch::folder;
