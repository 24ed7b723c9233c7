//! `test`: builds, lints if `--ci` is given, then runs suites of tests. A failed build or lint stops
//! the command, and a failed test does not. The output ends with the command that repeats each
//! failure, and the counts.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Result, bail, ensure};

use crate::build::{self, Scope};
use crate::nextest::Nextest;
use crate::skips::Skips;
use crate::test_report::TestReport;
use crate::workspace::{Failed, Profile, Workspace, headline, output, step};
use crate::{arm, cluster, dist, image, model, postgres, previous};

/// Packages to select along with any other, so that dependencies get the features of the whole
/// workspace (see the dev-dependencies of xtask). Cargo can select unit tests only by package, and
/// with fewer features it would recompile most dependencies. These packages have no library.
pub const FEATURE_ANCHORS: [&str; 4] = ["-p", "kgents", "-p", "xtask"];

/// Environment variable that names Spin's binary to the tests.
const SPIN: &str = "KGENTS_SPIN";

/// Environment variable that moves the state of the tests' meshes to a database.
const TEST_STATE: &str = "KGENTS_TEST_STATE";

/// Environment variable that gives the tests' meshes `--spin`.
const TEST_SUITE: &str = "KGENTS_TEST_SUITE";
/// Environment variable that names a Debian package, from which the Spin guide runs.
const TEST_PACKAGE: &str = "KGENTS_TEST_DEB";
/// Environment variable that names an unpacked tarball, from which the manual's pages run.
const TEST_UNPACKED: &str = "KGENTS_TEST_UNPACKED";
/// Environment variable that names the `kgents` under test. Its `kgents-sidecar` lies beside it.
pub const TEST_BINARY: &str = "KGENTS_TEST_BINARY";
/// Environment variable that names the folder with the precompiled deciders of that sidecar.
pub const TEST_DECIDERS: &str = "KGENTS_TEST_DECIDERS";
/// Environment variable that names the `kgents` from which the upgrade tests start.
const PREVIOUS: &str = "KGENTS_PREVIOUS";
/// The tests that cannot run through the suite, each with the reason.
const SPIN_SKIPS: &str = include_str!("../../tests/end-to-end/spin/skipped.txt");

/// Excludes the ignored tests of the suites `replicas` and `third-party`, which leaves the slow ones.
const NO_OTHER_SUITE: &str = "not test(/::replicas::|third_party::/)";

/// A selection of tests.
#[derive(Debug, PartialEq, Eq)]
pub enum Suite {
    /// All tests that no other suite has.
    Default,
    /// The tests whose name contains this, also slow ones.
    Named(String),
    /// The tests that are marked `#[ignore = "slow"]`.
    Long,
    /// The long tests with PostgreSQL.
    Replicas,
    /// The end-to-end tests that a database can affect, with their meshes on PostgreSQL.
    OnPostgres,
    /// The end-to-end tests that the Spin gateway or remote deciders can affect, with both.
    Spin,
    /// A few of those.
    SpinShort,
    /// The tests with other projects' servers and conformance suites.
    ThirdParty,
    /// The first Kubernetes scenario, always in a new cluster.
    ClusterSmoke,
    /// These Kubernetes scenarios, or all.
    Cluster(Vec<String>),
    /// The Kubernetes scenario with two clusters, on optimised images.
    Production,
    /// The default end-to-end tests against the built tarball, and the first scenario with the built images.
    Package,
    /// A few end-to-end tests with binaries for 64-bit ARM, under QEMU.
    Arm,
}

/// The suites that the command line selects.
///
/// # Errors
/// When scenarios follow another word than `cluster`.
pub fn suites(filter: Option<String>, scenarios: Vec<String>) -> Result<Vec<Suite>> {
    use Suite::{
        Arm, Cluster, ClusterSmoke, Default, Long, Named, OnPostgres, Package, Production,
        Replicas, Spin, SpinShort, ThirdParty,
    };
    Ok(match filter.as_deref() {
        Some("cluster") if scenarios.iter().any(|name| name == "production") => {
            ensure!(
                scenarios.len() == 1,
                "`production` has clusters of its own, so name no other scenario"
            );
            vec![Production]
        }
        Some("cluster") => vec![Cluster(scenarios)],
        _ if !scenarios.is_empty() => {
            bail!("`test` takes one filter; only `test cluster` takes scenarios")
        }
        None => vec![Default, SpinShort, ClusterSmoke],
        Some("all") => vec![
            Default,
            Long,
            Replicas,
            OnPostgres,
            Spin,
            ThirdParty,
            Cluster(scenarios),
        ],
        Some("long") => vec![Long],
        Some("replicas") => vec![Replicas, OnPostgres],
        Some("spin") => vec![Spin],
        Some("third-party") => vec![ThirdParty],
        Some("package") => vec![Package],
        Some("arm") => vec![Arm],
        Some(name) => vec![Named(name.to_owned())],
    })
}

