//! `kgents init` and `kgents up --init`: write a mesh folder, and install the sentence encoder.

use std::path::PathBuf;

use kgents_agent_commands::{model, quoted};
use kgents_types::error_chain;
use serde::Serialize;

use super::Context;
use crate::cli::InitArgs;
use crate::exit::{Exit, Failure};
use crate::templates;

#[derive(Serialize)]
struct InitReport {
    dir: String,
    operator: String,
    files: Vec<String>,
}

/// Runs `kgents up --init`, whose stdout belongs to the mesh. An existing mesh folder is kept.
pub async fn create_if_missing(args: &InitArgs, context: &Context) -> Result<(), Failure> {
    if crate::config::mesh_dir(&context.environment.current_dir, Some(args.dir.clone())).is_err() {
        let dir = args.dir.display();
        let hint = "choose a new folder, or overwrite files with `kgents init DIR --force`";
        create(args, context)
            .await
            .map_err(|failure| failure.hint(hint))?;
        context
            .output
            .note(&format!("created the mesh folder {dir}"));
    }
    Ok(())
}

/// Returns the files that it wrote.
async fn create(args: &InitArgs, context: &Context) -> Result<Vec<PathBuf>, Failure> {
    let operator = context.environment.operator();
    let dir = context.environment.current_dir.join(&args.dir);
    let files = templates::write(&dir, &operator, args.force).map_err(|error| {
        let failure = Failure::new(Exit::Failed, "INIT", error_chain(&error));
        match error {
            templates::Error::Exists(_) => {
                failure.hint("choose another folder, or overwrite existing files with --force")
            }
            templates::Error::Io { .. } => failure,
        }
    })?;
    if !args.no_encoder {
        model::install_if_missing(context).await;
    }
    Ok(files)
}

pub async fn run(args: &InitArgs, context: &Context) -> Result<Exit, Failure> {
    let files = create(args, context).await?;
    let operator = context.environment.operator();
    let report = InitReport {
        dir: args.dir.display().to_string(),
        operator,
        files: files
            .iter()
            .map(|file| file.display().to_string())
            .collect(),
    };
    context.output.show(&report, |style| {
        let mut text = String::new();
        for file in &report.files {
            text.push_str(&format!(
                "{} {}/{file}\n",
                style.green("wrote"),
                report.dir.trim_end_matches('/')
            ));
        }
        text.push_str(&format!(
            "\n{} has full access to this mesh. Next:\n  kgents up {}\n",
            style.bold(&report.operator),
            quoted(&report.dir)
        ));
        text
    });
    Ok(Exit::Done)
}
