//! Prints the demo's steps as they run, and collects them for JSON and YAML output.

use std::path::PathBuf;
use std::time::Instant;

use serde::Serialize;

use kgents_cli_base::client::Head;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::{Format, Output, Style, safe};
use kgents_core_commands::audit::{Entry, Latest};
use kgents_core_commands::route::Route;

/// How far what belongs to a step stands from the edge.
const INDENT: &str = "    ";

/// One thing that was shown, and whether it passed.
#[derive(Debug, Default, Serialize)]
pub struct Step {
    /// What it shows.
    title: &'static str,
    /// What was asked and by whom, as one would type it.
    asked: Vec<String>,
    /// Where the question goes and why, if one was decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Route>,
    /// What the answer's headers told.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head: Option<Head>,
    /// The answer in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
    /// What was refused, if that was expected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Failure>,
    /// Anything else that was found out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<serde_json::Value>,
    /// What the audit trail recorded meanwhile.
    events: Vec<Entry>,
    /// Milliseconds from its beginning to its end.
    took_ms: f64,
    /// Whether it passed.
    pub ok: bool,
    /// Why not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    #[serde(skip)]
    began: Option<Instant>,
}

/// Prints steps as they run, and collects them for the report.
pub struct Reporter {
    output: Output,
    trail: Option<(PathBuf, Latest)>,
    steps: Vec<Step>,
}

/// The result of a step; the error says why it failed.
pub type Outcome = Result<(), String>;

/// Fails with the message of `otherwise` unless `holds`.
///
/// # Errors
/// What came instead.
pub fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl Reporter {
    /// An empty one.
    pub fn new(output: Output) -> Self {
        Self {
            output,
            trail: None,
            steps: Vec::new(),
        }
    }

    /// From now on each step gets what the trail in `dir` records meanwhile.
    pub fn watch_trail(&mut self, dir: PathBuf) {
        let mut latest = Latest::new(0);
        latest.follow();
        self.trail = Some((dir, latest));
    }

    /// The steps so far.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Names of all events that the trail has recorded so far.
    pub fn events(&self) -> Vec<&str> {
        let entries = self.steps.iter().flat_map(|step| &step.events);
        entries.map(Entry::event).collect()
    }

    /// Colours of what is shown.
    pub const fn style(&self) -> &Style {
        &self.output.style
    }

    /// Columns of the terminal, if there is one.
    pub const fn columns(&self) -> Option<usize> {
        self.output.columns
    }

    /// Begins a step.
    pub fn begin(&self, title: &'static str) -> Step {
        let number = self.steps.len() + 1;
        let style = self.style();
        self.show(&format!(
            "\n{} {}\n",
            style.dim(&format!("{number:>2}")),
            style.bold(title)
        ));
        Step {
            title,
            began: Some(Instant::now()),
            ..Step::default()
        }
    }

    /// Tells what is asked, as one would type it.
    pub fn command(&self, step: &mut Step, asked: String) {
        self.print(&self.style().cyan(&safe(&asked)));
        step.asked.push(asked);
    }

    /// Shows lines that belong to the step.
    pub fn print(&self, text: &str) {
        let lines: Vec<String> = text
            .lines()
            .map(|line| format!("{INDENT}{line}\n"))
            .collect();
        self.show(&lines.concat());
    }

    /// Shows a piece of a line as it comes; the first of a line stands where a
    /// line of [`Self::print`] would.
    pub fn print_part(&self, piece: &str, begins_line: bool) {
        let indent = if begins_line { INDENT } else { "" };
        let piece = match piece.strip_suffix('\n') {
            Some(line) => format!("{}\n", line.replace('\n', &format!("\n{INDENT}"))),
            None => piece.replace('\n', &format!("\n{INDENT}")),
        };
        self.show(&format!("{indent}{piece}"));
    }

    /// Ends a step: tells the last thing that was recorded, and whether it passed.
    pub fn end(&mut self, mut step: Step, mut outcome: Outcome) {
        if let Some((dir, latest)) = &mut self.trail {
            match latest.read(dir) {
                Ok(()) => step.events = latest.take(),
                Err(error) => {
                    outcome = outcome.and(Err(format!("cannot read the audit trail: {error}")))
                }
            }
        }
        step.took_ms = step
            .began
            .map_or(0.0, |began| milliseconds(began.elapsed()));
        step.ok = outcome.is_ok();
        let style = *self.style();
        if let Some(entry) = step.events.last() {
            self.print(&style.dim(&format!("recorded: {}", safe(&entry.verdict()))));
        }
        let took = style.dim(&format!("{:.1} ms", step.took_ms));
        match outcome {
            Ok(()) => self.print(&format!("{} {took}", style.green("ok,"))),
            Err(problem) => {
                let problem = safe(&problem);
                self.print(&format!("{} {problem}", style.red("failed:")));
                step.problem = Some(problem);
            }
        }
        self.steps.push(step);
    }

    /// Shows text to a person; a program gets everything at the end.
    pub fn show(&self, text: &str) {
        if self.output.format == Format::Text {
            self.output.write_part(text);
        }
    }
}

/// A duration in milliseconds, to a tenth.
pub fn milliseconds(duration: std::time::Duration) -> f64 {
    (duration.as_secs_f64() * 10_000.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reporter() -> Reporter {
        Reporter::new(Output {
            format: Format::Json,
            style: Style::plain(),
            error_style: Style::plain(),
            columns: None,
        })
    }

    #[test]
    fn a_failed_step_says_why() {
        let mut reporter = reporter();
        let mut step = reporter.begin("one");
        reporter.command(&mut step, "$ kgents agents list".to_owned());
        reporter.end(step, ensure(false, || "nobody came".to_owned()));
        let step = reporter.begin("two");
        reporter.end(step, ensure(true, || "unused".to_owned()));
        let value = serde_json::to_value(reporter.steps()).unwrap();
        assert_eq!(value[0]["ok"], false);
        assert_eq!(value[0]["problem"], "nobody came");
        assert_eq!(value[0]["asked"][0], "$ kgents agents list");
        assert_eq!(value[1]["ok"], true);
        assert!(value[1].get("problem").is_none());
    }

    #[test]
    fn milliseconds_are_told_to_a_tenth() {
        let told = milliseconds(std::time::Duration::from_micros(1_249));
        assert!((told - 1.2).abs() < 1e-9);
    }
}
