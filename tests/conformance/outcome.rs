//! Parses the results of a suite's checks.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

/// Characters of a suite's words that are shown, at most.
const WORDS_MAX: usize = 300;

/// How a check ended. Later is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It holds.
    Passed,
    /// Not judged: the suite says what it saw where something else is allowed too.
    Remarked,
    /// It does not apply, or what it needs could not be brought about.
    Skipped,
    /// What is recommended or optional is not there.
    Short,
    /// It does not hold.
    Failed,
}

impl Outcome {
    /// In the order of tables.
    pub const ALL: [Self; 5] = [
        Self::Passed,
        Self::Failed,
        Self::Short,
        Self::Remarked,
        Self::Skipped,
    ];

    /// For people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Remarked => "inconclusive",
            Self::Skipped => "skipped",
            Self::Short => "unmet",
            Self::Failed => "failed",
        }
    }
}

/// One check.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Check {
    /// How it ended.
    pub outcome: Outcome,
    /// What it is counted with: a binding and a level, or a scenario.
    pub group: String,
    /// The suite's own words where it did not pass.
    pub why: String,
}

impl Check {
    /// The last line of the suite's words, fit for a table: the rest is how it got there.
    pub fn words(&self) -> String {
        let last = self.why.trim().lines().last().unwrap_or_default();
        // Pytest marks so what an error says.
        let last = last.strip_prefix("E ").unwrap_or(last).trim();
        let words: String = last.chars().take(WORDS_MAX).collect();
        words.replace('|', "\\|")
    }
}

/// Checks by their name in the suite.
pub type Checks = BTreeMap<String, Check>;

#[derive(Deserialize)]
struct Line {
    test: String,
    #[serde(flatten)]
    check: Check,
}

/// Reads what `results.py` wrote. Of a test that failed and could not be cleaned up
/// after there are two lines; the worse one counts.
///
/// # Errors
/// When there is no such file, or a line is none of its.
pub fn read(path: &Path) -> Result<Checks> {
    let text =
        fs::read_to_string(path).with_context(|| format!("no results in {}", path.display()))?;
    let mut checks = Checks::new();
    for line in text.lines() {
        let Line { test, check } =
            serde_json::from_str(line).context("not a line of results.py")?;
        match checks.get(&test) {
            Some(there) if there.outcome >= check.outcome => {}
            _ => drop(checks.insert(test, check)),
        }
    }
    ensure!(!checks.is_empty(), "{} is empty", path.display());
    Ok(checks)
}

/// Two runs of one suite as one: the second counts where the first skipped a check.
pub fn merged(mut checks: Checks, other: Checks) -> Checks {
    for (name, check) in other {
        match checks.get(&name) {
            Some(there) if there.outcome != Outcome::Skipped => {}
            _ => drop(checks.insert(name, check)),
        }
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(outcome: Outcome, why: &str) -> Check {
        Check {
            outcome,
            group: String::new(),
            why: why.to_owned(),
        }
    }

    #[test]
    fn of_the_second_run_counts_what_the_first_skipped() {
        use Outcome::{Failed, Passed, Skipped};
        for (one, other, expected) in [
            (Passed, Skipped, Passed),
            (Skipped, Passed, Passed),
            (Skipped, Failed, Failed),
            (Passed, Failed, Passed),
            (Failed, Passed, Failed),
            (Skipped, Skipped, Skipped),
        ] {
            let run = |outcome| Checks::from([("a".to_owned(), check(outcome, ""))]);
            let ended = merged(run(one), run(other));
            assert_eq!(ended["a"].outcome, expected, "{one:?} and {other:?}");
        }
    }

    #[test]
    fn the_last_line_tells_and_breaks_no_table() {
        let check = check(Outcome::Failed, "assert x\nE   AssertionError: a | b\n");
        assert_eq!(check.words(), r"AssertionError: a \| b");
    }
}
