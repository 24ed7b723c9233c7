//! `kgents reflex test`: builds reflexes and runs their examples.

use kgents_reflex_compiler::Mistake;
use kgents_reflex_compiler::examples::{FailedExample, prove};
use serde::Serialize;

use super::build_env::BuildEnv;
use super::{FileReport, Rule, counted, read_reflexes};
use crate::cli::ReflexFilesArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe};

#[derive(Serialize)]
struct TestResult {
    examples: usize,
    failed: Vec<Failed>,
    /// Validation errors. If there are any, no example is run.
    mistakes: Vec<Mistake>,
}

/// A failed example.
#[derive(Serialize)]
struct Failed {
    name: String,
    line: u64,
    reason: String,
}

impl From<FailedExample> for Failed {
    fn from(unmet: FailedExample) -> Self {
        Self {
            name: unmet.name,
            line: unmet.line,
            reason: unmet.reason,
        }
    }
}

pub fn run(args: &ReflexFilesArgs, context: &Context) -> Result<Exit, Failure> {
    // Validate all files before building any, so that all errors are reported at once.
    let read = read_reflexes(&args.files, context)?.into_iter();
    let read: Vec<_> = read
        .map(|rule| (rule.check_and_report(context), rule.shown))
        .collect();
    let build_env = BuildEnv::open(context)?;
    let mut reports = Vec::new();
    for (rule, file) in read {
        let result = match rule {
            Ok(checked) => run_examples(&checked, &build_env)?,
            Err(mistakes) => TestResult {
                examples: 0,
                failed: Vec::new(),
                mistakes,
            },
        };
        reports.push(FileReport {
            file,
            ok: result.failed.is_empty() && result.mistakes.is_empty(),
            details: result,
        });
    }
    let ok = reports.iter().all(|report| report.ok);
    context.output.show(&reports, |style| text(&reports, style));
    Ok(if ok { Exit::Done } else { Exit::Failed })
}

/// Builds a reflex and runs its examples.
fn run_examples(checked: &Rule, build_env: &BuildEnv) -> Result<TestResult, Failure> {
    let (_, reflex) = build_env.build(checked)?;
    let failed = prove(&reflex, &checked.examples);
    Ok(TestResult {
        examples: checked.examples.len(),
        failed: failed.into_iter().map(Failed::from).collect(),
        mistakes: Vec::new(),
    })
}

fn text(reports: &[FileReport<TestResult>], style: &Style) -> String {
    let mut lines = Vec::new();
    for report in reports {
        let file = safe(&report.file);
        let result = &report.details;
        if report.ok {
            let examples = match result.examples {
                0 => style.yellow("no examples"),
                many => counted(many, "example"),
            };
            lines.push(format!("{}  {file} ({examples})", style.green("ok")));
            continue;
        }
        let count = match result.mistakes.len() {
            0 => {
                let examples = counted(result.examples, "example");
                format!("{} of {examples}", result.failed.len())
            }
            mistakes => counted(mistakes, "error"),
        };
        lines.push(format!("{}  {file} ({count})", style.red("failed")));
        for failed in &result.failed {
            let place = style.dim(&format!("{file}:{}", failed.line));
            lines.push(format!("  {} {place}", style.bold(&safe(&failed.name))));
            lines.push(format!("    {}", safe(&failed.reason)));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_example_is_shown_with_its_location() {
        let reports = |examples, failed: Vec<Failed>| FileReport {
            file: "a.yaml".into(),
            ok: failed.is_empty(),
            details: TestResult {
                examples,
                failed,
                mistakes: Vec::new(),
            },
        };
        let failed = Failed {
            name: "at night".into(),
            line: 12,
            reason: "it does not act".into(),
        };
        assert_eq!(
            text(
                &[
                    reports(2, Vec::new()),
                    reports(0, Vec::new()),
                    reports(3, vec![failed])
                ],
                &Style::plain()
            ),
            "ok  a.yaml (2 examples)\nok  a.yaml (no examples)\n\
             failed  a.yaml (1 of 3 examples)\n  at night a.yaml:12\n    it does not act"
        );
    }
}
