//! Profile-guided optimisation (PGO): builds an instrumented `kgents`, sends the benchmarks' workload
//! through it, and builds the binaries with the recorded profile.
//!
//! The profile applies to the crates of the request path: those that `Cargo.toml` optimises for
//! speed, less [`EXCLUDED_CRATES`]. Stable Cargo has no flags for single crates, so this program also
//! acts as its rustc wrapper.

use std::env;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, ensure};

use crate::model;
use crate::workspace::{Profile, Workspace, headline, output, step};

/// The variable with the flag that the wrapper adds.
pub const FLAG_VARIABLE: &str = "KGENTS_PGO_FLAG";
const INSTRUMENT: &str = "-Cprofile-generate";
/// The threads' stack size in the training run. The instrumented binary is linked without optimisation, so
/// a recursive function of Cranelift takes 500 KB for each call, and overflows the default of 2 MiB.
const INSTRUMENTED_STACK_BYTES: usize = 16 << 20;
/// Numeric kernels. Their loops would outnumber all other counts, so that the request path would
/// look cold.
const EXCLUDED_CRATES: [&str; 7] = [
    "curve25519_dalek",
    "kgents_classifier",
    "kgents_classifier_training",
    "kgents_encoder",
    "kgents_search",
    "ring",
    "sha2",
];
/// A change in these makes a profile outdated.
const SOURCES: [&str; 7] = [
    "Cargo.lock",
    "Cargo.toml",
    "components",
    "host",
    "tests/bench/spin/training.rs",
    "tests/bench/workload.rs",
    "xtask/src/pgo.rs",
];

/// Checks that this machine can build with PGO.
///
/// # Errors
/// When this is not Linux, or `llvm-tools` is not installed.
pub fn check_prerequisites() -> Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "`--pgo` needs Linux for its training run; build without the flag"
    );
    llvm_tool("llvm-profdata").map(drop)
}

/// Finds a tool of the toolchain's own LLVM, since another version may not read rustc's profiles.
fn llvm_tool(name: &str) -> Result<Command> {
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let program = Path::new(libraries.trim()).with_file_name("bin").join(name);
    ensure!(
        program.is_file(),
        "`--pgo` needs `{name}`; run `rustup component add llvm-tools`"
    );
    Ok(Command::new(program))
}

/// Runs a `cargo build` of the binary `name`, with PGO if the workspace asks for it.
///
/// # Errors
/// The first step that failed.
pub fn build(workspace: &Workspace, name: &str, cargo: &mut Command) -> Result<()> {
    if !workspace.uses_pgo {
        return step(name, cargo);
    }
    let profile = workspace.binary("pgo.profdata");
    if is_current(workspace, &profile)? {
        headline("profile: the sources have not changed since its training run");
    } else {
        record(workspace, &profile)?;
    }
    let flag = format!("-Cprofile-use={}", profile.display());
    let built = compile(workspace, cargo, &format!("{name}: optimised"), &flag)?;
    // The original keeps its symbols, for a profiler.
    let mut strip = llvm_tool("llvm-strip")?;
    let stripped = workspace.binary(name);
    output(strip.arg("-o").arg(stripped).arg(built.join(name))).map(drop)
}

/// Whether `profile` exists, and is newer than the sources.
fn is_current(workspace: &Workspace, profile: &Path) -> Result<bool> {
    let mut find = Command::new("find");
    find.current_dir(&workspace.root).args(SOURCES);
    find.args(["-type", "f", "-newer"]).arg(profile);
    Ok(profile.is_file() && output(&mut find)?.is_empty())
}

/// Builds an instrumented `kgents`, trains it, and writes its `profile`.
fn record(workspace: &Workspace, profile: &Path) -> Result<()> {
    // The training sends a fixed number of requests, so its client need not be fast.
    let unoptimised = workspace.in_profile(Profile::Dev);
    let mut client = unoptimised.cargo_native("build");
    step("training client", client.args(["--example", "bench"]))?;
    let mut cargo = workspace.cargo_native("build");
    cargo.args(["--bin", "kgents"]);
    let built = compile(workspace, &mut cargo, "kgents: instrumented", INSTRUMENT)?;

    let work = tempfile::tempdir_in(&workspace.target)
        .with_context(|| format!("cannot write to `{}`", workspace.target.display()))?;
    // Without a `kgents-sidecar` beside it, the binary also runs the sidecars.
    let kgents = work.path().join("kgents");
    let raw = work.path().join("raw");
    fs::copy(built.join("kgents"), &kgents).context("cannot copy the instrumented binary")?;
    let instrumented = |program: &Path| {
        let mut command = Command::new(program);
        command.env("LLVM_PROFILE_FILE", raw.join("%m.profraw"));
        command.env("RUST_MIN_STACK", INSTRUMENTED_STACK_BYTES.to_string());
        command
    };
    model::install(instrumented(&kgents))?;
    let mut training = instrumented(&unoptimised.example("bench"));
    step(
        "training run",
        training.arg("train").arg(&kgents).arg(work.path()),
    )?;
    ensure!(fs::exists(&raw)?, "the training run wrote no profile");
    // An interrupted merge must not leave a file that counts as current.
    let merged = work.path().join("merged");
    // `--sparse` omits the functions that never ran. They then compile as without a profile, and not for size.
    let mut merge = llvm_tool("llvm-profdata")?;
    step(
        "profile",
        merge
            .args(["merge", "--sparse", "-o"])
            .args([&merged, &raw]),
    )?;
    fs::rename(merged, profile).with_context(|| format!("cannot write `{}`", profile.display()))
}

