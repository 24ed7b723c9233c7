//! Decides which mesh a command uses.
//!
//! Invariant: every command uses `--server` and `--context`, or refuses them. Their variables are
//! set for a whole shell, so a command that has no use for them does not read them.
//!
//! Invariant: a command that is given a token never acts as the local operator. It reaches a mesh only
//! with that token, or is refused.

use std::path::Path;

use kgents_cli_base::given_token::{GivenToken, TOKEN_VARIABLE};
use kgents_cli_base::saved_login::{self, SavedLogin};

use super::Context;
use crate::cli::{
    AuditCommand, CardCommand, CardShowArgs, CheckArgs, Command, FederationCommand, PolicyCommand,
    ReflexCommand, RouterCommand, RoutesArgs,
};
use crate::config::folder::mesh_file;
use crate::config::values::{HttpUrl, Label};
use crate::exit::{Exit, Failure};
use crate::remote::{RemoteArgs, Target};

/// How a command uses a mesh.
#[derive(Clone, Copy)]
enum MeshAccess<'a> {
    /// It calls the mesh.
    Calls,
    /// It reads the data folder of a mesh on this machine.
    DataFolder,
    /// It calls no mesh, for this reason.
    Nothing(&'static str),
    /// `kgents check` with a folder, which it compares with the data folder.
    CheckFolder,
    /// `kgents check` without a folder.
    Check(&'a CheckArgs),
    /// It reads from a cluster, and does not call the mesh.
    Cluster,
    /// It logs in, at this URL if it was given one.
    Login(Option<&'a str>),
    /// It ends the saved login.
    Logout,
}

const LOCAL: MeshAccess<'_> = MeshAccess::Nothing("it works on this machine's files");
const GIVEN_FILE: MeshAccess<'_> = MeshAccess::Nothing("it reads the file or URL that you gave");

/// The mesh that the command line and the environment select.
pub enum Selection {
    /// The local mesh as its operator, if the command needs one.
    Local,
    /// A mesh to connect to before the command runs.
    Connect(Target),
    /// A mesh that the command reaches by itself.
    Pass(Target),
}

/// The match has no wildcard, so that a new command does not compile without a decision.
fn mesh_access<'a>(command: &'a Command, current_dir: &Path) -> MeshAccess<'a> {
    match command {
        Command::Access(_)
        | Command::Agents(_)
        | Command::Approvals(_)
        | Command::Ask(_)
        | Command::Budget(_)
        | Command::Call(_)
        | Command::Compliance(_)
        | Command::Connect(_)
        | Command::Disconnect(_)
        | Command::Federation(FederationCommand::Status)
        | Command::Keys(_)
        | Command::LogLevel { .. }
        | Command::Mcp(_)
        | Command::Pheromones(_)
        | Command::Policy(PolicyCommand::Explain(_) | PolicyCommand::Replay { .. })
        | Command::Proposals(_)
        | Command::Requests(_)
        | Command::Route(_)
        | Command::Sidecars(_)
        | Command::Stats(_)
        | Command::Status(_)
        | Command::Tasks(_)
        | Command::Terrarium(_)
        | Command::Token(_)
        | Command::Ui(_)
        | Command::Why { .. } => MeshAccess::Calls,
        Command::Backup(_)
        | Command::Federation(_)
        | Command::Identity(_)
        | Command::Restore(_)
        | Command::State(_) => MeshAccess::DataFolder,
        Command::App(_)
        | Command::Card(CardCommand::Sign(_))
        | Command::Completions(_)
        | Command::Encoder(_)
        | Command::Init(_)
        | Command::Policy(
            PolicyCommand::Check(_) | PolicyCommand::Fmt { .. } | PolicyCommand::Test(_),
        )
        | Command::Schema(_) => LOCAL,
        Command::Demo(_) | Command::Up(_) => MeshAccess::Nothing("it starts a mesh of its own"),
        Command::Controller(_) | Command::Sidecar(_) => {
            MeshAccess::Nothing("its own options, after its name, select the mesh")
        }
        Command::Audit(command) => of_audit(command),
        Command::Card(CardCommand::Show(card)) => of_card(card, current_dir),
        Command::Card(CardCommand::Verify(args)) => of_card(&args.card, current_dir),
        Command::Reflex(command) => of_reflex(command, current_dir),
        Command::Router(command) => of_router(command),
        Command::Check(args) if args.mesh_dir.is_some() => MeshAccess::CheckFolder,
        Command::Check(args) => MeshAccess::Check(args),
        Command::Inject(args) if args.config.is_some() => {
            MeshAccess::Nothing("--config takes the place of the cluster")
        }
        Command::Inject(_) => MeshAccess::Cluster,
        Command::Login(args) => MeshAccess::Login(args.url.as_ref().map(HttpUrl::get)),
        Command::Logout => MeshAccess::Logout,
    }
}

