//! Runs third-party conformance suites directly and through a mesh, and compares the results.
//!
//! `cargo xtask conformance [--tck DIR] [--rmcp DIR] [SUITE…]` builds and runs this. It
//! prints the differences with the suite's messages, writes `tests/conformance/results.md`, and fails
//! if a check passes directly but not through the mesh.
//!
//! Reading order: this file (suites, arguments), [`outcome`] (check results), [`comparison`]
//! (direct against mesh), [`page`] (the generated docs). The suites are [`a2a`] (with the
//! [`scripted`] agent), [`clients`] and [`mcp`]. They start programs with [`process`] and
//! [`node`].

mod a2a;
mod clients;
mod comparison;
mod mcp;
mod outcome;
mod page;
mod process;
mod scripted;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use kgents_tests::{root, target};

use comparison::{Comparison, SuiteErrors};

const USAGE: &str = "usage: conformance [--tck DIR] [--rmcp DIR] [SUITE…]";

/// A suite's name and entry point.
struct Suite {
    name: &'static str,
    run: fn(&Settings) -> Result<SuiteResult>,
}

/// In the order they run.
const SUITES: [Suite; 3] = [
    Suite {
        name: "a2a",
        run: a2a::run,
    },
    Suite {
        name: "clients",
        run: clients::run,
    },
    Suite {
        name: "mcp",
        run: mcp::run,
    },
];

/// The result of a suite.
pub enum SuiteResult {
    /// It ran.
    Ran(Vec<Comparison>),
    /// It was skipped for this reason.
    Skipped(String),
}

/// Options of every suite.
pub struct Settings {
    /// A checkout of the A2A TCK, if there is one.
    pub tck: Option<PathBuf>,
    /// A checkout of rmcp with its conformance server built, if there is one.
    pub rmcp: Option<PathBuf>,
    /// The folder for logs and results.
    pub work: PathBuf,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            tck: None,
            rmcp: None,
            work: target().join("conformance"),
        }
    }
}

struct Arguments {
    suites: Vec<&'static Suite>,
    settings: Settings,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match parse(&words).and_then(|arguments| run(&arguments)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn parse(words: &[String]) -> Result<Arguments> {
    let mut suites = Vec::new();
    let mut settings = Settings::default();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let mut folder = || {
            let folder = words.next().map(PathBuf::from);
            folder.with_context(|| format!("{word} needs a folder\n{USAGE}"))
        };
        match word {
            "--tck" => settings.tck = Some(folder()?),
            "--rmcp" => settings.rmcp = Some(folder()?),
            _ => match SUITES.iter().find(|suite| suite.name == word) {
                Some(suite) => suites.push(suite),
                None => {
                    let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
                    bail!(
                        "unknown suite `{word}`; expected one of {}\n{USAGE}",
                        names.join(", ")
                    );
                }
            },
        }
    }
    if suites.is_empty() {
        suites = SUITES.iter().collect();
    }
    Ok(Arguments { suites, settings })
}

/// Runs the suites and writes the page. Returns false on a regression.
fn run(arguments: &Arguments) -> Result<bool> {
    let errors = SuiteErrors::read(&suite_errors())?;
    let settings = &arguments.settings;
    let mut no_regressions = true;
    for suite in &arguments.suites {
        let result = (suite.run)(settings).with_context(|| format!("suite `{}`", suite.name))?;
        match result {
            SuiteResult::Skipped(why) => println!("skipped: {}: {why}", suite.name),
            SuiteResult::Ran(comparisons) => {
                for comparison in &comparisons {
                    print!("{}", comparison.report(&errors));
                    if let Some(outdated_lines) =
                        page::outdated_lines(&page_path(), comparison, &errors)?
                    {
                        println!("new on the page:\n{outdated_lines}");
                        page::write(&page_path(), comparison, &errors)?;
                    }
                    no_regressions &= comparison.lost(&errors).is_empty();
                }
            }
        }
    }
    println!("details are in {}", settings.work.display());
    Ok(no_regressions)
}

/// The file of known suite errors.
fn suite_errors() -> PathBuf {
    root().join("tests/conformance/suite-errors.toml")
}

/// The path of the results page.
fn page_path() -> PathBuf {
    root().join("tests/conformance/results.md")
}

/// The suites take minutes, so only `cargo xtask test third-party` runs them as tests.
#[cfg(test)]
mod third_party {
    use std::io::Write as _;

    use super::*;

    #[test]
    #[ignore = "third-party"]
    fn the_mesh_has_no_mcp_conformance_regressions() {
        check("mcp", mcp::run);
    }

    #[test]
    #[ignore = "third-party"]
    fn the_mesh_has_no_regressions_with_the_official_clients() {
        check("clients", clients::run);
    }

    /// Runs a suite that needs no checkout, and fails on a regression.
    fn check(name: &str, suite: fn(&Settings) -> Result<SuiteResult>) {
        let comparisons = match suite(&Settings::default()).unwrap() {
            SuiteResult::Ran(comparisons) => comparisons,
            SuiteResult::Skipped(why) => {
                println!("skipped: {name}-conformance: {why}");
                return;
            }
        };
        let errors = SuiteErrors::read(&suite_errors()).unwrap();
        for comparison in &comparisons {
            if let Some(outdated_lines) =
                page::outdated_lines(&page_path(), comparison, &errors).unwrap()
            {
                // Written directly, because the runner captures the output of passing tests.
                let _ = writeln!(
                    std::io::stderr(),
                    "note: tests/conformance/results.md is out of date; `cargo xtask conformance {name}` \
                     writes it. New in `{}`:\n{outdated_lines}",
                    comparison.name
                );
            }
        }
        let lost = comparisons
            .iter()
            .filter(|one| !one.lost(&errors).is_empty());
        let lost: String = lost.map(|one| one.report(&errors)).collect();
        assert!(lost.is_empty(), "{lost}");
    }
}
