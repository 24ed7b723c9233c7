//! Compares a suite's results with and without the mesh, allowing for known errors in the
//! suite.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::outcome::{Check, Checks, Outcome};

/// A suite that ran directly and through the mesh.
pub struct Comparison {
    /// Its name in `tests/conformance/results.md` and in the list of suite errors.
    pub name: String,
    /// One Markdown sentence that describes the suite, the target and their versions.
    pub about: String,
    /// The results without a mesh. `None` if the mesh itself is the target.
    pub direct: Option<Checks>,
    /// The results through the mesh.
    pub mesh: Checks,
}

/// A check whose expectation contradicts the specification.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SuiteError {
    /// The prefix of the comparisons that it applies to.
    pub suite: String,
    /// The check's name.
    pub check: String,
    /// Why the check is wrong.
    pub reason: String,
    /// The sentence of the specification that it contradicts, with its location.
    pub specification: String,
}

/// The known errors of the suites.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SuiteErrors {
    #[serde(default)]
    error: Vec<SuiteError>,
}

impl SuiteErrors {
    /// Reads the list. Every entry must have a reason and a quotation.
    pub fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path)?;
        toml::from_str(&text).with_context(|| format!("{}", path.display()))
    }

    /// The known error for this check.
    pub fn of(&self, suite: &str, check: &str) -> Option<&SuiteError> {
        let mut errors = self.error.iter();
        errors.find(|error| suite.starts_with(&error.suite) && error.check == check)
    }
}

/// A pass rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Checks that passed.
    pub held: usize,
    /// Checks that passed or failed.
    pub of: usize,
}

impl std::fmt::Display for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Round down, so that 100 % means that every check passed.
        let tenths = (self.held * 1000).checked_div(self.of).unwrap_or(1000);
        let whole = tenths / 10;
        let tenth = tenths % 10;
        write!(f, "{} of {}, {whole}.{tenth} %", self.held, self.of)
    }
}

/// A check whose outcomes differ: its name, the direct result, and the result through the mesh.
pub type Difference<'a> = (&'a str, Option<&'a Check>, Option<&'a Check>);

impl Comparison {
    /// The checks whose outcomes differ, by name.
    pub fn differences(&self) -> Vec<Difference<'_>> {
        let Some(direct) = &self.direct else {
            return Vec::new();
        };
        let names: BTreeSet<&String> = direct.keys().chain(self.mesh.keys()).collect();
        let both = names.into_iter().map(|name| {
            let direct = direct.get(name);
            let mesh = self.mesh.get(name);
            (name.as_str(), direct, mesh)
        });
        let outcome = |check: Option<&Check>| check.map(|check| check.outcome);
        both.filter(|(_, direct, mesh)| outcome(*direct) != outcome(*mesh))
            .collect()
    }

    /// Regressions: checks that are worse through the mesh, or that fail if there is no direct run.
    /// Remarks and known suite errors are excluded.
    pub fn lost(&self, errors: &SuiteErrors) -> Vec<(&str, Option<&Check>)> {
        let worse: Vec<(&str, Option<&Check>)> = match &self.direct {
            None => self.failed(&self.mesh),
            Some(_) => {
                let rank =
                    |check: Option<&Check>| check.map_or(Outcome::Skipped, |one| one.outcome);
                let differences = self.differences().into_iter();
                let worse = differences
                    .filter(|(_, direct, mesh)| rank(*mesh) > rank(*direct).max(Outcome::Remarked));
                worse.map(|(name, _, mesh)| (name, mesh)).collect()
            }
        };
        let ours = worse.into_iter();
        ours.filter(|(name, _)| errors.of(&self.name, name).is_none())
            .collect()
    }

    /// The failed checks of one side.
    fn failed<'a>(&self, checks: &'a Checks) -> Vec<(&'a str, Option<&'a Check>)> {
        let failed = checks.iter();
        let failed = failed.filter(|(_, check)| check.outcome == Outcome::Failed);
        failed
            .map(|(name, check)| (name.as_str(), Some(check)))
            .collect()
    }

    /// The pass rate of MUST checks through the mesh by binding, with and without known suite
    /// errors.
    pub fn must_pass_rates(&self, errors: &SuiteErrors) -> BTreeMap<&str, (Share, Share)> {
        let mut musts: BTreeMap<&str, (Share, Share)> = BTreeMap::new();
        for (name, check) in &self.mesh {
            let binding = check.group.strip_suffix("MUST").map(str::trim);
            let (Some(binding), Outcome::Passed | Outcome::Failed) = (binding, check.outcome)
            else {
                continue;
            };
            let (all, valid) = musts.entry(binding).or_default();
            let held = usize::from(check.outcome == Outcome::Passed);
            let is_valid = errors.of(&self.name, name).is_none();
            for share in [Some(all), is_valid.then_some(valid)].into_iter().flatten() {
                share.held += held;
                share.of += 1;
            }
        }
        musts
    }

    /// Outcome counts of each side by group, then the totals.
    pub fn rows(&self) -> Vec<(String, String, String)> {
        let both = self.direct.iter().chain([&self.mesh]);
        let groups: BTreeSet<&str> = both
            .flat_map(|checks| checks.values().map(|check| check.group.as_str()))
            .collect();
        let direct = |group| {
            self.direct
                .as_ref()
                .map_or_else(String::new, |checks| format_counts(checks, group))
        };
        let row = |name: &str, group| {
            (
                name.to_owned(),
                direct(group),
                format_counts(&self.mesh, group),
            )
        };
        // Suites without groups have one row.
        let named = groups.iter().filter(|_| groups.len() > 1);
        let named = named.map(|group| match *group {
            "" => row("other", Some("")),
            group => row(group, Some(group)),
        });
        named.chain([row("**all**", None)]).collect()
    }

    /// A text report: the counts, then each difference with the suite's message.
    pub fn report(&self, errors: &SuiteErrors) -> String {
        let mut text = format!("== {}\n", self.name);
        for (group, direct, mesh) in self.rows() {
            let _ = writeln!(text, "{group:<20} {direct:<44} {mesh}");
        }
        for (binding, (all, valid)) in self.must_pass_rates(errors) {
            let _ = writeln!(
                text,
                "MUST {binding:<15} {all}; {valid} without the suite's errors"
            );
        }
        for (name, check) in self.lost(errors) {
            let why = check.map_or_else(|| "it did not run".to_owned(), Check::words);
            let _ = writeln!(text, "lost: {name}\n      {why}");
        }
        text
    }
}

