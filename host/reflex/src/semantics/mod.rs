//! Compiled expressions mean what CEL says: by the specification's own vectors, and by
//! another implementation on made-up conditions. Hundreds of them become one component by
//! one call of rustc, and run in the real engine.

mod batch;
mod peer;
mod static_analysis;
mod vectors;

pub use batch::folder;
