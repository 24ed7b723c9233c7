//! Runs reflexes: small rules compiled to components without imports.
//!
//! - [`manifest`]: a reflex's metadata;
//! - [`Stimulus`], [`Entry`], [`Reaction`]: the input, state and output records of
//!   `wit/reflex`;
//! - [`call`] and [`CallTrigger`]: the records of `wit/call-reflex`, and the calls that run one;
//! - [`ReflexEngine`]: loads reflexes, with memory settings for many small instances;
//! - [`Reflex`]: a loaded reflex;
//! - [`ComponentCache`]: an LRU cache that loads deployed reflexes on demand;
//! - [`RemoteReflex`]: a reflex that runs in a Spin application;
//! - [`Cron`]: cron schedules.

mod bindings;
pub mod call;
mod call_trigger;
mod canonical_abi;
mod component_cache;
mod config;
mod cron;
mod engine;
mod error;
mod expression_inputs;
mod instance;
pub mod kubernetes;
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
pub use call_trigger::{
    CallGroup, CallKind, CallTrigger, Input, LimitTarget, Mode, Phase, Placeholder, Skipped,
};
pub use component_cache::{ComponentCache, Deployed};
pub use config::{ComponentCacheConfig, ReflexConfig};
pub use cron::{Cron, ParseCronError};
pub use engine::{Precompiled, ReflexEngine};
pub use error::Error;
pub use expression_inputs::ExpressionInputs;
pub use manifest::{
    Cell, GroupBy, Manifest, Pause, ReflexAction, SENSED_MAX, Scalar, Schedule, SenseThreshold,
    Trigger,
};
pub use reflex::Reflex;
pub use remote::{Ask, AskAboutCall, RemoteReflex, to_wire_json};
pub use timestamp::InvalidMoment;
pub use usage::{CacheUsage, ExhaustedResource, open_maps};