/// Formats the counts of a group, or of all checks, such as `3 passed, 1 failed`.
fn format_counts(checks: &Checks, group: Option<&str>) -> String {
    let mut counts = BTreeMap::new();
    let of = checks.values();
    for check in of.filter(|check| group.is_none_or(|group| check.group == group)) {
        *counts.entry(check.outcome).or_insert(0_usize) += 1;
    }
    let parts = Outcome::ALL.iter().filter_map(|outcome| {
        let count = counts.get(outcome)?;
        Some(format!("{count} {}", outcome.name()))
    });
    parts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks(outcomes: &[(&str, Outcome)]) -> Checks {
        let check = |(name, outcome): &(&str, Outcome)| {
            let check = Check {
                outcome: *outcome,
                group: String::new(),
                why: String::new(),
            };
            ((*name).to_owned(), check)
        };
        outcomes.iter().map(check).collect()
    }

    #[test]
    fn only_worse_outcomes_without_a_known_error_are_regressions() {
        use Outcome::{Failed, Passed, Remarked, Skipped};
        let comparison = Comparison {
            name: "suite".into(),
            about: String::new(),
            direct: Some(checks(&[
                ("better", Failed),
                ("excused", Passed),
                ("gone", Passed),
                ("noted", Passed),
                ("same", Failed),
                ("worse", Passed),
            ])),
            mesh: checks(&[
                ("better", Passed),
                ("excused", Failed),
                ("gone", Skipped),
                ("new", Failed),
                ("noted", Remarked),
                ("same", Failed),
                ("worse", Failed),
            ]),
        };
        let lost = comparison.lost(&excused());
        let names: Vec<&str> = lost.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, ["gone", "new", "worse"]);
    }

    fn excused() -> SuiteErrors {
        SuiteErrors {
            error: vec![SuiteError {
                suite: "suite".into(),
                check: "excused".into(),
                reason: String::new(),
                specification: String::new(),
            }],
        }
    }

    #[test]
    fn pass_rates_are_given_with_and_without_known_errors() {
        use Outcome::{Failed, Passed, Skipped};
        let mut mesh = checks(&[
            ("a", Passed),
            ("b", Passed),
            ("c", Skipped),
            ("excused", Failed),
            ("optional", Failed),
        ]);
        for (name, check) in &mut mesh {
            let level = if name == "optional" { "MAY" } else { "MUST" };
            check.group = format!("GRPC {level}");
        }
        let comparison = Comparison {
            name: "suite-elsewhere".into(),
            about: String::new(),
            direct: None,
            mesh,
        };
        let errors = excused();
        let musts = comparison.must_pass_rates(&errors);
        let (all, valid) = musts["GRPC"];
        assert_eq!(all.to_string(), "2 of 3, 66.6 %");
        assert_eq!(valid.to_string(), "2 of 2, 100.0 %");
        assert_eq!(musts.len(), 1);
    }
}
