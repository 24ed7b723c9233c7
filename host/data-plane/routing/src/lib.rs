//! Routing: gathers the evidence that the router decider asks for, stage by stage, and never
//! offers it an agent that the caller may not use.
//!
//! [`pipeline`] is the router port of the exchange, [`route_cache`] the cache
//! of decisions, and [`model`] the trained classifier.
//!
//! Design:
//! - A cached decision is kept until a registry change could alter it. A TTL would serve stale
//!   decisions until it expires, and registries change too often to clear the cache each time.
//! - Redis is a second-level cache for restarts and replicas only: a read costs as much as routing.
//! - Paraphrases are looked up approximately. A miss costs one classifier call, and history
//!   stores what was found, so decisions still replay.
//! - The model runs locally even with remote deciders. Its tables are megabytes, and a remote
//!   decider keeps no state.

pub mod examples;
pub mod model;
pub mod pipeline;
pub mod route_cache;
