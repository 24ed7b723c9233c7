//! Checks for the C compiler and the Rust targets before anything is built, and prints the
//! command that installs a missing one.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::workspace::{headline, succeeds};

/// Target of the deciders.
pub const DECIDER_TARGET: &str = "wasm32-unknown-unknown";
/// Target of the Spin components.
pub const SPIN_TARGET: &str = "wasm32-wasip2";

/// The delay after each download attempt; none after the last.
const RETRY_AFTER: [Option<Duration>; 3] = [
    Some(Duration::from_secs(2)),
    Some(Duration::from_secs(10)),
    None,
];

/// A missing prerequisite.
struct Missing {
    what: String,
    fix: String,
}

/// Checks for a C compiler and these targets' standard libraries. Installs a missing target with
/// rustup, if that is available.
///
/// # Errors
/// Everything that is missing, each with the command that installs it.
pub fn ensure(targets: &[&str]) -> Result<()> {
    let absent = absent(targets);
    if !absent.is_empty() {
        add(&absent);
    }
    report(&missing(targets))
}

/// Lists the missing prerequisites.
fn missing(targets: &[&str]) -> Vec<Missing> {
    let mut missing = Vec::new();
    if !succeeds(Command::new("cc").arg("--version")) {
        missing.push(Missing {
            what: "a C compiler (`cc`), for `ring` and `mimalloc`".to_owned(),
            fix: "apt-get install gcc   (or: dnf install gcc, xcode-select --install)".to_owned(),
        });
    }
    for target in absent(targets) {
        missing.push(Missing {
            what: format!("Rust's standard library for {target}"),
            fix: format!("rustup target add {target}"),
        });
    }
    missing
}

/// The targets whose standard library the toolchain does not have.
fn absent<'a>(targets: &[&'a str]) -> Vec<&'a str> {
    let libraries = libraries();
    let is_installed = |target: &str| {
        let folder = libraries.as_ref();
        folder.is_some_and(|folder| folder.join(target).join("lib").is_dir())
    };
    let absent = targets.iter().filter(|target| !is_installed(target));
    absent.copied().collect()
}

/// Runs `rustup target add` with its progress output, and retries transient failures. The caller
/// checks the result.
fn add(targets: &[&str]) {
    if !succeeds(Command::new("rustup").arg("--version")) {
        return;
    }
    headline(&format!("rustup target add {}", targets.join(" ")));
    for wait in RETRY_AFTER {
        let added = Command::new("rustup")
            .args(["target", "add"])
            .args(targets)
            .status();
        if !added.is_ok_and(|status| !status.success()) {
            return;
        }
        if let Some(wait) = wait {
            eprintln!("retrying in {} s", wait.as_secs());
            std::thread::sleep(wait);
        }
    }
}

fn report(missing: &[Missing]) -> Result<()> {
    if missing.is_empty() {
        return Ok(());
    }
    let mut text = String::from("missing build prerequisites:");
    for Missing { what, fix } in missing {
        text.push_str(&format!("\n  {what}; install it with\n    {fix}"));
    }
    bail!(text)
}

/// Where the toolchain keeps the targets' libraries.
fn libraries() -> Option<PathBuf> {
    let output = Command::new("rustc")
        .args(["--print", "sysroot"])
        .output()
        .ok()?;
    let sysroot = String::from_utf8(output.stdout).ok()?;
    Some(PathBuf::from(sysroot.trim()).join("lib/rustlib"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_target_is_named_with_the_command_that_adds_it() {
        let error = report(&missing(&["wasm32-imaginary"]))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("rustup target add wasm32-imaginary"),
            "{error}"
        );
    }

    #[test]
    fn nothing_missing_is_no_error() {
        assert!(report(&[]).is_ok());
    }
}
