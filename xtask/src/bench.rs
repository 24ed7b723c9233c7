//! `bench`: build, then run the benchmarks (`tests/bench`).

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, ensure};

use crate::test::TEST_BINARY;
use crate::workspace::{Profile, Workspace, step};
use crate::{build, model};

/// The benchmark program. Example names must be unique in the workspace.
const EXAMPLE: &str = "bench";

/// The CEL interpreter that compiled conditions are compared with; see its Cargo.toml.
const CEL: &str = "tests/bench/cel/Cargo.toml";

/// Selects the benchmarks and the output format.
#[derive(clap::Args)]
pub struct Arguments {
    /// Run only this benchmark; default: all.
    #[arg(value_parser = ["hop", "start", "memory", "deciders", "codecs", "encoder", "search", "routing", "reflex", "audit", "federation", "compliance", "stats", "observed", "scale", "streams", "database", "spin", "spinapps", "agentdojo"])]
    subject: Option<String>,
    /// Take rough measurements, about a minute in total, without the counts of `hop`.
    #[arg(long)]
    quick: bool,
    /// For `hop`: only count instructions, allocations and system calls per request.
    #[arg(long)]
    counts: bool,
    /// For `hop`: only time the calls through this build and through another `kgents`, in turns, and
    /// print the ratios.
    #[arg(long, value_name = "BINARY", conflicts_with = "counts")]
    against: Option<PathBuf>,
    /// For `hop`: keep callgrind's profiles in this folder.
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
    /// Folder with the CLINC150 data set (train.jsonl, validation.jsonl, test.jsonl),
    /// for `routing`.
    #[arg(long, value_name = "DIR")]
    clinc150: Option<PathBuf>,
    /// Number of agents, for `scale`; default: 10,000.
    #[arg(long, value_name = "N")]
    agents: Option<usize>,
    /// Number of simulated sidecars, for `scale`; default: 200.
    #[arg(long, value_name = "N")]
    sidecars: Option<usize>,
    /// Tables, or one JSON document on stdout.
    #[arg(long, value_parser = ["text", "json"], default_value = "text")]
    output: String,
}

/// Build and measure one subject, or all.
///
/// # Errors
/// When it does not build, or a measurement failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<ExitCode> {
    let against = arguments.against.as_deref().map(|binary| {
        ensure!(
            arguments.subject.as_deref() == Some("hop"),
            "only `bench hop` takes `--against`"
        );
        let found = binary
            .canonicalize()
            .with_context(|| format!("cannot find `{}`", binary.display()))?;
        ensure!(
            found.is_file(),
            "`{}` is a folder; name the `kgents` binary",
            binary.display()
        );
        Ok(found)
    });
    let against = against.transpose()?;
    build::components(workspace, build::Scope::Tests)?;
    // `--lto` and `--pgo` apply to the binaries under test, and not to the benchmark program.
    let release = workspace.in_profile(Profile::Release);
    let mut programs = release.cargo_bench();
    programs.args(["--example", EXAMPLE]);
    if workspace.profile == Profile::Release && !workspace.uses_pgo {
        programs.args(["--bin", "kgents", "--bin", "kgents-sidecar"]);
    } else {
        build::cli(workspace, build::Scope::Tests)?;
        build::sidecar(workspace)?;
    }
    step("programs", &mut programs)?;
    model::fetch(workspace);
    let mut measurement = Command::new(release.example(EXAMPLE));
    measurement.env(TEST_BINARY, workspace.binary("kgents"));
    if let Some(binary) = against {
        measurement.arg("--against").arg(binary);
    }
    if arguments.subject.as_deref() == Some("reflex") {
        let folder = workspace.target.join("bench-cel");
        let mut interpreter = workspace.cargo("build");
        interpreter.args(["--release", "--manifest-path", CEL, "--target-dir"]);
        step("CEL interpreter", interpreter.arg(&folder))?;
        let program = folder.join("release").join("kgents-bench-cel");
        measurement.env("KGENTS_BENCH_CEL", program);
    }
    measurement
        .args(&arguments.subject)
        .args(arguments.quick.then_some("--quick"))
        .args(arguments.counts.then_some("--counts"))
        .args(
            arguments
                .profiles
                .iter()
                .flat_map(|folder| ["--profiles".as_ref(), folder.as_os_str()]),
        )
        .args(["--output", &arguments.output])
        .args(
            arguments
                .clinc150
                .iter()
                .flat_map(|folder| ["--clinc150".as_ref(), folder.as_os_str()]),
        )
        .env("KGENTS_COMPONENTS", &workspace.components);
    for (flag, count) in [
        ("--agents", arguments.agents),
        ("--sidecars", arguments.sidecars),
    ] {
        if let Some(count) = count {
            measurement.arg(flag).arg(count.to_string());
        }
    }
    step("bench", &mut measurement)?;
    Ok(ExitCode::SUCCESS)
}
