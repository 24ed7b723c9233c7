//! `test --bare`: runs the command again as on a new machine. The home folder is empty, and the
//! PATH has only rustup, the C compiler and basic shell utilities.

use std::env;
#[cfg(not(unix))]
use std::fs::hard_link as link;
#[cfg(unix)]
use std::os::unix::fs::symlink as link;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

/// Set in the second run. Tests then look for programs only on the PATH.
const VARIABLE: &str = "KGENTS_TEST_BARE";

const RUSTUP: &str = "cargo cargo-clippy cargo-fmt clippy-driver rustc rustdoc rustfmt rustup";
const C_COMPILER: &str = "ar as cc gcc ld ranlib";
/// A part of what Debian's smallest container image has.
const UTILITIES: &str = "basename bash cat chmod cp cut date df dirname du env false grep gzip head \
    id ln ls mkdir mkfifo mktemp mv rm sed sh sha256sum sleep sort tail tar touch tr true uname wc";

/// Whether this process is the second run.
pub fn is_active() -> bool {
    env::var_os(VARIABLE).is_some()
}

/// Runs xtask with the same arguments in the bare environment, and returns its exit code.
///
/// # Errors
/// When the environment cannot be created, or xtask cannot be started.
pub fn rerun() -> Result<ExitCode> {
    let folder = tempfile::tempdir().context("cannot create a temporary folder")?;
    let [bin, home] = ["bin", "home"].map(|name| folder.path().join(name));
    for folder in [&bin, &home] {
        std::fs::create_dir(folder)
            .with_context(|| format!("cannot create `{}`", folder.display()))?;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    for program in [RUSTUP, C_COMPILER, UTILITIES].join(" ").split(' ') {
        let mut files = env::split_paths(&path).map(|folder| folder.join(program));
        if let Some(file) = files.find(|file| file.is_file()) {
            link(std::path::absolute(file)?, bin.join(program))
                .with_context(|| format!("cannot link `{program}` into `{}`", bin.display()))?;
        }
    }
    let mut xtask = Command::new(env::current_exe().context("cannot find the path of xtask")?);
    xtask.args(env::args_os().skip(1));
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"XDG_") || name == "KUBECONFIG" {
            xtask.env_remove(name);
        }
    }
    // The toolchain and the downloaded crates stay where they are.
    for (name, default) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
        if let (None, Some(home)) = (env::var_os(name), env::home_dir()) {
            xtask.env(name, home.join(default));
        }
    }
    xtask.env("HOME", home).env("PATH", bin).env(VARIABLE, "1");
    let status = xtask.status().context("cannot start xtask again")?;
    Ok(ExitCode::from(u8::from(!status.success())))
}
