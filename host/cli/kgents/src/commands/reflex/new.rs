//! `kgents reflex new`: creates a reflex from a template. The templates are the tested rules in
//! `reflexes/` and `templates/`.

use std::io::{BufRead as _, IsTerminal as _};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::ReflexFile;
use super::build_env::write_failure;
use crate::cli::{ReflexNewArgs, TriggerKind};
use crate::commands::Context;
use crate::config::folder::mesh_file;
use crate::config::walk::RUST_REFLEX;
use crate::exit::{Exit, Failure};

#[derive(Serialize)]
struct Written {
    file: String,
}

/// Returns the template for a trigger.
const fn template(on: TriggerKind) -> &'static str {
    match on {
        TriggerKind::Sense => include_str!("../../../../../../reflexes/back-off-on-warnings.yaml"),
        TriggerKind::Request => include_str!("templates/request.yaml"),
        TriggerKind::Response => include_str!("../../../../../../reflexes/redact-secrets.yaml"),
        TriggerKind::Schedule => include_str!("../../../../../../reflexes/heartbeat.yaml"),
        TriggerKind::Health => include_str!("../../../../../../reflexes/call-for-help.yaml"),
    }
}

/// The reflex file of a Rust crate.
const RUST_TEMPLATE: &str = include_str!("templates/rust.yaml");

/// The other files of a Rust crate. `{{name}}` stands for the reflex's name.
const CRATE: [(&str, &str); 4] = [
    ("Cargo.toml", include_str!("templates/Cargo.toml.in")),
    ("src/lib.rs", include_str!("templates/lib.rs.in")),
    (
        "wit/call-reflex.wit",
        include_str!("../../../../../../wit/call-reflex/call-reflex.wit"),
    ),
    (".gitignore", "/target\n"),
];

pub fn run(args: &ReflexNewArgs, context: &Context) -> Result<Exit, Failure> {
    let name = match &args.name {
        Some(name) => name.clone(),
        None => prompt(context, "Reflex name (a-z, 0-9 and `-`):", "NAME")?,
    };
    kgents_reflex_compiler::formats::label(&name)
        .map_err(|error| Failure::new(Exit::Usage, "REFLEX_NAME", error.to_string()))?;
    if args.rust {
        return write_crate(&name, args.description.as_deref(), context);
    }
    let on = match args.on {
        Some(on) => on,
        None => parse_trigger(&prompt(
            context,
            "Trigger (`sense` for pheromones, `request`, `response`, `schedule` or `health`):",
            "--on",
        )?)?,
    };
    let description = match &args.description {
        Some(description) => Some(description.clone()),
        // The template has a description, so prompt only if something else was prompted for.
        None if args.name.is_some() && args.on.is_some() => None,
        None => Some(prompt(
            context,
            "Description (one sentence):",
            "--description",
        )?),
    };
    let here = &context.environment.current_dir;
    let folder = if mesh_file(here).is_some() {
        PathBuf::from("reflexes")
    } else {
        PathBuf::new()
    };
    let file = folder.join(format!("{name}.yaml"));
    let new = ReflexFile {
        shown: file.display().to_string(),
        text: render_template(template(on), &name, description.as_deref()),
        read_error: None,
    };
    // The description may be too long, or contain invisible characters.
    new.checked(context)
        .map_err(|failure| failure.hint("nothing was written; choose another description"))?;
    write(here.join(&file), &new.text)?;
    let written = Written {
        file: file.display().to_string(),
    };
    context.output.show(&written, |style| {
        let file = &written.file;
        format!(
            "{} {file}\n\nNext:\n  kgents reflex test {file}\n  kgents reflex run {file} --watch",
            style.green("wrote")
        )
    });
    Ok(Exit::Done)
}

