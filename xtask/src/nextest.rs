//! Installs cargo-nextest and runs it. Its profiles are in `.config/nextest.toml`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread::available_parallelism;

use anyhow::{Context, Result};

use crate::test_report::TestReport;
use crate::tool::Tool;
use crate::workspace::{Workspace, headline, shell_line, succeeds};

const NEXTEST: Tool = Tool {
    name: "cargo-nextest",
    // `.config/nextest.toml` requires this version or a later one.
    version: "0.9.132",
    // Its self-update would compile a TLS library.
    features: "default-no-update",
};
/// Most end-to-end tests wait for other processes for over half of their time.
const TESTS_PER_CORE: usize = 3;

/// An installed nextest.
pub struct Nextest<'a> {
    workspace: &'a Workspace,
    program: PathBuf,
}

impl<'a> Nextest<'a> {
    /// Finds nextest on the PATH, or installs it into `target/nextest/tool`.
    ///
    /// # Errors
    /// When it cannot be installed.
    pub fn install(workspace: &'a Workspace) -> Result<Self> {
        let prefix = workspace.target.join("nextest/tool");
        let installed = prefix.join("bin").join(NEXTEST.name);
        for program in [PathBuf::from(NEXTEST.name), installed.clone()] {
            // This fails if the configuration requires a later version.
            let mut version = workspace.prepare(Command::new(&program));
            if succeeds(version.args(["nextest", "show-config", "version"])) {
                return Ok(Self { workspace, program });
            }
        }
        NEXTEST.install(workspace, &prefix)?;
        let program = installed;
        Ok(Self { workspace, program })
    }

    /// `cargo nextest run` with this profile, for the caller to select the packages.
    pub fn command(&self, profile: &str) -> Command {
        let mut command = self.workspace.prepare(Command::new(&self.program));
        command.args(["nextest", "run", "--profile", profile]);
        if self.workspace.root.join("Cargo.lock").exists() {
            command.arg("--locked");
        }
        command.args(self.workspace.native_config());
        command.env("NEXTEST_SHOW_PROGRESS", "only");
        if std::env::var_os("NEXTEST_TEST_THREADS").is_none() {
            let threads = available_parallelism().map_or(1, usize::from) * TESTS_PER_CORE;
            command.env("NEXTEST_TEST_THREADS", threads.to_string());
        }
        command
    }

    /// Runs a [`command`](Self::command) of this profile, which prints its own progress.
    ///
    /// # Errors
    /// When nextest cannot be started, or its report cannot be read.
    pub fn run(&self, profile: &str, mut command: Command) -> Result<TestReport> {
        headline(&format!("tests: {profile}"));
        // nextest keeps its reports here whatever `CARGO_TARGET_DIR` says.
        let reports = self.workspace.root.join("target/nextest");
        let junit = reports.join(profile).join("junit.xml");
        // A run that does not compile writes no report, and must not find an earlier one.
        let _ = fs::remove_file(&junit);
        let line = shell_line(&command);
        let status = command
            .status()
            .with_context(|| format!("cannot start `{line}`"))?;
        let mut report = match fs::read_to_string(&junit) {
            Err(_) if !status.success() => TestReport::default(),
            xml => {
                let xml = xml.with_context(|| format!("cannot read `{}`", junit.display()))?;
                // A second `-E` would add to a suite's own, whereas a name narrows it.
                TestReport::from_junit(&xml, |test| format!("{line} -- --exact {test}"))?
            }
        };
        if !status.success() && !report.has_failed() {
            report.record_failure(line);
        }
        Ok(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::{Profile, write};

    /// Runs a project that has nothing but these tests.
    fn run(tests: &str, filter: Option<&str>) -> TestReport {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_owned();
        for (file, text) in [
            (
                "Cargo.toml",
                "[package]\nname = 'small'\nedition = '2024'\n[workspace]",
            ),
            (
                ".config/nextest.toml",
                "[profile.default]\nfail-fast = false\njunit = { path = 'junit.xml', store-success-output = true }",
            ),
            ("src/lib.rs", tests),
        ] {
            write(&root.join(file), text.as_bytes()).unwrap();
        }
        let checkout = Workspace::find(Profile::Dev).unwrap();
        let workspace = Workspace {
            profile: Profile::Dev,
            uses_pgo: false,
            lints_in_build: false,
            cross_target: None,
            target: root.join("built"),
            components: root.join("components"),
            root,
        };
        let nextest = Nextest {
            workspace: &workspace,
            ..Nextest::install(&checkout).unwrap()
        };
        let mut command = nextest.command("default");
        command.args(filter).env_remove("CARGO_BUILD_BUILD_DIR");
        nextest.run("default", command).unwrap()
    }

    #[test]
    fn a_failed_test_is_the_one_to_repeat() {
        let report = run(
            "#[test] fn fine() {}
             #[test] fn broken() { assert!(false) }
             #[test] fn absent() { println!(\"skipped: kind: not installed\") }",
            None,
        );
        assert_eq!(report.to_string(), "1 passed, 1 failed, 1 skipped");
        assert!(report.failures()[0].ends_with("-- --exact broken"));
        assert_eq!(report.causes()[1], "assertion failed: false");
        assert!(report.skips().eq(["kind: not installed"]));
    }

    #[test]
    fn a_test_binary_that_dies_is_a_failure_to_repeat() {
        let report = run("#[test] fn dies() { std::process::abort() }", None);
        assert_eq!(report.to_string(), "0 passed, 1 failed, 0 skipped");
        assert!(report.failures()[0].ends_with("-- --exact dies"));
    }

    #[test]
    fn tests_that_do_not_compile_are_a_failure_to_repeat() {
        let report = run("#[test] fn wrong() { missing() }", None);
        assert_eq!(report.to_string(), "0 passed, 1 failed, 0 skipped");
        assert!(report.failures()[0].contains("nextest run"));
    }

    #[test]
    fn a_filter_chooses_tests_by_name() {
        let tests = "#[test] fn fine() {} #[test] fn broken() { assert!(false) }";
        let report = run(tests, Some("fine"));
        assert_eq!(report.to_string(), "1 passed, 0 failed, 0 skipped");
    }
}
