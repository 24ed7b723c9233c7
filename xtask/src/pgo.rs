//! Profile-guided optimisation (PGO): builds instrumented binaries, runs the calls of the `hop`
//! benchmark through them, and builds them again with the recorded profile.
//!
//! The compiler optimises code that never ran for size. So only the workspace's crates use the
//! profile, without the numeric kernels, and Cranelift and the other dependencies compile once.
//! Stable Cargo has no flags for single crates, so this program also acts as its rustc wrapper.

use std::env;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, ensure};

use crate::workspace::{Workspace, output, step};

/// The variable with the flag that the wrapper adds.
pub const FLAG_VARIABLE: &str = "KGENTS_PGO_FLAG";
/// The numeric kernels of routing, which the training calls barely use.
const EXCLUDED_CRATES: [&str; 4] = [
    "kgents_classifier",
    "kgents_classifier_training",
    "kgents_encoder",
    "kgents_search",
];

/// Finds the toolchain's `llvm-profdata`, since another version may not read rustc's profiles.
///
/// # Errors
/// When this machine cannot run PGO.
pub fn profdata() -> Result<PathBuf> {
    ensure!(
        cfg!(target_os = "linux"),
        "`--pgo` needs Linux for its training run; build without the flag"
    );
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let program = Path::new(libraries.trim()).with_file_name("bin/llvm-profdata");
    ensure!(
        program.is_file(),
        "`--pgo` needs `llvm-profdata`; run `rustup component add llvm-tools`"
    );
    Ok(program)
}

/// Runs a `cargo build` of binaries, with PGO if the workspace asks for it. The training run needs
/// both `kgents` and `kgents-sidecar`, so one that `cargo` does not build must exist.
///
/// # Errors
/// The first step that failed.
pub fn build(workspace: &Workspace, title: &str, cargo: &mut Command) -> Result<()> {
    if !workspace.uses_pgo {
        return step(title, cargo);
    }
    let mut training = Command::new(workspace.example("bench"));
    step(
        "benchmarks",
        workspace.cargo_bench().args(["--example", "bench"]),
    )?;
    let wrapper = env::current_exe().context("cannot find the path of xtask")?;
    cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    cargo.env(FLAG_VARIABLE, "-Cprofile-generate");
    step(&format!("{title}: instrumented"), cargo)?;

    let work = tempfile::tempdir_in(&workspace.target)
        .with_context(|| format!("cannot write to `{}`", workspace.target.display()))?;
    let (raw, merged) = (
        work.path().join("raw"),
        workspace.target.join("pgo.profdata"),
    );
    training
        .arg("train")
        .arg(work.path())
        .env("KGENTS_COMPONENTS", &workspace.components)
        .env("LLVM_PROFILE_FILE", raw.join("%m.profraw"));
    step("training run", &mut training)?;
    ensure!(fs::exists(&raw)?, "the training run wrote no profile");
    let mut merge = Command::new(profdata()?);
    step("profile", merge.args(["merge", "-o"]).args([&merged, &raw]))?;

    cargo.env(FLAG_VARIABLE, format!("-Cprofile-use={}", merged.display()));
    step(&format!("{title}: optimised"), cargo)
}

/// Runs the rustc command that Cargo has passed as this program's arguments, with `flag` if the
/// crate uses the profile.
///
/// # Errors
/// When rustc cannot be started, or its dependency file cannot be written.
pub fn wrap_rustc(flag: &str) -> Result<ExitCode> {
    let words: Vec<String> = env::args().skip(1).collect();
    let (rustc, arguments) = words.split_first().with_context(|| {
        format!("`{FLAG_VARIABLE}` is only for the builds of `--pgo`; unset it")
    })?;
    let is_profiled = is_profiled(arguments);
    let status = Command::new(rustc)
        .args(arguments)
        .args(is_profiled.then_some(flag))
        .status()
        .with_context(|| format!("cannot run `{rustc}`"))?;
    if !status.success() {
        return Ok(ExitCode::FAILURE);
    }
    if is_profiled {
        // Cargo does not see the flag. Without this line, it would keep the instrumented crate.
        let path = dependency_file(arguments).context("Cargo gave rustc no `--out-dir`")?;
        let file = OpenOptions::new().append(true).open(&path);
        file.and_then(|mut file| writeln!(file, "# env-dep:{FLAG_VARIABLE}={flag}"))
            .with_context(|| format!("cannot write `{}`", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Whether rustc compiles a crate that uses the profile. Cargo's probes and build scripts do not.
fn is_profiled(arguments: &[String]) -> bool {
    option(arguments, "--crate-name")
        .is_some_and(|name| name.starts_with("kgents") && !EXCLUDED_CRATES.contains(&name))
}

/// The file in which rustc lists what a crate was built from.
fn dependency_file(arguments: &[String]) -> Option<PathBuf> {
    let name = option(arguments, "--crate-name")?;
    let suffix = arguments
        .iter()
        .find_map(|word| word.strip_prefix("extra-filename="));
    let file = format!("{name}{}.d", suffix.unwrap_or_default());
    Some(Path::new(option(arguments, "--out-dir")?).join(file))
}

fn option<'a>(arguments: &'a [String], name: &str) -> Option<&'a str> {
    let mut from_name = arguments.iter().skip_while(|word| *word != name);
    from_name.nth(1).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn kernels_probes_and_build_scripts_are_not_profiled() {
        for (line, expected) in [
            ("--crate-name kgents src/main.rs", true),
            ("--crate-name kgents_exchange src/lib.rs", true),
            ("--crate-name kgents_encoder src/lib.rs", false),
            ("--crate-name build_script_build build.rs", false),
            ("- --crate-name ___ --print=file-names", false),
            ("-vV", false),
        ] {
            assert_eq!(is_profiled(&words(line)), expected, "{line}");
        }
    }

    #[test]
    fn the_dependency_file_is_named_as_rustc_names_it() {
        let line = "--crate-name kgents_codecs -C extra-filename=-1f --out-dir /deps";
        let expected = PathBuf::from("/deps/kgents_codecs-1f.d");
        assert_eq!(dependency_file(&words(line)), Some(expected));
    }
}
