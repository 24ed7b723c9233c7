//! Runs reflexes in a mesh: deploys, schedules and supervises them, and authorizes their
//! effects. [`reflexes::Reflexes`] is the interceptor port of the exchange.

pub mod metrics;
pub mod reflexes;
