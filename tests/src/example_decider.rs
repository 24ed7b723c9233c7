//! Builds the example decider of docs/guides/replace-a-decider.md.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::process::run;
use crate::{lock, root, target};

/// The folder of its build, which keeps wit-bindgen compiled between tests and runs.
pub fn build_folder() -> PathBuf {
    target().join("example-decider")
}

/// Builds the example unless it is current, and returns the component.
pub fn component() -> Vec<u8> {
    let _one_at_a_time = lock("example-decider");
    let mut cargo = Command::new("cargo");
    cargo
        .args(["build", "--release", "--locked"])
        .current_dir(root().join("components/health/example"))
        .env("CARGO_TARGET_DIR", build_folder())
        .env("CARGO_BUILD_BUILD_DIR", build_folder());
    run(&mut cargo).unwrap();
    fs::read(build_folder().join("wasm32-unknown-unknown/release/strict_health.wasm")).unwrap()
}
