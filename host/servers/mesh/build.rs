//! Locates the deciders, reflexes and Spin components that the binary embeds, and builds them if nothing has.
//!
//! They are taken from `KGENTS_COMPONENTS`, else from `target/components`; `cargo xtask build`
//! provides both. Without either, as under `cargo install`, a nested cargo runs the same xtask
//! step with a target folder of its own under `OUT_DIR`. Nothing is written to the checkout.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use sha2::{Digest as _, Sha256};

const DECIDERS: [&str; 5] = ["router", "policy", "pheromone", "health", "agents"];
/// The built-in reflexes.
const REFLEXES: [&str; 4] = [
    "sense-and-warn",
    "route-by-rule",
    "limit-callers",
    "check-health",
];
/// The other embedded files.
const OTHERS: [&str; 9] = [
    "reflex-adapter.wasm",
    "call-reflex-adapter.wasm",
    "reflexes/deny-secrets.wasm",
    "suite/gateway.wasm",
    "suite/decide.wasm",
    "suite/decide-router.wasm",
    "suite/decide-policy.wasm",
    "suite/decide-pheromone.wasm",
    "suite/decide-health.wasm",
];
const WASM_TARGETS: [&str; 2] = ["wasm32-unknown-unknown", "wasm32-wasip2"];
/// Everything in the checkout that the nested build reads.
const SOURCES: [&str; 7] = [
    "Cargo.lock",
    "Cargo.toml",
    "components",
    "host",
    "reflexes",
    "wit",
    "xtask",
];
/// Prefixes of variables that describe the outer build: its jobserver, flags, wrappers, target
/// and package. Registry, network and toolchain settings are kept.
const OUTER_VARIABLES: [&str; 11] = [
    "CARGO_BUILD_",
    "CARGO_CFG_",
    "CARGO_ENCODED_RUSTFLAGS",
    "CARGO_FEATURE_",
    "CARGO_MAKEFLAGS",
    "CLIPPY_",
    "MAKEFLAGS",
    "MFLAGS",
    "RUSTC_WORKSPACE_WRAPPER",
    "RUSTC_WRAPPER",
    "RUSTFLAGS",
];

fn main() {
    match components().and_then(|folder| check_stamps(&folder).map(|()| folder)) {
        Ok(folder) => println!("cargo::rustc-env=KGENTS_COMPONENTS={}", folder.display()),
        Err(message) => println!("cargo::error={message}"),
    }
}

/// The folder that holds every embedded file.
fn components() -> Result<PathBuf, String> {
    println!("cargo::rerun-if-env-changed=KGENTS_COMPONENTS");
    let checkout = PathBuf::from(variable("CARGO_MANIFEST_DIR")?).join("../../..");
    let prebuilt = checkout.join("target/components");
    let folder = match env::var_os("KGENTS_COMPONENTS") {
        Some(folder) => folder.into(),
        None if prebuilt.is_dir() => prebuilt,
        None => return build_components(&checkout),
    };
    for file in embedded_files().map(|file| folder.join(file)) {
        println!("cargo::rerun-if-changed={}", file.display());
        if !file.is_file() {
            let file = file.display();
            return Err(format!("`{file}` is missing; run `cargo xtask build`"));
        }
    }
    Ok(folder)
}

/// Checks each decider and its machine code against their stamp, which the binary then trusts.
fn check_stamps(folder: &Path) -> Result<(), String> {
    let read = |file: &str| {
        let path = folder.join(file);
        fs::read(&path).map_err(|error| format!("cannot read `{}`: {error}", path.display()))
    };
    for name in DECIDERS {
        let stamp = read(&format!("{name}.cwasm.sha256"))?;
        for file in ["wasm", "cwasm"].map(|extension| format!("{name}.{extension}")) {
            let line = format!("{}  {file}", hex::encode(Sha256::digest(read(&file)?)));
            if !String::from_utf8_lossy(&stamp).contains(&line) {
                return Err(format!(
                    "`{}` does not match its checksum; run `cargo xtask build --components`",
                    folder.join(file).display()
                ));
            }
        }
    }
    Ok(())
}

fn embedded_files() -> impl Iterator<Item = String> {
    let deciders = DECIDERS.iter().flat_map(|name| {
        ["wasm", "cwasm", "cwasm.sha256"].map(|extension| format!("{name}.{extension}"))
    });
    let reflexes = REFLEXES
        .iter()
        .flat_map(|name| ["wasm", "cwasm"].map(|extension| format!("reflexes/{name}.{extension}")));
    deciders.chain(reflexes).chain(OTHERS.map(str::to_owned))
}

/// Runs `cargo xtask bootstrap` under `OUT_DIR`, and returns the folder that it filled.
fn build_components(checkout: &Path) -> Result<PathBuf, String> {
    WASM_TARGETS.into_iter().try_for_each(require_target)?;
    for source in SOURCES {
        let source = checkout.join(source);
        println!("cargo::rerun-if-changed={}", source.display());
    }
    let target = PathBuf::from(variable("OUT_DIR")?).join("target");
    let mut cargo = Command::new(variable("CARGO")?);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if OUTER_VARIABLES.iter().any(|outer| text.starts_with(outer)) {
            cargo.env_remove(&name);
        }
    }
    let status = cargo
        .current_dir(checkout)
        .args(["run", "--locked", "--package", "xtask", "--", "bootstrap"])
        // INVARIANT: the outer cargo holds the lock on its folders until this script ends. Both
        // are overridden, because a user's configuration may name shared ones.
        .env("CARGO_TARGET_DIR", &target)
        .env("CARGO_BUILD_BUILD_DIR", &target)
        .env("CARGO_BUILD_JOBS", variable("NUM_JOBS")?)
        // Cargo would read standard output as instructions.
        .stdout(io::stderr())
        .status()
        .map_err(|error| format!("cannot start cargo: {error}"))?;
    if !status.success() {
        // Cargo shows the output of a build script only when it exits with a failure.
        eprintln!("error: cannot build the WebAssembly components that kgents embeds");
        std::process::exit(1);
    }
    Ok(target.join("components"))
}

fn require_target(target: &str) -> Result<(), String> {
    let libraries = Command::new(variable("RUSTC")?)
        .args(["--print", "target-libdir", "--target", target])
        .output()
        .map_err(|error| format!("cannot start rustc: {error}"))?;
    if Path::new(String::from_utf8_lossy(&libraries.stdout).trim()).is_dir() {
        return Ok(());
    }
    Err(format!(
        "kgents embeds WebAssembly, but the Rust target `{target}` is not installed; \
         run `rustup target add {target}` and try again"
    ))
}

fn variable(name: &str) -> Result<OsString, String> {
    env::var_os(name).ok_or_else(|| format!("cargo did not set `{name}`"))
}
