//! Runs reflexes in a mesh: deploys, schedules and supervises them, and authorizes their
//! effects. [`reflexes::Reflexes`] is the interceptor port of the exchange.
//!
//! Design:
//! - A rule that senses pheromones is skipped when static analysis shows that its condition
//!   cannot hold. Results cannot be cached, since pheromones decay.
//! - Cycles are detected by reflex name. A hop limit would also stop reflexes that only observe
//!   a chain and are not part of a cycle.

pub mod cluster;
pub mod metrics;
pub mod reflexes;
