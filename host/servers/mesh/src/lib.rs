//! The kgents server as a library. [`start`] opens a data folder, binds the listeners and returns a
//! running [`Mesh`]. Signals, logging and terminal output are left to the caller.
//!
//! Reading order: `server` (start and stop), `standby`, `preflight`, `candidacy`, `promotion`,
//! `handover` and `replica_tls` (replicas), `layers` (builds the subsystems), [`settings`]
//! (converts mesh.yaml for each), `watch`, `reload`, `policies` and `agents` (the mesh folder), [`reflexes`],
//! [`deciders`] and [`suite`] (the Wasm components), `admin` and `problems` (the admin listener).
//!
//! Invariants:
//! - Meshes in one process share no state, apart from the trace exporter.
//! - Timestamps, expiry, budget windows and periodic work follow [`Options::clock`]. I/O timeouts
//!   use the system's monotonic clock.

mod admin;
mod agents;
mod audited_changes;
mod backups;
mod candidacy;
mod data_dir;
pub mod deciders;
mod draining_admin;
mod error;
mod front;
mod gateway_key;
mod governance;
mod handler;
mod handover;
mod ignored_files;
mod inference;
mod kubernetes;
mod layers;
mod listener;
mod offline_commands;
mod options;
mod policies;
mod poll;
mod preflight;
mod preloaded;
mod problems;
mod promotion;
pub mod reflexes;
mod reload;
mod remote_reflexes;
mod replica_tls;
mod server;
pub mod settings;
mod shared_config;
mod sidecar_identities;
mod standby;
mod standby_calls;
pub mod suite;
mod watch;

pub use error::{Error, Failure};
pub use gateway_key::{GatewayKey, GatewayKeySource};
pub use listener::{bind, cannot_listen};
pub use options::{Options, SuiteAddresses};
pub use preflight::issuer_keys_problem;
pub use problems::{Problem, Subject};
pub use remote_reflexes::probe_application;
pub use server::{Mesh, start};
pub use settings::encoder::EncoderStatus;
pub use shared_config::read_folder;
pub use standby::Standby;
