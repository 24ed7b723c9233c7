//! Runs deciders and reflexes: WebAssembly components without imports.
//!
//! [`Engine`] loads an [`Artifact`] and [`deciders`] has a typed handle for each decider.
//! [`reflexes`] has a separate engine, tuned for many small instances. [`sealed`] and
//! [`cache`] store compiled code.
//!
//! The `compile` feature links Cranelift and adds the `precompile` module and binary.
//! Without it the engine runs only code that a build with the feature precompiled.
//!
//! Invariants:
//! - The linker is empty, so a component with any import cannot be loaded.
//! - An instance that trapped, timed out or ran out of memory is dropped and never entered
//!   again; a preloaded spare takes the next call.
//! - Every call ends, with a result or with an [`Error`] that names the decider.

pub mod artifact;
pub mod cache;
#[cfg(feature = "compile")]
mod compiler;
pub mod config;
pub mod deciders;
pub mod engine;
pub mod error;
pub mod files;
mod memory_limiter;
mod pool;
#[cfg(feature = "compile")]
pub mod precompile;
pub mod reflexes;
pub mod sealed;

pub use artifact::{Artifact, Origin, Precompiled, Stamp};
pub use config::{CallLimits, EngineConfig};
pub use deciders::{
    Agents, Artifacts, Deciders, Health, LoadError, LoadModelError, Pheromones, Policy, PolicySet,
    Remote, Router, RouterModel,
};
pub use engine::Engine;
pub use error::Error;
pub use files::{AllFiles, ArtifactFiles};
