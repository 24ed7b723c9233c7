//! Prints the demo's steps as they run, and collects them for JSON and YAML output.

use std::path::PathBuf;
use std::time::Instant;

use kgents_types::audit::Method;
use serde::Serialize;

use kgents_agent_commands::route::Route;
use kgents_cli_base::audit::{Entry, Latest};
use kgents_cli_base::client::Head;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::{Format, Output, Style, safe};

/// The indentation of a step's output.
const INDENT: &str = "    ";

/// One demo step and its result.
#[derive(Debug, Default, Serialize)]
pub struct Step {
    /// The step's title.
    title: &'static str,
    /// The commands, as a user would type them.
    #[serde(rename = "asked")]
    commands: Vec<String>,
    /// The routing decision, if the step made one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Route>,
    /// The response's `kgents-*` headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head: Option<Head>,
    /// The response's text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
    /// The refusal, if the step expected one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Failure>,
    /// Any other result of the step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<serde_json::Value>,
    /// The audit events recorded during the step.
    events: Vec<Entry>,
    /// The step's duration.
    took_ms: f64,
    /// Whether it passed.
    pub ok: bool,
    /// Why the step failed.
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

/// Fails with the message from `otherwise` unless `condition` is true.
pub fn ensure(condition: bool, otherwise: impl FnOnce() -> String) -> Outcome {
    if condition { Ok(()) } else { Err(otherwise()) }
}

impl Reporter {
    /// Creates a reporter without steps.
    pub fn new(output: Output) -> Self {
        Self {
            output,
            trail: None,
            steps: Vec::new(),
        }
    }

    /// Attaches to each later step the events that the trail in `dir` records during it.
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

    /// Counts the events of calls. The mesh makes its gateway's key, and loads policies, without one.
    pub fn calls(&self) -> usize {
        let is_own = |method: &Method| {
            matches!(
                method,
                Method::GatewayKey | Method::PolicyChange | Method::DeciderChange
            )
        };
        let is_call = |entry: &&Entry| !matches!(entry, Entry::Ended(event) if is_own(&event.spec.action.method));
        let entries = self.steps.iter().flat_map(|step| &step.events);
        entries.filter(is_call).count()
    }

    /// Returns the output's style.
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

    /// Prints a command as a user would type it, and records it in the step.
    pub fn command(&self, step: &mut Step, command: String) {
        self.print(&self.style().cyan(&safe(&command)));
        step.commands.push(command);
    }

    /// Shows lines that belong to the step.
    pub fn print(&self, text: &str) {
        let lines: Vec<String> = text
            .lines()
            .map(|line| format!("{INDENT}{line}\n"))
            .collect();
        self.show(&lines.concat());
    }

    /// Prints part of a line. The start of each line is indented as in [`Self::print`].
    pub fn print_part(&self, piece: &str, begins_line: bool) {
        let indent = if begins_line { INDENT } else { "" };
        let piece = match piece.strip_suffix('\n') {
            Some(line) => format!("{}\n", line.replace('\n', &format!("\n{INDENT}"))),
            None => piece.replace('\n', &format!("\n{INDENT}")),
        };
        self.show(&format!("{indent}{piece}"));
    }

    /// Ends a step: prints its last audit event and whether it passed.
    pub fn end(&mut self, mut step: Step, mut outcome: Outcome) {
        if let Some((dir, latest)) = &mut self.trail {
            match latest.read(dir.as_path()) {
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

    /// Prints text, unless the format is JSON or YAML, which is printed once at the end.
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
    fn milliseconds_are_rounded_to_a_tenth() {
        let rounded = milliseconds(std::time::Duration::from_micros(1_249));
        assert!((rounded - 1.2).abs() < 1e-9);
    }
}
