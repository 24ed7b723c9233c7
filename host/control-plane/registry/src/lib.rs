//! The agent registry of the nucleus. [`registry`] stores cards and publishes a new directory
//! for each change, [`trust`] and [`cards`] verify and sign cards, and [`health`] probes
//! agents.
//!
//! Design:
//! - Every sentence vector has 384 dimensions, which keeps the kernels simple. An endpoint's
//!   shorter vectors are padded with zeros. Longer ones are projected, which moves a cosine by
//!   a standard deviation of at most .04.
//! - A card's signer is the only signature attribute that policies see, so no second attribute
//!   can contradict it.

pub mod cards;
pub mod health;
pub mod metrics;
pub mod registrar;
pub mod registry;
pub mod trust;