/// Builds, runs these suites, and prints the counts.
///
/// # Errors
/// When a program cannot be started or a prerequisite is missing.
pub fn run(
    workspace: &Workspace,
    suites: &[Suite],
    spin: Option<&Path>,
    skips: Skips,
) -> Result<ExitCode> {
    if suites.contains(&Suite::Package) {
        // Fails before the long build if there is nothing to test.
        shipped(workspace)?;
    }
    if suites.contains(&Suite::Arm) {
        arm::check_prerequisites()?;
    }
    let run_all = || {
        // It uses nothing of the unoptimised build.
        if suites == [Suite::Production] {
            return count_failed_step(cluster::production(workspace));
        }
        if workspace.lints_in_build {
            lint(workspace)?;
        } else {
            build::components(workspace, Scope::Tests)?;
        }
        build::binaries(workspace)?;
        model::fetch(workspace);
        postgres::install(workspace);
        let mut report = TestReport::default();
        for suite in suites {
            // A step that fails in one suite must not hide the results of the others.
            report.add(count_failed_step(run_suite(workspace, suite, spin))?);
        }
        Ok(report)
    };
    finish(run_all(), skips)
}

fn run_suite(workspace: &Workspace, suite: &Suite, spin: Option<&Path>) -> Result<TestReport> {
    let with_slow = ["--run-ignored=all", "-E", NO_OTHER_SUITE];
    let (profile, arguments): (&str, &[&str]) = match suite {
        Suite::Default => ("default", &[]),
        Suite::Named(name) => (
            "default",
            &["--run-ignored=all", "-E", NO_OTHER_SUITE, name],
        ),
        Suite::Long => ("long", &["--run-ignored=only", "-E", NO_OTHER_SUITE]),
        Suite::Replicas => ("replicas", &["--run-ignored=only", "--test-threads=1"]),
        Suite::OnPostgres => ("on-postgres", &with_slow),
        Suite::Spin => ("spin", &["--run-ignored=all"]),
        Suite::SpinShort => ("spin-short", &[]),
        Suite::ThirdParty => ("third-party", &["--run-ignored=only"]),
        Suite::Package => return run_package(workspace),
        Suite::Arm => return arm::run(workspace),
        Suite::Production => return cluster::production(workspace),
        Suite::ClusterSmoke => return cluster::run(workspace, &["smoke".to_owned()], false, None),
        Suite::Cluster(scenarios) => {
            let existing = std::env::var_os("KUBECONFIG").is_some();
            return cluster::run(workspace, scenarios, existing, None);
        }
    };
    let nextest = Nextest::install(workspace)?;
    let mut command = nextest.command(profile);
    command.args(["--workspace", "--tests"]).args(arguments);
    if *suite == Suite::OnPostgres {
        command.env(TEST_STATE, "postgres");
    }
    if *suite == Suite::Replicas {
        command.envs(previous_release(workspace)?.map(|binary| (PREVIOUS, binary)));
    }
    if let Some(spin) = spin {
        command.env(SPIN, std::path::absolute(spin)?);
    }
    if matches!(suite, Suite::Spin | Suite::SpinShort) {
        command.env(TEST_SUITE, "1");
    }
    if *suite != Suite::Spin {
        return nextest.run(profile, command);
    }
    let packages = tempfile::tempdir_in(&workspace.target)?;
    command.env(
        TEST_PACKAGE,
        dist::test_package(workspace, packages.path())?,
    );
    let filters = spin_skips().map(|(name, _)| format!("not test(={name})"));
    let filters: Vec<_> = filters.chain([NO_OTHER_SUITE.to_owned()]).collect();
    command.args(["-E", &filters.join(" & ")]);
    let mut report = nextest.run(profile, command)?;
    for (name, reason) in spin_skips() {
        report.record_skip(&format!("spin-suite: {name}: {reason}"));
    }
    Ok(report)
}

/// Returns the binary in [`PREVIOUS`], or else builds the previous release. Without its commit this
/// prints why, and the upgrade tests report a skip.
fn previous_release(workspace: &Workspace) -> Result<Option<PathBuf>> {
    if let Some(binary) = std::env::var_os(PREVIOUS) {
        ensure!(
            Path::new(&binary).is_file(),
            "{PREVIOUS} is `{}`, which is not a file; `cargo xtask previous COMMIT` builds one",
            binary.display()
        );
        return Ok(Some(std::path::absolute(binary)?));
    }
    let commit = match previous::resolve(workspace, &previous::revision(workspace)?) {
        Ok(commit) => commit,
        Err(error) => {
            eprintln!("cannot build the previous release, so its tests are skipped: {error:#}");
            return Ok(None);
        }
    };
    previous::build(workspace, std::slice::from_ref(&commit))?;
    Ok(Some(previous::binary(workspace, &commit)))
}

/// Finds the tarball of `dist` and the archive of `image`.
fn shipped(workspace: &Workspace) -> Result<(PathBuf, PathBuf)> {
    let images = image::archive(&workspace.in_profile(Profile::Dist));
    let found = (dist::tarball(workspace), images);
    for (file, command) in [(&found.0, "dist"), (&found.1, "image")] {
        ensure!(
            file.is_file(),
            "`{}` is missing; run `cargo xtask {command}`",
            file.display()
        );
    }
    Ok(found)
}