/// Runs `cargo` with the wrapper, and returns the folder of its binaries.
fn compile(workspace: &Workspace, cargo: &mut Command, title: &str, flag: &str) -> Result<PathBuf> {
    // An explicit target keeps these builds apart from those of build scripts, and of other commands.
    let target = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let wrapper = env::current_exe().context("cannot find the path of xtask")?;
    cargo.args(["--target", target.trim()]);
    step(
        title,
        cargo.env("RUSTC_WRAPPER", wrapper).env(FLAG_VARIABLE, flag),
    )?;
    Ok(workspace
        .target
        .join(target.trim())
        .join(workspace.profile.folder()))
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
    let package =
        ["CARGO_PKG_NAME", "CARGO_PKG_VERSION"].map(|name| env::var(name).unwrap_or_default());
    let status = Command::new(rustc)
        .args(rewrite(arguments, &package.join("-"), flag))
        .status()
        .with_context(|| format!("cannot run `{rustc}`"))?;
    if !status.success() {
        return Ok(ExitCode::FAILURE);
    }
    if is_profiled(arguments) {
        // Cargo does not see the flag. Without this line, it would keep the instrumented crate.
        let path = dependency_file(arguments).context("Cargo gave rustc no `--out-dir`")?;
        let file = OpenOptions::new().append(true).open(&path);
        file.and_then(|mut file| writeln!(file, "# env-dep:{FLAG_VARIABLE}={flag}"))
            .with_context(|| format!("cannot write `{}`", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The arguments that rustc gets for a crate of `package`.
fn rewrite(arguments: &[String], package: &str, flag: &str) -> Vec<String> {
    let mut rewritten = arguments.to_vec();
    if option(arguments, "--target").is_none() {
        return rewritten;
    }
    // A profile finds functions by symbol, and Cargo's `metadata` puts a hash of the features into each
    // symbol. With a fixed value, the profile of `kgents` also fits the sidecar, which has fewer features.
    for word in rewritten
        .iter_mut()
        .filter(|word| word.starts_with("metadata="))
    {
        *word = format!("metadata={package}");
    }
    let mut add = |flags: &[&str]| rewritten.extend(flags.iter().map(|&flag| flag.to_owned()));
    if is_profiled(arguments) {
        add(&[flag, "-Cllvm-args=-no-pgo-warn-mismatch"]);
    }
    if is_binary(arguments) {
        add(&["-Cstrip=debuginfo"]);
        add(match flag {
            // Counters are inserted before LTO, so optimising the link would only take time.
            INSTRUMENT => &["-Copt-level=0"],
            _ => &[
                // LLVM would optimise for size all that is not hot, even in crates without a profile.
                // Their loops would then not be vectorised, and training the router takes twice as long.
                "-Cllvm-args=-pgso-cold-code-only",
                // Keeps the hot functions on the same pages.
                "-Clink-arg=-Wl,-z,keep-text-section-prefix",
            ],
        });
    }
    rewritten
}

/// Whether rustc compiles a crate that uses the profile. Cargo's probes, build scripts and their
/// dependencies do not. A binary does, because LTO runs with its flags.
fn is_profiled(arguments: &[String]) -> bool {
    let is_for_speed = arguments.iter().any(|word| word == "opt-level=3");
    let name = option(arguments, "--crate-name");
    option(arguments, "--target").is_some()
        && (is_for_speed || is_binary(arguments))
        && name.is_some_and(|name| !EXCLUDED_CRATES.contains(&name))
}

fn is_binary(arguments: &[String]) -> bool {
    option(arguments, "--crate-type") == Some("bin") && option(arguments, "--out-dir").is_some()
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
    use crate::workspace::write;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn only_the_request_path_and_the_binaries_are_profiled() {
        for (line, expected) in [
            ("kgents --target t --crate-type bin --out-dir d", true),
            ("kgents_exchange --target t -C opt-level=3", true),
            ("hyper --target t -C opt-level=3", true),
            ("kgents_encoder --target t -C opt-level=3", false),
            ("cranelift_codegen --target t -C opt-level=s", false),
            ("serde_json -C opt-level=3", false),
            ("build_script_build --crate-type bin --out-dir d", false),
            ("___ --target t --crate-type bin --print=file-names", false),
        ] {
            let arguments = words(&format!("--crate-name {line}"));
            assert_eq!(is_profiled(&arguments), expected, "{line}");
        }
    }

    #[test]
    fn symbols_do_not_depend_on_features() {
        let [one, other] = ["1f", "2e"].map(|hash| {
            let line = format!("--crate-name bytes --target t -C metadata={hash}");
            rewrite(&words(&line), "bytes-1.0.0", INSTRUMENT)
        });
        assert_eq!(one, other);
        assert!(one.contains(&"metadata=bytes-1.0.0".to_owned()));
    }

    #[test]
    fn a_profile_is_outdated_by_a_newer_source() {
        let folder = tempfile::tempdir().unwrap();
        let mut workspace = Workspace::find(Profile::Dist).unwrap();
        workspace.root = folder.path().to_owned();
        let profile = folder.path().join("pgo.profdata");
        for source in SOURCES {
            write(&workspace.root.join(source), b"").unwrap();
        }
        assert!(!is_current(&workspace, &profile).unwrap());
        let file = fs::File::create(&profile).unwrap();
        assert!(is_current(&workspace, &profile).unwrap());
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(!is_current(&workspace, &profile).unwrap());
    }

    #[test]
    fn the_dependency_file_is_named_as_rustc_names_it() {
        let line = "--crate-name kgents_codecs -C extra-filename=-1f --out-dir /deps";
        let expected = PathBuf::from("/deps/kgents_codecs-1f.d");
        assert_eq!(dependency_file(&words(line)), Some(expected));
    }
}