const fn of_audit(command: &AuditCommand) -> MeshAccess<'static> {
    use AuditCommand as Audit;
    match command {
        Audit::Tail(_) | Audit::Verify(_) | Audit::RotateKey | Audit::Repair { .. } => {
            MeshAccess::DataFolder
        }
        Audit::Search(_)
        | Audit::Tree { .. }
        | Audit::Export(_)
        | Audit::Copy { .. }
        | Audit::Prove { .. } => MeshAccess::Calls,
    }
}

fn of_card(args: &CardShowArgs, current_dir: &Path) -> MeshAccess<'static> {
    if args.served || is_name(&args.card, current_dir) {
        MeshAccess::Calls
    } else {
        GIVEN_FILE
    }
}

fn of_reflex(command: &ReflexCommand, current_dir: &Path) -> MeshAccess<'static> {
    use ReflexCommand as Reflex;
    match command {
        Reflex::List | Reflex::Forget(_) => MeshAccess::Calls,
        Reflex::Explain(args) if is_name(&args.what, current_dir) => MeshAccess::Calls,
        Reflex::Explain(_) => GIVEN_FILE,
        Reflex::Replay(_) => MeshAccess::DataFolder,
        Reflex::New(_) | Reflex::Check(_) | Reflex::Test(_) | Reflex::Build(_) | Reflex::Run(_) => {
            LOCAL
        }
    }
}

fn of_router(command: &RouterCommand) -> MeshAccess<'static> {
    use RouterCommand as Router;
    let has_file = |routes: &RoutesArgs| routes.train.is_some() || routes.cards.is_some();
    let from_file = MeshAccess::Nothing("it takes the agents from the file that you gave");
    match command {
        Router::Eval(args) if has_file(&args.routes) => from_file,
        Router::Fit(args) if has_file(&args.routes) => from_file,
        Router::Lint(args) if args.cards.is_some() => from_file,
        Router::Replay(_) | Router::Forget(_) => MeshAccess::DataFolder,
        Router::Eval(_)
        | Router::Fit(_)
        | Router::Lint(_)
        | Router::Suggest { .. }
        | Router::Model
        | Router::Feedback(_)
        | Router::Teach(_) => MeshAccess::Calls,
    }
}

/// Whether an argument names something in the mesh, and not a file or a URL.
fn is_name(argument: &str, current_dir: &Path) -> bool {
    argument.parse::<Label>().is_ok() && !current_dir.join(argument).is_file()
}

