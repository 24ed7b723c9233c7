//! `test`: format, build, lints (WebAssembly and native), all tests. Stops at the
//! first step that fails and prints the command that repeats it; the last line
//! is the tally.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::thread;

use anyhow::{Context, Result};

use crate::build::{self, SPIN_COMPONENTS, TEST_GUESTS, packages};
use crate::model;
use crate::prerequisites;
use crate::rustc_wrapper;
use crate::test_report::{TestReport, failed_binary};
use crate::workspace::{Failed, Workspace, headline, shell_line, step};

/// Beginnings of skips that CI allows: what needs rights that not every machine
/// gives, and what no package manager has.
const MAY_SKIP: [&str; 2] = ["full-disk:", "spin:"];

/// Every target that has tests; examples without any are not built for it.
const TESTS: [&str; 3] = ["--release", "--workspace", "--tests"];

/// Environment variable that names Spin's binary to the tests.
const SPIN: &str = "KGENTS_SPIN";

/// Check and test everything, or only the tests whose name contains `filter`.
///
/// # Errors
/// When a program cannot be started or the machine lacks something.
pub fn run(workspace: &Workspace, filter: Option<&str>, spin: Option<&Path>) -> Result<ExitCode> {
    let mut report = TestReport::default();
    let mut repeat = match checks(workspace) {
        Ok(()) => {
            let mut command = test_command(workspace, filter);
            if let Some(spin) = spin {
                command.env(SPIN, std::path::absolute(spin)?);
            }
            run_tests(workspace, command, &mut report, |line| println!("{line}"))?
        }
        Err(error) => {
            let failed: Failed = error.downcast()?;
            report.record_failure();
            Some(failed.repeat)
        }
    };
    for skip in report.skipped() {
        println!("skipped: {skip}");
    }
    let missed = forbidden_skips(report.skipped());
    if std::env::var_os("CI").is_some() && repeat.is_none() && !missed.is_empty() {
        println!(
            "CI skips nothing that a package manager has: {}",
            missed.join(", ")
        );
        report.record_failure();
        repeat = Some("cargo xtask test".to_owned());
    }
    if let Some(repeat) = &repeat {
        println!("failed; repeat it with\n  {repeat}");
    }
    println!("{report}");
    Ok(match repeat {
        None => ExitCode::SUCCESS,
        Some(_) => ExitCode::FAILURE,
    })
}

/// Skips that CI does not allow.
fn forbidden_skips<'a>(skipped: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    skipped
        .filter(|skip| !MAY_SKIP.iter().any(|name| skip.starts_with(name)))
        .collect()
}

/// What comes before the tests.
fn checks(workspace: &Workspace) -> Result<()> {
    step("format", workspace.cargo("fmt").args(["--all", "--check"]))?;
    build::with_guests(workspace)?;
    // One target for all, though the deciders are built for another: what lints see is
    // the same, and dependencies are read once.
    let mut guests = workspace.cargo("clippy");
    let target = prerequisites::SPIN_TARGET;
    guests.args(["--profile", "guest", "--target", target, "--lib"]);
    guests.args(packages());
    for (prefix, names) in [("kgents", &SPIN_COMPONENTS), ("kgents-guest", &TEST_GUESTS)] {
        guests.args(
            names
                .iter()
                .flat_map(|name| ["-p".to_owned(), format!("{prefix}-{name}")]),
        );
    }
    step("lints of the components", strict(&mut guests))?;
    let mut native = workspace.cargo("clippy");
    native.args(["--release", "--workspace", "--all-targets"]);
    step("lints", strict(&mut native))?;
    build::binary(workspace)?;
    model::fetch(workspace);
    let mut programs = workspace.cargo("test");
    programs.args(TESTS).arg("--no-run");
    step("test programs", rustc_wrapper::wrap(&mut programs)?)
}

fn strict(command: &mut Command) -> &mut Command {
    command.args(["--", "-D", "warnings"])
}

/// The command that runs all tests, or those whose name contains `filter`.
fn test_command(workspace: &Workspace, filter: Option<&str>) -> Command {
    let mut command = workspace.cargo("test");
    command.args(TESTS).args(["--no-fail-fast", "--"]);
    command.arg("--show-output");
    command.args(filter);
    command
}

