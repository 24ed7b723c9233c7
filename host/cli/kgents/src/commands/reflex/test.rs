//! `kgents reflex test`: builds reflexes and runs their examples.

use kgents_reflex_compiler::examples::{Unmet, prove};
use kgents_reflex_compiler::{Checked, Mistake};
use serde::Serialize;

use super::build_env::BuildEnv;
use super::{FileReport, counted, rules};
use crate::cli::ReflexFilesArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Style, safe};

#[derive(Serialize)]
struct TestResult {
    examples: usize,
    failed: Vec<Failed>,
    /// What is wrong with the rule itself; with any, no example is run.
    mistakes: Vec<Mistake>,
}

/// An example that the rule does not meet.
#[derive(Serialize)]
struct Failed {
    name: String,
    line: u64,
    reason: String,
}

impl From<Unmet> for Failed {
    fn from(unmet: Unmet) -> Self {
        Self {
            name: unmet.name,
            line: unmet.line,
            reason: unmet.reason,
        }
    }
}

pub fn run(args: &ReflexFilesArgs, context: &Context) -> Result<Exit, Failure> {
    // All are read before any is built: every mistake in them is told at once.
    let read = rules(&args.files, context)?.into_iter();
    let read: Vec<_> = read
        .map(|rule| (rule.check_and_report(context), rule.shown))
        .collect();
    let build_env = BuildEnv::open(context)?;
    let mut said = Vec::new();
    for (rule, file) in read {
        let tried = match rule {
            Ok(checked) => run_examples(&checked, &build_env)?,
            Err(mistakes) => TestResult {
                examples: 0,
                failed: Vec::new(),
                mistakes,
            },
        };
        said.push(FileReport {
            file,
            ok: tried.failed.is_empty() && tried.mistakes.is_empty(),
            more: tried,
        });
    }
    let ok = said.iter().all(|one| one.ok);
    context.output.show(&said, |style| text(&said, style));
    Ok(if ok { Exit::Done } else { Exit::Failed })
}

/// Builds a rule and runs its examples.
fn run_examples(checked: &Checked, build_env: &BuildEnv) -> Result<TestResult, Failure> {
    let (_, reflex) = build_env.build(checked)?;
    let failed = prove(&reflex, &checked.examples);
    Ok(TestResult {
        examples: checked.examples.len(),
        failed: failed.into_iter().map(Failed::from).collect(),
        mistakes: Vec::new(),
    })
}

fn text(said: &[FileReport<TestResult>], style: &Style) -> String {
    let mut lines = Vec::new();
    for one in said {
        let (file, tried) = (safe(&one.file), &one.more);
        if one.ok {
            let examples = match tried.examples {
                0 => style.yellow("no examples"),
                many => counted(many, "example"),
            };
            lines.push(format!("{}  {file} ({examples})", style.green("ok")));
            continue;
        }
        let count = match tried.mistakes.len() {
            0 => {
                let examples = counted(tried.examples, "example");
                format!("{} of {examples}", tried.failed.len())
            }
            mistakes => counted(mistakes, "error"),
        };
        lines.push(format!("{}  {file} ({count})", style.red("failed")));
        for failed in &tried.failed {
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
    fn what_an_example_missed_is_told_with_its_place() {
        let said = |examples, failed: Vec<Failed>| FileReport {
            file: "a.yaml".into(),
            ok: failed.is_empty(),
            more: TestResult {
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
                    said(2, Vec::new()),
                    said(0, Vec::new()),
                    said(3, vec![failed])
                ],
                &Style::plain()
            ),
            "ok  a.yaml (2 examples)\nok  a.yaml (no examples)\n\
             failed  a.yaml (1 of 3 examples)\n  at night a.yaml:12\n    it does not act"
        );
    }
}
