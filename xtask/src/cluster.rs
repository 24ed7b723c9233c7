//! `test cluster` runs the scenarios of `tests/cluster` with real pods, and `manifests`
//! regenerates the files that are derived from the Rust types and the chart.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::build::{self, Scope};
use crate::test_report::TestReport;
use crate::workspace::{Profile, Workspace, headline, output, shell_line, step, write};
use crate::{image, model, values_schema};

const EXAMPLE: &str = "cluster";
/// Tells the scenarios to use the cluster of `KUBECONFIG` instead of starting one.
const EXISTING: &str = "--existing";
/// The exit code of `node.sh` on a machine that cannot run a cluster.
const UNSUPPORTED: i32 = 77;
/// The exit code of `env` when it cannot find the script's interpreter.
const NO_BASH: i32 = 127;

/// Packs the already built binaries into images, and runs these scenarios, or the default ones.
/// With `existing` they use the cluster of `KUBECONFIG`, and otherwise a new one. `shipped` names
/// an archive of images and a `kgents` to use instead.
///
/// # Errors
/// The first step of the build that failed.
pub fn run(
    workspace: &Workspace,
    scenarios: &[String],
    existing: bool,
    shipped: Option<(PathBuf, PathBuf)>,
) -> Result<TestReport> {
    let mut report = TestReport::default();
    if !cfg!(target_os = "linux") {
        report.record_skip("cluster: it needs Linux");
        return Ok(report);
    }
    if !existing && let Some(why) = why_unsupported(workspace, "node.sh")? {
        report.record_skip(&format!("cluster: {why}"));
        return Ok(report);
    }
    if !model::is_installed(workspace) {
        report.record_skip(
            "cluster: its image needs the sentence encoder; run `kgents encoder install`",
        );
        return Ok(report);
    }
    let mut build = workspace.cargo_native("build");
    step("cluster tests", build.args(["--example", EXAMPLE]))?;
    let mut command = Command::new(workspace.example(EXAMPLE));
    let (images, kgents) = match shipped {
        Some(shipped) => shipped,
        None => (image::pack(workspace)?, workspace.binary("kgents")),
    };
    command.arg("--image").arg(images);
    command.arg("--kgents").arg(kgents);
    command.args(existing.then_some(EXISTING)).args(scenarios);
    headline("cluster scenarios");
    let mut child = command
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start `{}`", shell_line(&command)))?;
    let stdout = child
        .stdout
        .take()
        .context("the scenarios have no output")?;
    for line in BufReader::new(stdout).split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        report.read_scenario_line(&line);
    }
    if !child.wait()?.success() && !report.has_failed() {
        report.record_failure(shell_line(&command));
    }
    Ok(report)
}

/// Builds optimised images, and runs the scenario `production`. Unoptimised pods would need more
/// processors than most machines have.
///
/// # Errors
/// The first step of the build that failed.
pub fn production(workspace: &Workspace) -> Result<TestReport> {
    let mut report = TestReport::default();
    if let Some(why) = why_unsupported(workspace, "production/tools.sh")? {
        report.record_skip(&format!("production: {why}"));
        return Ok(report);
    }
    let workspace = &workspace.in_profile(Profile::Release);
    build::cli(workspace, Scope::Embedded)?;
    build::sidecar(workspace)?;
    let mut run = Command::new(workspace.root.join("tests/cluster/production/run.sh"));
    run.arg(image::pack(workspace)?)
        .arg(workspace.binary("kgents"));
    headline("production scenario");
    let status = run
        .status()
        .with_context(|| format!("cannot start `{}`", shell_line(&run)))?;
    if status.success() {
        report.read_scenario_line("test production ... ok");
    } else {
        report.read_scenario_line("test production ... FAILED");
    }
    Ok(report)
}

/// Asks a script of `tests/cluster` why this machine cannot start its clusters.
fn why_unsupported(workspace: &Workspace, script: &str) -> Result<Option<String>> {
    let mut check = Command::new(workspace.root.join("tests/cluster").join(script));
    let checked = check
        .arg("check")
        .output()
        .with_context(|| format!("cannot start `{}`", shell_line(&check)))?;
    let why = String::from_utf8_lossy(&checked.stderr).trim().to_owned();
    let code = checked.status.code();
    Ok(matches!(code, Some(UNSUPPORTED | NO_BASH)).then_some(why))
}

/// Writes the chart's CRDs and values schema, and the kustomize bases.
///
/// # Errors
/// When the binary does not build, or `helm` is missing.
pub fn manifests(workspace: &Workspace) -> Result<()> {
    build::cli(workspace, Scope::Embedded)?;
    let crds = output(Command::new(workspace.binary("kgents")).args(["schema", "crds"]))?;
    write(
        &workspace.root.join("spinkube/chart/files/crds.json"),
        crds.as_bytes(),
    )?;
    values_schema::update(workspace)?;
    step(
        "kustomize bases",
        &mut Command::new(workspace.root.join("spinkube/kustomize/render.sh")),
    )
}
