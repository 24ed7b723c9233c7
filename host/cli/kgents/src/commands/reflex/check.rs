//! `kgents reflex check`: validates reflex files without building them.

use std::cell::LazyCell;

use kgents_reflex_compiler::Mistake;
use kgents_reflex_compiler::build::check_toolchain;
use serde::Serialize;

use super::rule::Code;
use super::{FileReport, colour_diagnostic, counted, read_reflexes};
use crate::cli::ReflexFilesArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::safe;

#[derive(Serialize)]
struct Diagnostics {
    mistakes: Vec<Mistake>,
    /// Valid constructs that are probably unintended, and a missing compiler.
    warnings: Vec<String>,
}

pub fn run(args: &ReflexFilesArgs, context: &Context) -> Result<Exit, Failure> {
    let mut reports = Vec::new();
    let mut text = String::new();
    let style = context.output.style;
    let toolchain = LazyCell::new(check_toolchain);
    for rule in read_reflexes(&args.files, context)? {
        let mut warnings = Vec::new();
        let mistakes = match rule.check() {
            Ok(checked) => {
                warnings = checked.warnings;
                if matches!(checked.code, Code::Yaml(_))
                    && let Err(error) = &*toolchain
                {
                    warnings.push(format!("this machine cannot compile it: {error}"));
                }
                let examples = counted(checked.examples.len(), "example");
                text.push_str(&format!(
                    "{}  {} ({examples})\n",
                    style.green("ok"),
                    rule.shown
                ));
                for warning in &warnings {
                    text.push_str(&format!("{}  {}\n", style.yellow("warning"), safe(warning)));
                }
                Vec::new()
            }
            Err(mistakes) => mistakes,
        };
        for mistake in &mistakes {
            text.push_str(&colour_diagnostic(
                &mistake.shown(&rule.shown, &rule.text),
                &style,
            ));
            text.push('\n');
        }
        reports.push(FileReport {
            ok: mistakes.is_empty(),
            file: rule.shown,
            details: Diagnostics { mistakes, warnings },
        });
    }
    let errors: usize = reports.iter().map(|file| file.details.mistakes.len()).sum();
    if errors > 0 {
        text.push_str(&style.red(&counted(errors, "error")));
    }
    context.output.show(&reports, |_| text);
    Ok(if errors == 0 {
        Exit::Done
    } else {
        Exit::Failed
    })
}
