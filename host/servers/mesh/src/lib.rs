//! The kgents server as a library. [`start`] opens a data folder, binds the listeners and returns a
//! running [`Mesh`]. Signals, logging and terminal output are left to the caller.
//!
//! Reading order: `server` (start and stop), `layers` (builds the subsystems), [`settings`]
//! (converts mesh.yaml for each), `watch`, `reload` and `agents` (the mesh folder), [`reflexes`]
//! and [`deciders`] (the Wasm components), `admin` and `problems` (the admin listener).
//!
//! Invariants:
//! - Meshes in one process share no state, apart from the trace exporter.
//! - Timestamps, expiry, budget windows and periodic work follow [`Options::clock`]. I/O timeouts
//!   use the system's monotonic clock.

mod admin;
mod agents;
mod backups;
mod data_dir;
pub mod deciders;
mod error;
mod front;
mod governance;
mod handler;
mod inference;
mod kubernetes;
mod layers;
mod listener;
mod options;
mod poll;
mod problems;
pub mod reflexes;
mod reload;
mod remote_reflexes;
mod server;
pub mod settings;
mod standby;
mod standby_calls;
mod watch;

pub use error::{Error, Failure};
pub use listener::bind;
pub use options::Options;
pub use problems::{Problem, Subject};
pub use server::{Mesh, start};
pub use settings::encoder::EncoderStatus;
pub use standby::Standby;
