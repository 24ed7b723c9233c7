//! `kgents reflex check`: validates reflex files without building them.

use kgents_engine::reflexes::Deed;
use kgents_reflex_compiler::{Checked, Mistake, assumed};
use serde::Serialize;

use super::{FileReport, counted, painted, rules};
use crate::cli::ReflexFilesArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::safe;

#[derive(Serialize)]
struct Diagnostics {
    mistakes: Vec<Mistake>,
    /// What is no mistake, and still hardly meant.
    warnings: Vec<String>,
}

pub fn run(args: &ReflexFilesArgs, context: &Context) -> Result<Exit, Failure> {
    let (mut said, mut text) = (Vec::new(), String::new());
    let style = context.output.style;
    for rule in rules(&args.files, context)? {
        let mut warnings = Vec::new();
        let mistakes = match rule.check() {
            Ok(checked) => {
                warnings = missing_value_warnings(&checked);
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
            text.push_str(&painted(&mistake.shown(&rule.shown, &rule.text), &style));
            text.push('\n');
        }
        said.push(FileReport {
            ok: mistakes.is_empty(),
            file: rule.shown,
            more: Diagnostics { mistakes, warnings },
        });
    }
    let wrong: usize = said.iter().map(|file| file.more.mistakes.len()).sum();
    if wrong > 0 {
        text.push_str(&style.red(&counted(wrong, "error")));
    }
    context.output.show(&said, |_| text);
    Ok(if wrong == 0 { Exit::Done } else { Exit::Failed })
}

/// The optional values that a rule reads without checking for them, a sentence each.
fn missing_value_warnings(checked: &Checked) -> Vec<String> {
    let outcome = match checked.manifest.may.contains(&Deed::Deny) {
        true => "is denied",
        false => "causes a fault",
    };
    let headers = assumed::headers(&checked.program).into_iter();
    let headers = headers.map(|name| (name, format!("\"{name}\" in request.headers")));
    let fields = assumed::fields(&checked.program).into_iter();
    let fields = fields.map(|name| (name, format!("has({name})")));
    let warning = |(name, test)| {
        format!(
            "a request without `{name}` {outcome}, because the reflex reads the missing value; \
             check `{test}` first"
        )
    };
    headers.chain(fields).map(warning).collect()
}
