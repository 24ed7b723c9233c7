//! `kgents state import` and `kgents state export`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kgents_backup::Error;
use kgents_backup::transfer::{self, Source, Transfer};
use kgents_cli_args::{StateArgs, StateCommand};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::one_line;
use kgents_storage_backend::postgres::Settings;
use serde_json::json;

use super::Context;

/// Runs `kgents state`.
pub fn run(command: StateCommand, context: &Context) -> Result<Exit, Failure> {
    let data_dir = &context.data_dir;
    let (done, next) = match command {
        StateCommand::Import(database) => {
            let settings = settings(database).ok_or_else(|| {
                Failure::new(Exit::Usage, "USAGE", "an import needs a database")
                    .hint("pass --state URL and --state-key FILE")
            })?;
            let next = "The mesh is now in the database. Start it with `kgents up`.";
            (transfer::import(data_dir, &settings), next)
        }
        StateCommand::Export { database, keep } => {
            let settings = settings(database);
            let source = Source {
                settings: settings.as_ref(),
                is_kept: keep,
            };
            let next = if keep {
                "The data folder now holds a copy, and the database is still active. Never run \
                     both: they would sign different audit trails with one key, and each would \
                     spend the whole budget."
            } else {
                "The mesh is now in the data folder. Start it with `kgents up`, without \
                     --state and KGENTS_STATE. Drop the database when you no longer need it."
            };
            (transfer::export(data_dir, source), next)
        }
    };
    show(&done.map_err(failure)?, next, context);
    Ok(Exit::Done)
}

fn settings(args: StateArgs) -> Option<Settings> {
    Some(Settings {
        url: args.state?,
        key_file: args.state_key?,
    })
}

fn show(done: &Transfer, next: &str, context: &Context) {
    let head = done.trail.head.as_ref();
    let unsigned = done.trail.unsigned;
    let records = head.map_or(0, |head| head.size);
    let root = head.map(|head| BASE64.encode(head.root));
    let replaced = done.replaced.as_ref().map(|dir| dir.display().to_string());
    let mut summary = format!("Copied and verified the state, with {records} audit records");
    summary.extend(root.iter().map(|root| format!(" under the root {root}")));
    if unsigned > 0 {
        summary.push_str(&format!(", and {unsigned} that the next start signs"));
    }
    let mut lines = vec![format!("{summary}."), next.to_owned()];
    lines.extend(replaced.iter().map(|dir| {
        let dir = one_line(dir);
        format!(
            "The old state is in `{dir}`, without its keys. Delete it when you no longer need it."
        )
    }));
    let files = Vec::from_iter(done.mesh_files.iter().map(|it| it.display().to_string()));
    if !files.is_empty() {
        let names = one_line(&files.join(", "));
        let aside = transfer::REPLACED_MESH_FILES;
        lines.push(format!(
            "These files now match the stored configuration: {names}. Their earlier versions are in \
             `{aside}` of the data folder."
        ));
    }
    let shown = json!({
        "records": records, "root": root, "unsigned": unsigned, "replaced": replaced,
        "mesh_files": files,
    });
    context.output.show(&shown, |_| lines.join("\n"));
}

/// Converts the error of a backup, restore, import or export.
pub fn failure(error: Error) -> Failure {
    let exit = match error {
        Error::State(kgents_storage_backend::Error::Database(_)) => Exit::Unavailable,
        Error::NotLinked(_) => Exit::Usage,
        _ => Exit::Failed,
    };
    Failure {
        hint: error.hint().map(str::to_owned),
        ..Failure::new(exit, error.code(), one_line(&error.to_string()))
    }
}
