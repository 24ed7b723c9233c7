//! Shared test support: build paths, the mesh as a process (`mesh`), Spin applications
//! (`app`), mock agents and servers (`agent`, `relay`, `scripted`), a raw HTTP client (`http`),
//! PostgreSQL (`postgres`) and Python environments (`python`).

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

pub mod agent;
pub mod app;
pub mod example_decider;
pub mod generated_trail;
pub mod http;
pub mod mesh;
pub mod mixed;
pub mod node;
pub mod output;
pub mod poll;
pub mod postgres;
pub mod process;
pub mod python;
pub mod relay;
pub mod scripted;
pub mod sidecar;
pub mod suite;

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

// Cargo.toml lists these for their features.
use {kgents_replication as _, kgents_storage_backend as _};

pub use agent::{Agent, AgentOptions, ReceivedRequest};
pub use app::{App, Runtime};
pub use http::{Answer, Client, Connection};
pub use mesh::{Mesh, Setup};
pub use output::CommandOutput;
pub use poll::{until, until_computed};
pub use postgres::{Postgres, keep_state_in_folder};
pub use sidecar::Sidecar;

/// The five deciders: names of their folders, worlds and components.
pub const DECIDERS: [&str; 5] = ["router", "policy", "pheromone", "health", "agents"];

/// Root of the checkout.
pub fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package).to_owned()
}

/// Cargo's target folder: `CARGO_TARGET_DIR`, else `target`.
pub fn target() -> PathBuf {
    let target = env::var_os("CARGO_TARGET_DIR");
    target.map_or_else(|| root().join("target"), PathBuf::from)
}

/// Waits for the lock of this name, and holds it until the file is dropped. Each test is a process
/// of its own, so a mutex would not keep two from installing the same program.
pub fn lock(name: &str) -> File {
    let folder = target().join("locks");
    fs::create_dir_all(&folder).unwrap();
    let file = File::create(folder.join(name.replace('/', "-"))).unwrap();
    file.lock().unwrap();
    file
}

/// Folder of the built components: `KGENTS_COMPONENTS`, as `cargo xtask` sets
/// it, else `target/components`.
pub fn components() -> PathBuf {
    env::var_os("KGENTS_COMPONENTS").map_or_else(|| target().join("components"), PathBuf::from)
}

/// The `kgents` of the previous release. Without one, this prints the skip.
pub fn previous_release() -> Option<PathBuf> {
    let binary = env::var_os("KGENTS_PREVIOUS").map(PathBuf::from);
    if binary.is_none() {
        println!("skipped: previous-release: it is not built; `cargo xtask previous` says why");
    }
    binary
}

/// The binary under test: `KGENTS_TEST_BINARY`, else that of the profile that the test was built with.
pub fn binary() -> PathBuf {
    if let Some(binary) = env::var_os("KGENTS_TEST_BINARY") {
        return binary.into();
    }
    let profile = if cfg!(debug_assertions) {
        "debug"
    } else {
        "release"
    };
    target()
        .join(profile)
        .join(format!("kgents{}", env::consts::EXE_SUFFIX))
}
