//! Reflexes: small rules compiled to components that import nothing.
//!
//! In reading order:
//! - [`manifest`]: what a compiled reflex says of itself;
//! - the records of `wit/reflex`, as plain types: what happened ([`Stimulus`]), what is
//!   remembered ([`Entry`]), what is wanted ([`Reaction`]);
//! - [`ReflexEngine`]: loads them; an engine of its own, since ten thousand small
//!   instances want other memory than a few large ones;
//! - [`Reflex`]: one that is loaded, and reacts;
//! - [`Shelf`]: more than there is room for; each is loaded when it is needed, and makes
//!   room for others when it is not.
//! - [`Elsewhere`]: one that reacts in a Spin application, to the same records;
//! - [`Cron`]: when a scheduled one runs.

mod bindings;
mod canonical_abi;
mod component_cache;
mod config;
mod cron;
mod engine;
mod error;
mod instance;
pub mod manifest;
mod reflex;
mod remote;
pub mod shell;
mod timestamp;
mod usage;
mod world;

pub use bindings::exports::kgents::reflex::react::{
    Action, Allowance, Cause, Change, Count, Emission, Entry, Fault, Level, Limit, Line, Mark,
    Message, Moment, Pheromone, Rate, Reaction, Request, Span, Status, Stimulus, Value,
};
pub use component_cache::{Deployed, Shelf};
pub use config::{ReflexConfig, ShelfConfig};
pub use cron::Cron;
pub use engine::ReflexEngine;
pub use error::Error;
pub use manifest::{
    Cell, Deed, GroupBy, Least, Manifest, Pause, SENSED_MAX, Scalar, Schedule, Trigger,
};
pub use reflex::Reflex;
pub use remote::{Ask, Elsewhere, worded};
pub use timestamp::offset;
pub use usage::{Figures, Scarce, open_maps};
