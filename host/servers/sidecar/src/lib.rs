//! The sidecar: the mesh's data plane beside one agent.
//!
//! It runs two exchanges over one `replica` of the nucleus's state. The `outbound` one serves the
//! agent on loopback, and the `inbound` one serves other sidecars over mutual TLS. Both write one
//! `journal`. `identity`, `sync`, `leases`, `shipper` and `card` are the background tasks, which
//! talk to the nucleus through `link`. `readiness` and `drain` decide whether it takes work, and
//! `admin` tells Kubernetes. `wiring` and `run` put it together.
//!
//! Invariants:
//! - A replica older than `sidecars.max_age` allows nothing.
//! - The sidecar holds no agent's credentials. Calls to agents without a sidecar go through the
//!   nucleus.
//! - It links no compiler, trainer, Kubernetes client or OCI client, provided that it is built
//!   alone: a workspace build unifies features.

mod admin;
mod args;
mod background;
mod card;
mod catalog;
mod chain_files;
mod chains;
mod control;
mod credit;
mod credit_book;
mod deciders;
mod drain;
mod folder;
mod identity;
mod inbound;
mod inbound_rules;
mod journal;
mod lease_file;
mod leases;
mod link;
mod listeners;
mod outbound;
mod probes;
mod reachability;
mod readiness;
mod relay_reason;
mod replica;
mod rounds;
mod run;
mod shipper;
mod sync;
mod wiring;
mod workload_api;

pub use admin::pre_stop;
pub use args::{Args, parse_url};
pub use deciders::Deciders;
pub use run::run;
pub use wiring::Listening;
pub use workload_api::authority::repair as repair_authority;
