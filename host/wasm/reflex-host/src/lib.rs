//! Runs reflexes in a mesh: deploys, schedules and supervises them, and authorizes their
//! effects. [`reflexes::Reflexes`] is the interceptor port of the exchange.
//!
//! Design:
//! - A rule that senses pheromones is skipped when static analysis shows that its condition
//!   cannot hold. Results cannot be cached, since pheromones decay.
//! - Cycles are detected by reflex name. A hop count would also cut off reflexes that only
//!   listen.

pub mod cluster;
pub mod metrics;
pub mod reflexes;
