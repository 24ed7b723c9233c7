//! The sidecar: the mesh's data plane beside one agent.
//!
//! It runs two exchanges over one `replica` of the nucleus's state. The `outbound` one serves the
//! agent on loopback, and the `inbound` one serves other sidecars over mutual TLS. Both write one
//! `journal`. `identity`, `sync`, `leases`, `shipper` and `card` are the background tasks, which
//! talk to the nucleus through `link`. `wiring` and `run` put it together.
//!
//! Invariants:
//! - A replica older than `sidecars.max_age` allows nothing.
//! - The sidecar holds no agent's credentials. Calls to agents without a sidecar go through the
//!   nucleus.
//! - It links no compiler, trainer, Kubernetes client or OCI client, provided that it is built
//!   alone: a workspace build unifies features.

mod args;
mod card;
mod catalog;
mod control;
mod deciders;
mod folder;
mod identity;
mod inbound;
mod journal;
mod leases;
mod link;
mod listeners;
mod outbound;
mod replica;
mod rounds;
mod run;
mod shipper;
mod sync;
mod wiring;
mod workload_api;

pub use args::{Args, parse_url};
pub use deciders::Deciders;
pub use run::run;
pub use wiring::Listening;
