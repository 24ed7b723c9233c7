//! Builds a Rust reflex: runs cargo, and wraps its module as a component of `wit/call-reflex`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kgents_engine::reflexes::{Manifest, shell};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::exit::{Exit, Failure};

const TARGET: &str = "wasm32-unknown-unknown";

/// Rust's default stack of 1 MiB would fill all the memory that a run on a short text may use.
const STACK: &str = "-Clink-arg=-zstack-size=131072";

/// Builds the crate in `folder`. Cargo prints its diagnostics on stderr.
pub fn component(folder: &Path, manifest: &Manifest) -> Result<Vec<u8>, Failure> {
    if !folder.join("Cargo.toml").is_file() {
        let message = format!(
            "`{}` has `rust`, but no Cargo.toml beside it",
            manifest.name
        );
        return Err(failure(message).hint("create a crate: kgents reflex new --rust NAME"));
    }
    let output = Command::new("cargo")
        .args(["rustc", "--quiet", "--release", "--lib", "--target", TARGET])
        .args(["--message-format=json-render-diagnostics", "--", STACK])
        .current_dir(folder)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output();
    let output = output.map_err(|error| match error.kind() {
        ErrorKind::NotFound => failure("cargo is not on the PATH")
            .hint("install it from https://rustup.rs; a built reflex runs without it"),
        _ => failure(format!("cannot run cargo: {error}")),
    })?;
    if !output.status.success() {
        return Err(if lacks_target(folder) {
            failure("rustc has no WebAssembly target installed")
                .hint(format!("run `rustup target add {TARGET}`"))
        } else {
            failure(format!("cargo cannot build `{}`", manifest.name))
        });
    }
    let path = last_module(&String::from_utf8_lossy(&output.stdout)).ok_or_else(|| {
        failure("cargo built no WebAssembly module")
            .hint("set `crate-type = [\"cdylib\"]` under [lib] in Cargo.toml")
    })?;
    let module = std::fs::read(&path)
        .map_err(|error| failure(format!("cannot read `{}`: {error}", path.display())))?;
    let mut component = shell::around_call(&module);
    let digest = Sha256::new_with_prefix(&manifest.version).chain_update(&component);
    let mut manifest = manifest.clone();
    manifest.version = format!("{:.32}", hex::encode(digest.finalize()));
    manifest.add(&mut component);
    Ok(component)
}

/// Finds the crate's module in cargo's JSON messages. Its dependencies come before it.
fn last_module(messages: &str) -> Option<PathBuf> {
    messages.lines().rev().find_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        let files = message.get("filenames")?.as_array()?.iter();
        let mut files = files.filter_map(Value::as_str).map(PathBuf::from);
        files.find(|file| file.extension().is_some_and(|ending| ending == "wasm"))
    })
}

fn lacks_target(folder: &Path) -> bool {
    let output = Command::new("rustc")
        .args(["--print", "target-libdir", "--target", TARGET])
        .current_dir(folder)
        .output();
    output.is_ok_and(|output| {
        let libraries = String::from_utf8_lossy(&output.stdout);
        output.status.success() && !Path::new(libraries.trim()).is_dir()
    })
}

fn failure(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Failed, "REFLEX_CARGO", message.into())
}
