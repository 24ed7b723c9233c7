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
mod token;

use std::path::Path;

use kgents_agent_commands::{
    access, agents, ask, connect, language_model, login, model, route, tasks, ui,
};
pub use kgents_cli_base::Context;
pub use kgents_cli_base::exit::failure_of;

use crate::cli::Command;
use crate::config::Problems;
use crate::exit::{Exit, Failure};
use crate::remote::Target;

/// How a command uses a mesh, which decides whether it can use a remote one.
pub enum MeshAccess {
    /// It calls the mesh.
    Remote,
    /// It reads the data folder of a mesh on this machine.
    DataFolder,
    /// It needs no running mesh.
    Nothing,
}

/// Returns how `command` uses a mesh.
pub const fn mesh_access(command: &Command) -> MeshAccess {
    use crate::cli::AuditCommand as Audit;
    use crate::cli::{PolicyCommand as Policy, ReflexCommand as Reflex, RouterCommand as Router};
    match command {
        Command::Federation(crate::cli::FederationCommand::Status) => MeshAccess::Remote,
        Command::Audit(Audit::Tail(_) | Audit::Verify(_) | Audit::RotateKey)
        | Command::Federation(_)
        | Command::Identity(_)
        | Command::Backup(_)
        | Command::Restore(_)
        | Command::State(_)
        | Command::Router(Router::Replay(_) | Router::Forget(_))
        | Command::Reflex(Reflex::Replay(_)) => MeshAccess::DataFolder,
        Command::Router(Router::Eval(_) | Router::Fit(_))
        | Command::Policy(Policy::Check(_) | Policy::Fmt { .. } | Policy::Test(_))
        | Command::Card(crate::cli::CardCommand::Sign(_)) => MeshAccess::Nothing,
        Command::Agents(_)
        | Command::Audit(_)
        | Command::Compliance(_)
        | Command::Status(_)
        | Command::Stats(_)
        | Command::LogLevel { .. }
        | Command::Terrarium(_)
        | Command::Ui(_)
        | Command::Budget(_)
        | Command::Policy(_)
        | Command::Proposals(_)
        | Command::Approvals(_)
        | Command::Card(_)
        | Command::Route(_)
        | Command::Router(_)
        | Command::Ask(_)
        | Command::Call(_)
        | Command::Tasks(_)
        | Command::Requests(_)
        | Command::Why { .. }
        | Command::Sidecars(_)
        | Command::Token(_)
        | Command::Keys(_)
        | Command::Connect(_)
        | Command::Disconnect(_)
        | Command::Access(_)
        | Command::Pheromones(_)
        | Command::Reflex(Reflex::Explain(_) | Reflex::Forget(_))
        | Command::Mcp(_) => MeshAccess::Remote,
        _ => MeshAccess::Nothing,
    }
}

/// Runs any command but `up`, `controller` and `sidecar`, on the local mesh or on `target`.
pub async fn run(
    command: Command,
    mut context: Context,
    target: Option<Target>,
) -> Result<Exit, Failure> {
    match (mesh_access(&command), target.clone()) {
        (MeshAccess::Remote, selected) => {
            if let Some(target) = Target::or_logged_in(selected, &context.data_dir)? {
                context.remote = Some(Box::pin(target.connect()).await?);
            }
        }
        (MeshAccess::DataFolder, Some(_)) => {
            let message = "this command reads the data folder, so it cannot use a remote mesh";
            return Err(Failure::new(Exit::Usage, "USAGE", message)
                .hint("run it there: kubectl -n kgents exec svc/kgents -- kgents COMMAND"));
        }
        _ => {}
    }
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