/// Writes a Rust crate to the new folder `name`. It is never put in reflexes/, which holds only
/// what is deployed.
fn write_crate(name: &str, description: Option<&str>, context: &Context) -> Result<Exit, Failure> {
    let new = ReflexFile {
        shown: Path::new(name).join(RUST_REFLEX).display().to_string(),
        text: render_template(RUST_TEMPLATE, name, description),
        read_error: None,
    };
    new.checked(context)
        .map_err(|failure| failure.hint("nothing was written; choose another description"))?;
    let folder = context.environment.current_dir.join(name);
    std::fs::create_dir(&folder)
        .map_err(|error| write_failure(Path::new(name), &error).hint("choose another name"))?;
    write(folder.join(RUST_REFLEX), &new.text)?;
    for (file, text) in CRATE {
        write(folder.join(file), &text.replace("{{name}}", name))?;
    }
    context.output.show(&Written { file: new.shown }, |style| {
        format!(
            "{} {name}/\n\nNext:\n  kgents reflex test {name}\n  \
             kgents reflex build {name} -o {name}.wasm\n\
             Deploy it by saving {name}.wasm in the mesh folder's reflexes/.",
            style.green("wrote")
        )
    });
    Ok(Exit::Done)
}

/// Prompts for a missing argument. Without a terminal, that is a usage error.
fn prompt(context: &Context, question: &str, argument: &str) -> Result<String, Failure> {
    if !std::io::stdin().is_terminal() {
        let message = format!("{argument} is required when stdin is not a terminal");
        return Err(Failure::new(Exit::Usage, "REFLEX_NEW", message)
            .hint("kgents reflex new NAME --on request"));
    }
    context.output.note(question);
    let mut line = String::new();
    let read = std::io::stdin().lock().read_line(&mut line);
    match read {
        Ok(1..) if !line.trim().is_empty() => Ok(line.trim().to_owned()),
        _ => Err(Failure::new(
            Exit::Usage,
            "REFLEX_NEW",
            "no value was entered",
        )),
    }
}

fn parse_trigger(answer: &str) -> Result<TriggerKind, Failure> {
    <TriggerKind as clap::ValueEnum>::from_str(answer, true).map_err(|_| {
        let message = format!("unknown trigger `{answer}`");
        Failure::new(Exit::Usage, "REFLEX_NEW", message)
            .hint("expected sense, request, response, schedule or health")
    })
}

/// Fills in the template's name and description.
fn render_template(template_text: &str, name: &str, description: Option<&str>) -> String {
    let mut lines = Vec::new();
    for line in template_text.lines() {
        lines.push(match (line.split_once(": "), description) {
            // Quoted, because YAML reads some names as numbers or booleans.
            (Some(("metadata", _)), _) => format!("metadata: {{ name: \"{name}\" }}"),
            (Some(("  description", _)), Some(description)) => {
                // A JSON string is a valid YAML string.
                let text = serde_json::to_string(description).unwrap_or_default();
                format!("  description: {text}")
            }
            _ => line.to_owned(),
        });
    }
    lines.join("\n") + "\n"
}

fn write(path: PathBuf, text: &str) -> Result<(), Failure> {
    let failed = |error: std::io::Error| {
        let exists = error.kind() == std::io::ErrorKind::AlreadyExists;
        let message = format!("cannot write `{}`: {error}", path.display());
        let failure = Failure::new(Exit::Failed, "REFLEX_FILE", message);
        if exists {
            failure.hint("choose another name")
        } else {
            failure
        }
    };
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(failed)?;
    }
    let file = std::fs::File::create_new(&path).map_err(failed)?;
    std::io::Write::write_all(&mut &file, text.as_bytes()).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_always_parsed_as_a_string() {
        for name in ["404", "true", "null", "1e3", "0x1f"] {
            let checked = kgents_reflex_compiler::check(&render_template(
                template(TriggerKind::Request),
                name,
                None,
            ))
            .unwrap();
            assert_eq!(checked.program.name, name);
        }
    }

    #[test]
    fn every_template_is_valid_under_a_new_name() {
        for on in [
            TriggerKind::Sense,
            TriggerKind::Request,
            TriggerKind::Response,
            TriggerKind::Schedule,
            TriggerKind::Health,
        ] {
            for description in [None, Some("It \"does\": what\\I want.")] {
                let text = render_template(template(on), "my-rule", description);
                let checked = kgents_reflex_compiler::check(&text).unwrap();
                assert_eq!(checked.program.name, "my-rule");
                assert!(!checked.examples.is_empty());
                assert_eq!(checked.warnings, []);
                if let Some(description) = description {
                    assert_eq!(checked.program.description, description);
                }
            }
        }
    }
}
