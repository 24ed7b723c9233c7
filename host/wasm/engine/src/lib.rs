//! Runs deciders and reflexes: WebAssembly components without imports.
//!
//! [`Engine`] loads an [`Artifact`] and [`deciders`] has a typed handle for each decider.
//! [`reflexes`] has a separate engine, tuned for many small instances. [`checksummed`] and
//! [`cache`] store compiled code.
//!
//! The `compile` feature links Cranelift and adds the `precompile` module and binary.
//! Without it the engine runs only code that a build with the feature precompiled.
//!
//! Invariants:
//! - The linker is empty, so a component with any import cannot be loaded.
//! - An instance that trapped, timed out or ran out of memory is dropped and never entered
//!   again; a preloaded spare takes the next call.
//! - A [`Replacement`] runs under the limits of the decider that it replaces. If it fails, the call
//!   fails: the built-in decider answers only for interfaces that the replacement lacks.
//! - Every call ends, with a result or with an [`Error`] that names the decider.
//!
//! Design:
//! - Compiling or instantiating for each call would cost more than the decision. So deciders are
//!   precompiled and run on the calling thread, with up to one instance per thread and a spare.
//!   A pool starts with three and grows in the background, as an idle mesh may have 100 cores.
//! - wasmtime is at 48, the long-term release that fits the pinned Rust version.
//! - Deciders are precompiled for x86-64-v2 and reflexes for the baseline, so the binary runs
//!   on other machines. Below v2 a vector shuffle is a call into the engine, and AVX2 gains
//!   nothing. An older processor compiles them at start.
//! - A decider reserves 4 GiB of address space, which removes bounds checks.
//! - Deadlines use epochs, which cost less than fuel. They count CPU time, since a throttled
//!   container or a busy machine can stall a correct call.
//! - A reflex gets a bounds-checked 1 MiB slot without guard pages, because Linux allows a
//!   process only 65,530 mappings.
//! - Reflexes from our compiler have a fixed component wrapper, so the engine calls their core
//!   module directly: two calls instead of a dozen. The compiler's tests run each example both
//!   ways.

pub mod artifact;
pub mod cache;
pub mod checksummed;
#[cfg(feature = "compile")]
mod compiler;
pub mod config;
pub mod deciders;
pub mod engine;
pub mod error;
pub mod files;
mod in_place;
mod memory_limiter;
mod pool;
#[cfg(feature = "compile")]
pub mod precompile;
pub mod reflexes;
mod store;

pub use artifact::{Artifact, Origin, Precompiled, Stamp};
pub use config::{CallLimits, EngineConfig};
pub use deciders::{
    Agents, Artifacts, CompiledReplacement, Deciders, FormatError, Health, LoadError,
    LoadModelError, Pheromones, Policy, PolicySet, Remote, RemoteError, Replaceable, Replacement,
    Router, RouterModel,
};
pub use engine::Engine;
pub use error::Error;
pub use files::{AllFiles, ArtifactFiles};
pub use in_place::PageAligned;
pub use memory_limiter::{MemoryLimiter, TABLE_ELEMENTS_MAX};
