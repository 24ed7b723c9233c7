//! The agent registry of the nucleus. [`registry`] stores cards and publishes a new directory
//! for each change, [`trust`] and [`cards`] verify and sign cards, and [`health`] probes
//! agents.

pub mod cards;
pub mod health;
pub mod metrics;
pub mod registry;
pub mod trust;