/// Selects the mesh for a command. `variable` reads the environment.
///
/// # Errors
/// If the command cannot use the selected mesh, or the options conflict.
pub fn select(
    command: &Command,
    flags: &RemoteArgs,
    variable: impl Fn(&str) -> Option<String>,
    context: &Context,
) -> Result<Selection, Failure> {
    let data_dir = &context.data_dir;
    let passed = |target: Option<Target>| target.map_or(Selection::Local, Selection::Pass);
    let token = flags.token(&variable);
    // For the commands that send no token.
    let except = |unused: &str, name: &str| {
        variable(name).filter(|_| name != unused && name != TOKEN_VARIABLE)
    };
    // A data folder without a mesh, as in CI, has nothing to keep from the token's holder.
    let check_folder = || match &token {
        Some(token) if !saved_login::is_default(data_dir) => Err(needs_operator(token)),
        _ => Ok(Selection::Local),
    };
    // Refuses a mesh that the command would not use. The other options only add to the choice of one.
    let allow_only = |allowed: &[&str], reason: &str| {
        for option in flags.given().filter(|option| !allowed.contains(option)) {
            let is_redundant = match option {
                "--token-file" => flags.server.is_some() || variable("KGENTS_SERVER").is_some(),
                "--namespace" => flags.context.is_some() || variable("KGENTS_CONTEXT").is_some(),
                _ => false,
            };
            if !is_redundant {
                return Err(refusal(option, reason).hint(format!("run it without {option}")));
            }
            let warning = format!("warning: {option} has no effect on this command: {reason}");
            context.output.note(&warning);
        }
        Ok(())
    };
    match mesh_access(command, &context.environment.current_dir) {
        MeshAccess::Calls => {
            let target = Target::or_logged_in(Target::of(flags, &variable, data_dir)?, data_dir)?;
            Ok(target.map_or(Selection::Local, Selection::Connect))
        }
        MeshAccess::DataFolder => {
            // With a variable too: the user would take the local mesh's data for the remote one's.
            let mut names = ["KGENTS_SERVER", "KGENTS_CONTEXT"].into_iter();
            let set = names.find(|name| variable(name).is_some());
            let given = flags.given().find(|option| *option != "--token-file");
            match given.or(set) {
                Some(option) => Err(refusal(option, "it reads the data folder").hint(format!(
                    "run it without {option} where the mesh runs; in Kubernetes: kubectl -n kgents \
                     exec svc/kgents -- kgents COMMAND"
                ))),
                None => token
                    .as_ref()
                    .map_or(Ok(Selection::Local), |token| Err(needs_operator(token))),
            }
        }
        MeshAccess::Nothing(reason) => {
            allow_only(&[], reason)?;
            // Some of them ask a running mesh, as `policy check` does for the names of its tools.
            let local = Target::of(
                &RemoteArgs::default(),
                |name| variable(name).filter(|_| name == TOKEN_VARIABLE),
                data_dir,
            )?;
            Ok(local.map_or(Selection::Local, Selection::Connect))
        }
        MeshAccess::CheckFolder => {
            allow_only(&[], "it checks the folder that you gave")?;
            check_folder()
        }
        MeshAccess::Check(args) => {
            let mut flags = flags.clone();
            // `check` also takes these two options after its name.
            if args.context.is_some() {
                let mut allowed = Vec::new();
                allowed.extend((args.context == flags.context).then_some("--context"));
                let is_same = args.namespace.is_none() || args.namespace == flags.namespace;
                allowed.extend(is_same.then_some("--namespace"));
                allow_only(&allowed, "the options after its name select the mesh")?;
                flags = RemoteArgs {
                    context: args.context.clone(),
                    namespace: args.namespace.clone().or(flags.namespace),
                    ..RemoteArgs::default()
                };
            }
            let selected = Target::of(&flags, &variable, data_dir)?;
            let is_local = matches!(selected, None | Some(Target::Local { .. }));
            if is_local && mesh_file(&context.environment.current_dir).is_some() {
                return check_folder();
            }
            Target::or_logged_in(selected, data_dir).map(passed)
        }
        MeshAccess::Cluster => {
            let reason = "it reads the sidecar's settings from Kubernetes";
            allow_only(&["--context", "--namespace"], reason)?;
            let flags = RemoteArgs {
                token_file: None,
                ..flags.clone()
            };
            Target::of(&flags, |name| except("KGENTS_SERVER", name), data_dir).map(passed)
        }
        MeshAccess::Login(Some(url)) => {
            let is_same = |server: &&str| server.trim_end_matches('/') == url.trim_end_matches('/');
            let allowed = flags.server.as_deref().filter(is_same).map(|_| "--server");
            allow_only(allowed.as_slice(), "it logs in at the URL after its name")?;
            Ok(Selection::Local)
        }
        MeshAccess::Login(None) => {
            allow_only(&["--server"], "single sign-on needs only the mesh's URL")?;
            let flags = RemoteArgs {
                server: flags.server.clone(),
                ..RemoteArgs::default()
            };
            Target::of(&flags, |name| except("KGENTS_CONTEXT", name), data_dir).map(passed)
        }
        MeshAccess::Logout => {
            allow_only(&["--server"], "it ends the login of `kgents login`")?;
            check_logout(flags, data_dir).map(|()| Selection::Local)
        }
    }
}

/// Fails unless `--server` is absent, or names the mesh of the saved login.
fn check_logout(flags: &RemoteArgs, data_dir: &Path) -> Result<(), Failure> {
    let Some(server) = &flags.server else {
        return Ok(());
    };
    let saved = SavedLogin::read(data_dir)?.map(|login| login.server);
    if saved.as_deref() == Some(server.trim_end_matches('/')) {
        return Ok(());
    }
    let hint = saved.map_or_else(
        || "you are not logged in at any mesh".to_owned(),
        |url| format!("`kgents logout` ends your login at {url}"),
    );
    Err(Failure::new(
        Exit::Usage,
        "USAGE",
        "there is no saved login for that --server",
    )
    .hint(hint))
}

/// Refuses a command that would use the data folder, and so have more rights than its token.
fn needs_operator(token: &GivenToken) -> Failure {
    let option = token.option();
    refusal(
        option,
        "it works on the data folder, with the operator's rights",
    )
    .hint(format!("if you are the operator, run it without {option}"))
}

fn refusal(option: &str, reason: &str) -> Failure {
    let message = format!("this command cannot use {option}: {reason}");
    Failure::new(Exit::Usage, "USAGE", message)
}
