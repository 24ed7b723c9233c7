//! Counts passed, failed and skipped tests, from nextest's JUnit report and from the output of the
//! cluster scenarios. No I/O.
//!
//! A test that cannot run here, because an external program is missing, prints
//! `skipped: NAME: reason` and returns. The test runner counts it as passed, and this report
//! counts it as skipped.

use std::collections::BTreeSet;

use anyhow::Result;
use quick_xml::events::Event;

/// How much of a failure's message the results repeat.
const CAUSE_LINES: usize = 5;
const CAUSE_WIDTH: usize = 300;

/// The results so far.
#[derive(Debug, Default)]
pub struct TestReport {
    passed: usize,
    skipped: usize,
    /// `NAME: reason` of each skip.
    skips: BTreeSet<String>,
    /// For each failure, the command that repeats it.
    failures: Vec<String>,
    /// The first lines of each failed test's message, whose output is far above the results.
    causes: Vec<String>,
}

impl TestReport {
    /// Reads a JUnit report. `repeat` gives the command that runs the test of a name.
    ///
    /// # Errors
    /// When the XML is malformed.
    pub fn from_junit(xml: &str, repeat: impl Fn(&str) -> String) -> Result<Self> {
        let mut report = Self::default();
        let mut reader = quick_xml::Reader::from_str(xml);
        reader.config_mut().expand_empty_elements = true;
        let mut name = String::new();
        let mut output = String::new();
        let mut has_failed = false;
        loop {
            match reader.read_event()? {
                Event::Start(tag) => match tag.name().as_ref() {
                    "testcase" => {
                        let value = tag.try_get_attribute("name")?.map(|name| name.value);
                        name = value.unwrap_or_default().into_owned();
                        output = String::new();
                        has_failed = false;
                    }
                    "failure" | "error" => {
                        has_failed = true;
                        let text = reader.read_text(tag.name())?;
                        report.record_cause(&quick_xml::escape::unescape(&text)?);
                    }
                    "system-out" => {
                        let text = reader.read_text(tag.name())?;
                        output = quick_xml::escape::unescape(&text)?.into_owned();
                    }
                    _ => {}
                },
                Event::End(tag) if tag.name().as_ref() == "testcase" => {
                    if has_failed {
                        report.record_failure(repeat(&name))
                    } else {
                        report.record_success(&output)
                    }
                }
                Event::Eof => return Ok(report),
                _ => {}
            }
        }
    }

    fn record_cause(&mut self, message: &str) {
        let lines = message.trim().lines().take(CAUSE_LINES);
        let cut = |line: &str| line.chars().take(CAUSE_WIDTH).collect::<String>();
        self.causes.extend(lines.map(cut));
    }

    fn record_success(&mut self, output: &str) {
        let skips: Vec<_> = output.lines().filter_map(skip).collect();
        if skips.is_empty() {
            self.passed += 1;
        } else {
            self.skipped += 1;
        }
        self.skips.extend(skips.into_iter().map(str::to_owned));
    }

    /// Reads one line of the cluster scenarios' output.
    pub fn read_scenario_line(&mut self, line: &str) {
        let result = line.strip_prefix("test ");
        if let Some(skip) = skip(line) {
            self.record_skip(skip);
        } else if let Some((name, result)) = result.and_then(|rest| rest.split_once(" ... ")) {
            if result.starts_with("ok") {
                self.passed += 1;
            } else if result.starts_with("FAILED") {
                self.record_failure(format!("cargo xtask test cluster {name}"));
            }
        }
    }

    /// Counts a failure, with the command that repeats it.
    pub fn record_failure(&mut self, repeat: String) {
        self.failures.push(repeat);
    }

    /// Counts a test that did not run, as `NAME: reason`.
    pub fn record_skip(&mut self, skip: &str) {
        self.skips.insert(skip.to_owned());
        self.skipped += 1;
    }

    /// Adds the results of another suite.
    pub fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.skipped += other.skipped;
        self.skips.extend(other.skips);
        self.failures.extend(other.failures);
        self.causes.extend(other.causes);
    }

    /// True when anything failed.
    pub fn has_failed(&self) -> bool {
        !self.failures.is_empty()
    }

    /// For each failure, the command that repeats it.
    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    /// The first lines of each failed test's message.
    pub fn causes(&self) -> &[String] {
        &self.causes
    }

    /// `NAME: reason` of each skip, sorted.
    pub fn skips(&self) -> impl Iterator<Item = &str> {
        self.skips.iter().map(String::as_str)
    }
}

/// The `NAME: reason` of a line that reports a skip. The harness may have begun the line.
fn skip(line: &str) -> Option<&str> {
    let after_harness = line
        .strip_prefix("test ")
        .and_then(|rest| rest.split_once(" ... "));
    after_harness
        .map_or(line, |(_, rest)| rest)
        .strip_prefix("skipped: ")
}

impl std::fmt::Display for TestReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let passed = self.passed;
        let failed = self.failures.len();
        let skipped = self.skipped;
        write!(f, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIXED: &str = r#"<testsuites><testsuite name="a">
<testcase name="a_fox_jumps"/>
<testcase name="the_cluster_answers"><system-out>running 1 test
test the_cluster_answers ... skipped: kind: not installed
skipped: kubectl: &lt;none&gt;
</system-out></testcase>
<testcase name="a_dog_sleeps"><failure type="test failure"/>
<system-out>skipped: nothing: this is a failure's output</system-out></testcase>
</testsuite><testsuite name="b"><testcase name="b"></testcase></testsuite></testsuites>"#;

    #[test]
    fn results_of_all_binaries_are_summed_and_a_skip_is_not_a_pass() {
        let report = TestReport::from_junit(MIXED, str::to_owned).unwrap();
        assert_eq!(report.to_string(), "2 passed, 1 failed, 1 skipped");
        assert!(
            report
                .skips()
                .eq(["kind: not installed", "kubectl: <none>"])
        );
        assert_eq!(report.failures(), ["a_dog_sleeps"]);
    }

    #[test]
    fn a_scenario_that_did_not_run_is_a_named_skip() {
        let mut report = TestReport::default();
        for line in [
            "test smoke ... ok (12 s)",
            "test kills ... FAILED (80 s)",
            "skipped: cluster: `faults` needs a cluster",
            "test result: FAILED. 1 passed; 1 failed; 1 ignored",
        ] {
            report.read_scenario_line(line);
        }
        assert_eq!(report.to_string(), "1 passed, 1 failed, 1 skipped");
        assert_eq!(report.failures(), ["cargo xtask test cluster kills"]);
        assert!(report.skips().eq(["cluster: `faults` needs a cluster"]));
    }

    #[test]
    fn a_test_that_is_not_started_is_a_named_skip() {
        let mut report = TestReport::default();
        report.record_skip("cluster: it needs Linux");
        assert_eq!(report.to_string(), "0 passed, 0 failed, 1 skipped");
        assert!(report.skips().eq(["cluster: it needs Linux"]));
    }
}