fn run_package(workspace: &Workspace) -> Result<TestReport> {
    let (tarball, images) = shipped(workspace)?;
    // The manual runs from the whole package, outside the checkout.
    let unpacked = tempfile::tempdir()?;
    let mut tar = Command::new("tar");
    tar.current_dir(&unpacked).arg("--strip-components=1");
    output(tar.arg("-xf").arg(tarball))?;
    // The other tests get only the programs and deciders. With the package's sentence encoder beside it, no
    // mesh could run without one.
    let folder = workspace.target.join("package-under-test/bin");
    std::fs::create_dir_all(&folder)?;
    let sidecar_layer = images.with_file_name("layers/sidecar.tar");
    let mut tar = Command::new("tar");
    tar.current_dir(&folder).arg("-xf").arg(sidecar_layer);
    tar.args(["--transform=s|.*/||", "--wildcards"]);
    output(tar.args(["*/bin/kgents-sidecar", "*/deciders/*.*"]))?;
    let kgents = dist::unpack_binary(workspace, &folder)?;
    let nextest = Nextest::install(workspace)?;
    let mut command = nextest.command("default");
    command.args(["--workspace", "--test", "end-to-end"]);
    command.env(TEST_BINARY, &kgents);
    command.env(TEST_UNPACKED, unpacked.path());
    command.env(TEST_DECIDERS, &folder);
    let mut report = nextest.run("default", command)?;
    let smoke = cluster::run(
        workspace,
        &["smoke".to_owned()],
        false,
        Some((images, kgents)),
    );
    report.add(count_failed_step(smoke)?);
    Ok(report)
}

/// Returns the name and the reason of each test in [`SPIN_SKIPS`].
fn spin_skips() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = SPIN_SKIPS.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once(' '))
}

/// Turns a step that failed into a report of one failure.
fn count_failed_step(result: Result<TestReport>) -> Result<TestReport> {
    result.or_else(|error| {
        let failed: Failed = error.downcast()?;
        let mut report = TestReport::default();
        report.record_failure(failed.repeat);
        Ok(report)
    })
}

/// Prints the skips, the failures and the counts.
///
/// # Errors
/// The error of `result`, unless it is a step that failed.
pub fn finish(result: Result<TestReport>, skips: Skips) -> Result<ExitCode> {
    let mut report = count_failed_step(result)?;
    headline("results");
    for skip in report.skips() {
        println!("skipped: {skip}");
    }
    let missed: Vec<&str> = report.skips().filter(|skip| !skips.allows(skip)).collect();
    if !missed.is_empty() {
        println!("this run does not allow these skips: {}", missed.join(", "));
        let arguments = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        report.record_failure(format!("cargo xtask {arguments}"));
    }
    for line in report.causes() {
        println!("{line}");
    }
    for repeat in report.failures() {
        println!("failed; rerun it with\n  {repeat}");
    }
    println!("{report}");
    Ok(ExitCode::from(u8::from(report.has_failed())))
}

/// Checks the format, builds all components, and lints the whole workspace.
///
/// # Errors
/// The first step that failed.
pub fn lint(workspace: &Workspace) -> Result<()> {
    step("format", workspace.cargo("fmt").args(["--all", "--check"]))?;
    build::components(workspace, Scope::Tests)?;
    let lint = |title, clippy: &mut Command| step(title, clippy.args(["--", "-D", "warnings"]));
    let mut deciders = build::cargo_deciders(workspace, "clippy");
    lint("lints: deciders", &mut deciders)?;
    let mut spin = build::cargo_spin(workspace, "clippy", Scope::Tests);
    lint("lints: spin components", &mut spin)?;
    let mut format = example_decider(workspace, "fmt");
    step("format: example decider", format.arg("--check"))?;
    let mut example = example_decider(workspace, "clippy");
    lint("lints: example decider", example.arg("--release"))?;
    if workspace.lints_in_build {
        let mut build = workspace.cargo_native("build");
        return step("build and lints: native code", build.arg("--all-targets"));
    }
    let mut native = workspace.cargo_native("clippy");
    lint("lints: native code", native.arg("--all-targets"))
}

/// `cargo SUBCOMMAND` for the example decider, which is outside the workspace. It shares the
/// compiled macros of wit-bindgen with the tests that build it.
fn example_decider(workspace: &Workspace, subcommand: &str) -> Command {
    let folder = workspace.target.join("example-decider");
    let mut command = workspace.cargo(subcommand);
    command
        .current_dir(workspace.root.join("components/health/example"))
        .env("CARGO_TARGET_DIR", &folder)
        .env("CARGO_BUILD_BUILD_DIR", &folder);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_has_every_suite_that_runs_alone() {
        let suites = |word: &str| suites(Some(word.to_owned()), Vec::new()).unwrap();
        let all = suites("all");
        assert!(all.contains(&Suite::Default));
        for word in ["long", "replicas", "spin", "third-party", "cluster"] {
            assert!(
                suites(word).iter().all(|suite| all.contains(suite)),
                "{word}"
            );
        }
    }
}
