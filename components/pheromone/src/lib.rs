//! The pheromone decider. Pheromones are decaying signals that agents leave for each other;
//! this crate validates them, computes their intensity and filters them.
//!
//! Pure, with no imports: the time is an argument.
//! Invariants: an intensity is 0.0 (expired) or 0.01 to 1.0. Results are ordered strongest
//! first, ties by index. The stored half-life of a DREAM is already doubled, so decay never
//! depends on the kind.
//!
//! Reading order: [`signal`] (types), [`accept`] (validation), [`fade`] (decay), [`sense`]
//! (filtering).

pub mod accept;
pub mod fade;
pub mod sense;
pub mod signal;

#[cfg(target_family = "wasm")]
mod component;

pub use accept::accept;
pub use fade::intensity;
pub use sense::sense;
pub use signal::{Draft, Filter, Pheromone, Problem, Sensed};
