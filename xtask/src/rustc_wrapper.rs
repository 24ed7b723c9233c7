//! A `RUSTC_WRAPPER` that compiles test binaries unoptimised, against the optimised libraries.
//!
//! There are some ninety of them, and optimising one takes longer than running it. Cargo has no
//! profile for a single target, and a profile for tests would compile every dependency a second
//! time. So this program stands in as `RUSTC_WRAPPER`, which cargo does not take for a reason to
//! compile anything again. Unoptimised code also checks for overflow, and debug assertions.

use std::env;
use std::ffi::OsString;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

/// Set where this program is called in place of the compiler.
const WRAPPER_MODE: &str = "KGENTS_WRAPS_RUSTC";
const WRAPPER: &str = "RUSTC_WRAPPER";

/// Packages whose tests compute for long, or are about what the optimiser makes of the code.
const OPTIMISED: [&str; 4] = [
    "kgents-encoder",
    "kgents-classifier-training",
    "kgents-reflex-runtime",
    "kgents-search",
];

/// Has this cargo call the compiler through this program, unless the user has a wrapper.
///
/// # Errors
/// When the path of this program is unknown.
pub fn wrap(cargo: &mut Command) -> Result<&mut Command> {
    if env::var_os(WRAPPER).is_some_and(|theirs| !theirs.is_empty()) {
        return Ok(cargo);
    }
    let this = env::current_exe().context("cannot find the path of xtask")?;
    Ok(cargo.env(WRAPPER, this).env(WRAPPER_MODE, "1"))
}

/// Runs the compiler, if that is what this program was called for.
pub fn compile() -> Option<Result<ExitCode>> {
    env::var_os(WRAPPER_MODE)?;
    let mut words = env::args_os().skip(1);
    let mut rustc = Command::new(words.next()?);
    let package = env::var("CARGO_PKG_NAME").unwrap_or_default();
    let status = rustc.args(arguments(&package, words.collect())).status();
    let status = status.context("cannot start the compiler");
    Some(status.map(|status| ExitCode::from(u8::from(!status.success()))))
}

fn arguments(package: &str, mut given: Vec<OsString>) -> Vec<OsString> {
    let is_test = |word: &OsString| word == "--test" || word == "tests/cluster/main.rs";
    if given.iter().any(is_test) && !OPTIMISED.contains(&package) {
        // Of two, the last counts.
        given.push("-Copt-level=0".into());
    }
    given
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_programs_are_left_unoptimised_and_not_those_of_kernels() {
        for (package, kind, is_optimised) in [
            ("kgents-nucleus", "--test", false),
            ("kgents-nucleus", "--crate-type=lib", true),
            ("kgents", "--crate-type=bin", true),
            ("kgents-encoder", "--test", true),
        ] {
            let given = vec!["-Copt-level=3".into(), kind.into()];
            let is_kept = arguments(package, given.clone()) == given;
            assert_eq!(is_kept, is_optimised, "{package} {kind}");
        }
    }
}
