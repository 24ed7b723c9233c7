//! The Spin suite: `kgents up --spin`, the exported application, and remote deciders.
//! `cargo xtask test spin` also runs the other end-to-end tests through the suite.

mod deciders;
mod export;
mod exported_deciders;
mod pods;
#[cfg(target_os = "linux")]
mod reuse;
mod up;

use kgents_tests::{Mesh, Setup};
use serde_json::Value;

use crate::governance::setup;

/// The setup of a mesh with these lines in mesh.yaml, and these flags of `kgents up`.
fn with_flags(yaml: &str, flags: &[&str]) -> Setup {
    Setup {
        args: flags.iter().map(|flag| (*flag).to_owned()).collect(),
        ..setup(yaml, &[])
    }
}

/// Returns a component's entry in the status, or null.
fn component(mesh: &Mesh, name: &str) -> Value {
    let status = mesh.json(&["status"]);
    let mut all = status["components"].as_array().unwrap().iter();
    all.find(|one| one["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Returns the digest of a built component, as `sha256sum` computes it.
fn digest_of(file: &str) -> String {
    let mut sha256sum = std::process::Command::new("sha256sum");
    let sum = kgents_tests::process::run(sha256sum.arg(kgents_tests::components().join(file)));
    format!("sha256:{:.64}", sum.unwrap())
}
