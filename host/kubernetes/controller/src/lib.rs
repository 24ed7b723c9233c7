//! The Kubernetes controller. It watches the resources of kgents, sends them to the nucleus,
//! and writes the nucleus's result into each resource's status.
//!
//! Invariants:
//! - It is level-triggered and stateless: each loop compares desired state with actual state.
//!   A restart at any point converges.
//! - It acts on a kind only while its watch is current, so lost access never reads as deletion.
//! - It writes only what differs, and backs off after every failure.
//! - It is not on the request path.
//!
//! Reading order: `cache` (the cluster's state), `endpoint`, `plan` and `slices` (pure), then the
//! loops `trust`, `sync`, `pods`, `status`, `build`, `discovery` and `spinkube`. `leader` runs them;
//! [`crds`] generates the CRDs.

mod build;
mod cache;
pub mod crds;
mod discovery;
mod endpoint;
mod leader;
mod nucleus;
mod pace;
mod plan;
mod pods;
mod problems;
mod settings;
mod shared;
mod slices;
mod spinkube;
mod status;
mod sync;
mod tenancy;
mod tracking;
mod trust;
mod watch;

pub use settings::Settings;

use std::sync::Arc;

use kgents_kubernetes_api::Client;

use problems::Problems;
use shared::Shared;

/// Runs until `stop` resolves: stands by, and reconciles while it is the leader.
pub async fn run(client: Client, settings: Settings, stop: impl Future<Output = ()>) {
    let problems = Arc::new(Problems::new(client.clone(), &settings.namespace));
    let client = &client;
    let settings = &settings;
    let problems = &problems;
    let lead = || async move {
        let shared = Shared::new(client.clone(), settings.clone(), Arc::clone(problems));
        tokio::join!(
            trust::run(&shared),
            watch::run(&shared),
            sync::run(&shared),
            pods::run(&shared),
            status::run(&shared),
            build::run(&shared),
            discovery::run(&shared),
            spinkube::run(&shared),
        );
    };
    tokio::select! {
        () = leader::run(client, settings, problems, lead, stop) => {}
        () = problems.deliver() => {}
    }
}
