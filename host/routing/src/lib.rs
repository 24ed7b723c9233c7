//! Routing: gathers the evidence that the router decider asks for, stage by stage, and never
//! offers it an agent that the caller may not use.
//!
//! [`routing`] is the pipeline and the router port of the exchange, [`route_cache`] the cache
//! of decisions, [`model`] the trained classifier, and [`conversations`] the session affinity.

pub mod conversations;
pub mod model;
pub mod route_cache;
pub mod routing;