/// Run all tests and show what a person should see; the command that repeats the
/// first failure, if there is one.
fn run_tests(
    workspace: &Workspace,
    mut command: Command,
    report: &mut TestReport,
    show: impl Fn(&str),
) -> Result<Option<String>> {
    headline("tests");
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start `{}`", shell_line(&command)))?;
    let forwarder = child
        .stderr
        .take()
        .map(|pipe| thread::spawn(|| forward_stderr(pipe)));
    if let Some(pipe) = child.stdout.take() {
        for line in lines(pipe) {
            if report.read(&line) {
                show(&line);
            }
        }
    }
    let binaries = forwarder
        .and_then(|thread| thread.join().ok())
        .unwrap_or_default();
    if child.wait()?.success() && !report.has_failed() {
        return Ok(None);
    }
    let repeat = match report.first_failure(&binaries) {
        Some((binary, test)) => repeat_command(workspace, binary, test),
        None => shell_line(&command),
    };
    report.record_failure();
    Ok(Some(repeat))
}

/// The command for one binary, or one test of it.
fn repeat_command(workspace: &Workspace, binary: &str, test: Option<&str>) -> String {
    let mut command = workspace.cargo("test");
    command.arg("--release").args(binary.split_whitespace());
    if let Some(test) = test {
        command.args(["--", test]);
    }
    shell_line(&command)
}

/// Pass on what cargo says; collect the binaries that failed.
fn forward_stderr(pipe: impl Read) -> Vec<String> {
    let mut binaries = Vec::new();
    for line in lines(pipe) {
        binaries.extend(failed_binary(&line).map(str::to_owned));
        eprintln!("{line}");
    }
    binaries
}

/// Lines as they come; what is not UTF-8 is replaced, not an error.
fn lines(pipe: impl Read) -> impl Iterator<Item = String> {
    BufReader::new(pipe)
        .split(b'\n')
        .map_while(Result::ok)
        .map(|line| String::from_utf8_lossy(&line).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A project with nothing but these tests.
    fn project(tests: &str) -> (tempfile::TempDir, Workspace) {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_owned();
        let manifest = "[package]\nname = \"small\"\nedition = \"2024\"\n[workspace]\n";
        fs::write(root.join("Cargo.toml"), manifest).unwrap();
        fs::create_dir(root.join("src")).unwrap();
        fs::write(root.join("src/lib.rs"), tests).unwrap();
        let workspace = Workspace {
            target: root.join("built"),
            components: root.join("components"),
            root,
        };
        (folder, workspace)
    }

    #[test]
    fn ci_allows_only_the_skips_that_it_knows() {
        let skipped = ["full-disk: no right to mount", "model: not installed"];
        assert_eq!(
            forbidden_skips(skipped.into_iter()),
            ["model: not installed"]
        );
    }

    #[test]
    fn the_first_failed_test_is_the_one_to_repeat() {
        let (_folder, workspace) = project(
            "#[test] fn fine() {}
             #[test] fn broken() { assert!(false) }
             #[test] fn absent() { println!(\"skipped: kind: not installed\") }",
        );
        let mut report = TestReport::default();
        let repeat = run_tests(
            &workspace,
            test_command(&workspace, None),
            &mut report,
            |_| {},
        )
        .unwrap()
        .unwrap();
        assert!(
            repeat.ends_with("cargo test --locked --release --lib -- broken"),
            "{repeat}"
        );
        assert_eq!(report.to_string(), "1 passed, 1 failed, 1 skipped");
        let skipped: Vec<_> = report.skipped().collect();
        assert_eq!(skipped, ["kind: not installed"]);
    }

    #[test]
    fn a_test_binary_that_dies_is_a_failure_to_repeat() {
        let (_folder, workspace) = project("#[test] fn dies() { std::process::abort() }");
        let mut report = TestReport::default();
        let repeat = run_tests(
            &workspace,
            test_command(&workspace, None),
            &mut report,
            |_| {},
        )
        .unwrap()
        .unwrap();
        assert!(repeat.ends_with("--release --lib"), "{repeat}");
        assert_eq!(report.to_string(), "0 passed, 1 failed, 0 skipped");
    }

    #[test]
    fn tests_that_do_not_compile_are_a_failure_to_repeat() {
        let (_folder, workspace) = project("#[test] fn wrong() { missing() }");
        let mut report = TestReport::default();
        let repeat = run_tests(
            &workspace,
            test_command(&workspace, None),
            &mut report,
            |_| {},
        )
        .unwrap()
        .unwrap();
        assert!(repeat.contains("cargo test"), "{repeat}");
        assert_eq!(report.to_string(), "0 passed, 1 failed, 0 skipped");
    }

    #[test]
    fn a_filter_chooses_tests_by_name() {
        let (_folder, workspace) =
            project("#[test] fn fine() {} #[test] fn broken() { assert!(false) }");
        let mut report = TestReport::default();
        let repeat = run_tests(
            &workspace,
            test_command(&workspace, Some("fine")),
            &mut report,
            |_| {},
        )
        .unwrap();
        assert_eq!(repeat, None);
        assert_eq!(report.to_string(), "1 passed, 0 failed, 0 skipped");
    }
}
