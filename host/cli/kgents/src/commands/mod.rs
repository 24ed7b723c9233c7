//! Command implementations. Each takes parsed arguments, prints a result and returns an exit
//! code.

pub mod app;
mod approvals;
mod audit;
mod backup;
mod budget;
mod card;
mod check;
mod compliance;
pub mod controller;
mod federation;
mod identity;
pub mod init;
mod inject;
mod keys;
mod log_level;
mod mcp;
mod pheromones;
mod policy;
mod proposals;
mod replacements;
mod requests;
mod state;
mod stats;
mod status;

mod progress;
mod reflex;
mod router;
mod schema;
pub mod sidecars;
pub mod spin_up;
pub mod target;
mod token;

use std::path::Path;

use kgents_agent_commands::{
    access, agents, ask, connect, language_model, login, model, route, tasks, ui,
};
pub use kgents_cli_base::Context;
pub use kgents_cli_base::exit::failure_of;

use crate::cli::{Command, ComplianceCommand};
use crate::config::Problems;
use crate::exit::{Exit, Failure};
use crate::output::Format;
use target::Selection;

/// Runs any command but `up`, `controller` and `sidecar`, on the selected mesh.
pub async fn run(
    command: Command,
    mut context: Context,
    selection: Selection,
) -> Result<Exit, Failure> {
    warn_of_unused_format(&command, &context);
    let target = match selection {
        Selection::Local => {
            tracing::debug!(data_dir = %context.data_dir.display(), "using the local data folder");
            None
        }
        Selection::Connect(target) => {
            tracing::debug!("using a remote mesh");
            context.remote = Some(Box::pin(target.connect()).await?);
            None
        }
        Selection::Pass(target) => Some(target),
    };
    let context = &context;
    match command {
        Command::Init(args) => init::run(&args, context).await,
        Command::Up(_) | Command::Controller(_) | Command::Sidecar(_) => Err(Failure::new(
            Exit::Failed,
            "UP",
            "internal error: `up` must be handled before other commands",
        )),
        // Boxed because its future is large.
        Command::Demo(args) => {
            Box::pin(kgents_demo::run(
                &args,
                kgents_mesh::suite::DEMO_REFLEX,
                context,
            ))
            .await
        }
        Command::App(command) => app::run(command, context).await,
        Command::Agents(command) => agents::run(command, context).await,
        Command::Card(command) => card::run(command, context).await,
        Command::Route(args) => route::run(&args, context).await,
        Command::Router(command) => router::run(command, context).await,
        Command::Ask(args) => ask::ask(&args, context).await,
        Command::Call(args) => ask::call(&args, context).await,
        Command::Tasks(command) => tasks::run(command, context).await,
        Command::Why { id } => requests::why(id, context).await,
        Command::Requests(command) => requests::run(command, context).await,
        Command::Audit(command) => audit::run(command, context).await,
        Command::Sidecars(command) => sidecars::list(&command, context).await,
        Command::Identity(command) => identity::run(command, context),
        Command::Backup(args) => backup::back_up(&args, context),
        Command::Restore(args) => backup::restore(&args, context),
        Command::State(command) => state::run(command, context),
        Command::Federation(command) => federation::run(command, context).await,
        Command::Compliance(command) => compliance::run(command, context).await,
        Command::Status(args) => status::show(&args, context).await,
        Command::LogLevel { level } => log_level::run(level, context).await,
        Command::Stats(args) => stats::run(*args, context).await,
        Command::Terrarium(args) => status::terrarium(&args, context).await,
        Command::Ui(args) => ui::run(&args, context).await,
        Command::Budget(command) => budget::run(command, context).await,
        Command::Policy(command) => policy::run(command, context).await,
        Command::Proposals(command) => proposals::run(command, context).await,
        Command::Approvals(command) => approvals::run(command, context).await,
        Command::Inject(args) => inject::run(&args, context, target).await,
        Command::Token(args) => token::run(&args, context),
        Command::Login(args) => login::login(&args, context, target).await,
        Command::Logout => login::logout(context).await,
        Command::Connect(args) => connect::connect(&args, context).await,
        Command::Disconnect(args) => connect::disconnect(&args, context).await,
        Command::Keys(command) => keys::run(command, context).await,
        Command::Access(command) => access::run(command, context).await,
        Command::Pheromones(command) => pheromones::run(command, context).await,
        Command::Reflex(command) => reflex::run(command, context).await,
        Command::Mcp(command) => mcp::run(command, context).await,
        Command::Encoder(command) => model::run(command, context).await,
        Command::Check(args) => check::run(args, context, target).await,
        Command::Schema(args) => schema::schema(&args, context),
        Command::Completions(args) => schema::completions(&args, context),
    }
}

/// Warns of `--output` for a command that prints a document in another format. Scripts pass it to
/// every command, and it still formats an error.
fn warn_of_unused_format(command: &Command, context: &Context) {
    let reason = match command {
        _ if context.output.format == Format::Text => return,
        Command::Completions(_) => "this command prints a shell script",
        Command::Stats(args) if args.format.is_some() => "--format sets the format",
        Command::Compliance(ComplianceCommand::Report(args)) if args.format.is_some() => {
            "--format sets the format"
        }
        _ => return,
    };
    let warning = format!("warning: --output applies only to errors here: {reason}");
    context.output.note(&warning);
}

/// Reads a text file that an argument names, in any supported encoding.
fn read_text(file: &Path, context: &Context) -> Result<String, Failure> {
    crate::config::files::text_of(&context.environment.current_dir, file).map_err(|mistakes| {
        Failure::new(
            Exit::Usage,
            "USAGE",
            Problems::Mistakes(mistakes).to_string(),
        )
    })
}

/// Returns the failure for a history `folder` that has no readable records of the kind `what`.
fn no_history(folder: &Path, what: &str, is_damaged: bool) -> Failure {
    let shown = folder.display();
    if is_damaged {
        let message = format!("`{shown}` is damaged: it contains no readable {what}");
        return Failure::new(Exit::Failed, "HISTORY_DAMAGED", message).hint(
            "stop the mesh and move these files away to start a new history, or choose another \
             data folder with --data DIR",
        );
    }
    let message = format!("`{shown}` has no {what}");
    Failure::new(Exit::Failed, "NO_HISTORY", message).hint(
        "a running mesh records history unless `history.days` in mesh.yaml is 0; --data DIR \
         selects another data folder",
    )
}
