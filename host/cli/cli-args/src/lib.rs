//! The clap definitions of every command, its arguments and its help. Other crates
//! implement the commands.

mod access;
mod add;
mod any_name;
mod approvals;
mod args;
mod audit;
mod backup;
mod card;
mod cluster;
mod compliance;
mod decider;
mod federation;
mod governance;
mod help;
mod keys;
mod login;
mod reflex;
mod router;
mod sidecar;
mod spin;
mod state;
mod stats;
mod tasks;

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, Parser, Subcommand};

pub use access::*;
pub use add::*;
pub use any_name::AnyName;
pub use approvals::*;
pub use args::*;
pub use audit::*;
pub use backup::*;
pub use card::*;
pub use cluster::*;
pub use compliance::*;
pub use decider::DeciderFile;
pub use federation::FederationCommand;
pub use governance::*;
pub use keys::*;
pub use login::*;
pub use reflex::*;
pub use router::*;
pub use sidecar::*;
pub use spin::*;
pub use state::StateCommand;
pub use stats::*;
pub use tasks::*;

use kgents_cli_base::output::{Colour, Format};
use kgents_cli_base::remote::RemoteArgs;

/// An agent mesh with routing and policy decisions in WebAssembly components.
///
/// One process routes each question to an agent that can answer it, authorizes callers with
/// Cedar policies, enforces token budgets, and records everything in a tamper-evident audit
/// trail.
#[derive(Debug, Parser)]
#[command(
    name = "kgents",
    version,
    arg_required_else_help = true,
    after_help = "\
Start here:
  kgents init my-mesh && kgents up my-mesh
Then, in a second terminal:
  kgents call b-gent \"allocate 2000 tokens to translation\"
  kgents ask \"how many tokens does the translation team have left?\"
  kgents agents add URL_OF_AN_AGENT_CARD --allow everyone

A package has the manual in share/kgents/docs, such as /usr/share/kgents/docs.

Exit codes: 0 success, 1 other error, 2 usage error, 3 fallback or no agent found,
4 denied, 5 unavailable."
)]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// The mesh to use, if it is not the local one.
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses the arguments of this process.
    ///
    /// # Errors
    /// If they are invalid, or ask for help or the version. The help groups the commands by task.
    pub fn from_args() -> Result<Self, clap::Error> {
        Self::try_parse().map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                let grouped = help::grouped(Self::command());
                grouped.try_get_matches().err().unwrap_or(error)
            }
            _ => error,
        })
    }

    /// The data folder, if the command line gives one. For `router eval` and `router fit`,
    /// `--data` names a file of questions instead, so they take the data folder from the
    /// environment.
    pub fn data_dir(&self) -> Option<&Path> {
        match &self.command {
            Command::Router(RouterCommand::Eval(_)) => None,
            Command::Router(RouterCommand::Fit(fit)) if fit.questions().is_some() => None,
            _ => self.global.data.as_deref(),
        }
    }
}

/// Options of every command.
#[derive(Clone, Debug, Args)]
pub struct Global {
    /// Output format
    #[arg(
        long,
        short,
        global = true,
        value_enum,
        default_value_t,
        help_heading = "Global options"
    )]
    pub output: Format,
    /// Data folder for the mesh's state and keys [env: KGENTS_DATA] [default: the user's data
    /// folder]
    // Not read through clap's `env`: clap would then show the option in every usage line, as if
    // it were required.
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        help_heading = "Global options"
    )]
    pub data: Option<PathBuf>,
    /// Increase verbosity; repeat for the most detail
    #[arg(long, short, global = true, action = clap::ArgAction::Count, help_heading = "Global options")]
    pub verbose: u8,
    /// When to use colors (respects NO_COLOR)
    #[arg(
        long,
        global = true,
        value_enum,
        default_value_t,
        value_name = "WHEN",
        help_heading = "Global options"
    )]
    pub color: Colour,
}

/// The subcommand.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a mesh folder with default configuration, policies and budget
    ///
    /// Also downloads the sentence encoder (91 MB), unless it is installed. If that fails, as it
    /// does offline, the command still succeeds, and routing uses keywords only.
    #[command(after_help = "Examples:\n  kgents init my-mesh && kgents up my-mesh")]
    Init(InitArgs),
    /// Run a mesh in the foreground
    ///
    /// Without MESH_DIR, uses the current folder if it contains a mesh.yaml, and otherwise the
    /// defaults that `init` writes. The folder is watched for changes while the mesh runs.
    ///
    /// With -f APP, runs a Spin application instead, like `spin up`.
    #[command(
        after_help = "Examples:\n  kgents up my-mesh\n  kgents up my-mesh --init\n  kgents up --listen 127.0.0.1:0 --data /tmp/mesh-data\n  kgents up -f my-app/spin.toml --listen 127.0.0.1:3000"
    )]
    Up(UpArgs),
    /// Run the Kubernetes controller; the Helm chart starts it
    #[command(
        after_help = "Examples:\n  kgents controller --nucleus http://kgents-admin:8421 --token-file token --identity pod-1"
    )]
    Controller(ControllerArgs),
    /// Run a sidecar beside one agent
    ///
    /// The agent calls the mesh at --listen, without a token. Others call it through the sidecar,
    /// over mutual TLS. Without --data, its files are in sidecars/NAME in the data folder.
    #[command(
        after_help = "Examples:\n  kgents sidecar --agent planner --upstream http://127.0.0.1:9999 --server http://127.0.0.1:8420 --join TOKEN"
    )]
    Sidecar(Box<SidecarArgs>),
    /// Show the mesh's sidecars
    #[command(subcommand, after_help = "Examples:\n  kgents sidecars list")]
    Sidecars(SidecarsCommand),
    /// Manage the certificate authority and the identities of sidecars
    #[command(subcommand, after_help = "Examples:\n  kgents identity join planner")]
    Identity(IdentityCommand),
    /// Write the state and the mesh folder of a running or stopped mesh to an archive
    ///
    /// The archive holds the mesh's keys, and the secrets in its mesh folder.
    #[command(
        after_help = "Examples:\n  kgents backup mesh.tar\n  kubectl -n kgents exec svc/kgents -- kgents backup - > mesh.tar"
    )]
    Backup(BackupArgs),
    /// Replace the state of a stopped mesh with a backup
    ///
    /// Checks the archive, shows what will be undone, and asks. Later erasures, revocations,
    /// removals and key rotations stay, and so does an existing mesh folder. The replaced state is
    /// kept in replaced/ in the data folder, without keys and callers' content.
    #[command(
        after_help = "Examples:\n  kgents restore mesh.tar --dry-run\n  kgents restore mesh.tar"
    )]
    Restore(RestoreArgs),
    /// Move a mesh between its data folder and a PostgreSQL database
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents state import --state postgres://kgents@db/kgents --state-key state.key\n  kgents state export"
    )]
    State(StateCommand),
    /// Connect this cluster to others, so that they find and call each other's agents
    #[command(subcommand, after_help = "Examples:\n  kgents federation status")]
    Federation(FederationCommand),
    /// Add the sidecar to the pods of Kubernetes manifests, and print them
    #[command(after_help = "Examples:\n  kgents inject -f deployment.yaml | kubectl apply -f -")]
    Inject(InjectArgs),
    /// Push and pull Spin applications
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents app push registry.example/team/mesh:1.0\n  kgents up -f registry.example/team/mesh:1.0"
    )]
    App(AppCommand),
    /// Run a guided demo on a temporary mesh
    ///
    /// Starts a mesh with real agents, sends it real requests and explains the results. Its
    /// temporary folder is deleted afterwards. Exits with 1 if a step has an unexpected result.
    #[command(after_help = "Examples:\n  kgents demo\n  kgents demo --output json > demo.json")]
    Demo(DemoArgs),
    /// Register, list, show, pause and remove agents
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents agents add http://127.0.0.1:9999/.well-known/agent-card.json --allow everyone"
    )]
    Agents(AgentsCommand),
    /// Verify, sign and inspect agent card signatures
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents card verify planner\n  kgents card sign agent-card.json --key card.key > signed.json"
    )]
    Card(CardCommand),
    /// Show which agent a question would be routed to, without calling it
    ///
    /// Exits with 3 if no agent or only the fallback matches, and with 4 if policy denies you
    /// access to the matching agent.
    #[command(
        after_help = "Examples:\n  kgents route \"how many tokens does the translation team have left?\"\n  kgents route --explain \"who reviews contracts?\""
    )]
    Route(RouteArgs),
    /// Evaluate, tune and train the router, and lint agent cards
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents router eval --data questions.jsonl && kgents router lint"
    )]
    Router(RouterCommand),
    /// Route a question to an agent, and print the answer and the agent's name
    #[command(
        after_help = "Examples:\n  kgents ask \"how many tokens does the translation team have left?\"\n  cat report.txt | kgents ask - --stream"
    )]
    Ask(AskArgs),
    /// Send a message to an agent by name
    #[command(
        after_help = "Examples:\n  kgents call b-gent \"allocate 2000 tokens to translation\"\n  kgents call b-gent allocate --json '{\"operation\": \"allocate\", \"account\": \"translation\", \"tokens\": 2000}'\n  kgents call expenses --task 7f3a \"40 EUR\"\n  kgents call files --tool read --json '{\"path\": \"notes.txt\"}'"
    )]
    Call(CallArgs),
    /// List, show, cancel and wait for your tasks
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents tasks list\n  kgents tasks watch 7f3a"
    )]
    Tasks(TasksCommand),
    /// Stop a request that passes through several agents
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents requests stop evt-2025-12-11-143052-b7d9f0a1c2"
    )]
    Requests(RequestsCommand),
    /// Explain why a request failed, or why an agent got it, and say what to do next
    #[command(
        after_help = "Examples:\n  kgents why\n  kgents why evt-2025-12-11-143052-b7d9f0a1c2"
    )]
    Why {
        /// The ID of an audit event, a trace or a task [default: your last failure]
        #[arg(value_name = "EVENT | TRACE | TASK")]
        id: Option<String>,
    },
    /// Read and verify the audit trail; most subcommands need no running mesh
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents audit verify && kgents audit tail -n 20"
    )]
    Audit(AuditCommand),
    /// Make and check signed reports, erase data subjects, and place legal holds
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents compliance report --start 2025-12-01 --end 2025-12-11"
    )]
    Compliance(ComplianceCommand),
    /// Show agent health, routing, tokens, proposals, cross-cluster traffic and alerts
    #[command(
        after_help = "Examples:\n  kgents status\n  kgents status --all-clusters --output json"
    )]
    Status(StatusArgs),
    /// Sum up calls, failures, latency, tokens and cost over a range of time
    ///
    /// Only model calls have a cost. To see costs, group by user, group, caller or model. Without
    /// the `audit` permission you see only the requests that you began.
    #[command(
        after_help = "Examples:\n  kgents stats --by agent --since 7d\n  kgents stats --by group --since 7d --sort cost\n  kgents stats --by user,model --since 30d --step 1d --format csv > spending.csv"
    )]
    Stats(Box<StatsArgs>),
    /// Show or change the log level of a running mesh
    ///
    /// The nucleus, its standbys and its sidecars follow within seconds. Only an administrator can
    /// change the level.
    #[command(after_help = "Examples:\n  kgents log-level debug\n  kgents log-level default")]
    LogLevel {
        /// error, warn, info, debug or trace; or `default`, for the filter that each process was started with
        level: Option<kgents_logging::LogLevel>,
    },
    /// Watch and operate the mesh in a terminal UI
    #[command(after_help = "Examples:\n  kgents terrarium")]
    Terrarium(StatusArgs),
    /// Open the web console, logged in
    #[command(after_help = "Examples:\n  kgents ui")]
    Ui(UiArgs),
    /// Show budget usage
    #[command(subcommand, after_help = "Examples:\n  kgents budget list")]
    Budget(BudgetCommand),
    /// Grant, show and revoke access to agents, tools and models
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents access grant --group support --agent shop --tools lookup,search"
    )]
    Access(AccessCommand),
    /// Check, format, test, explain and replay policies
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents policy explain --as eve invoke planner"
    )]
    Policy(PolicyCommand),
    /// Propose, review and approve changes to the mesh
    #[command(subcommand, after_help = "Examples:\n  kgents proposals list")]
    Proposals(ProposalsCommand),
    /// Review calls and tool changes that wait for approval
    #[command(subcommand, after_help = "Examples:\n  kgents approvals list")]
    Approvals(ApprovalsCommand),
    /// Print a bearer token (JWT-SVID) for the mesh
    ///
    /// Only the token is written to stdout. Its subject is the local operator unless you pass
    /// --user, --agent or --gateway.
    #[command(
        after_help = "Examples:\n  curl -H \"Authorization: Bearer $(kgents token)\" http://127.0.0.1:8420/v1/agents\n  kgents token --agent planner --ttl 10m"
    )]
    Token(TokenArgs),
    /// Log in to a mesh with single sign-on
    ///
    /// The login is saved in the data folder. Later commands use that mesh, unless the folder has a
    /// mesh of its own; then select it with --server.
    #[command(after_help = "Examples:\n  kgents login https://mesh.example")]
    Login(LoginArgs),
    /// Delete the saved login, and revoke it at the identity provider
    #[command(after_help = "Examples:\n  kgents logout")]
    Logout,
    /// Log in at an MCP server that needs your own account, or list those servers
    #[command(after_help = "Examples:\n  kgents connect\n  kgents connect tickets")]
    Connect(ConnectArgs),
    /// Delete your login at an MCP server
    #[command(after_help = "Examples:\n  kgents disconnect tickets")]
    Disconnect(NameArgs),
    /// Create, list and revoke API keys (long-lived bearer tokens)
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents keys create --user sam --group support"
    )]
    Keys(KeysCommand),
    /// Emit and list pheromones (signals between agents that decay over time)
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents pheromones emit WARNING --target planner --payload '{\"about\": \"rail strike\"}'"
    )]
    Pheromones(PheromonesCommand),
    /// Create, test, build and explain reflexes (event-driven rules that the mesh runs)
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents reflex new quiet-nights --on request\n  kgents reflex test quiet-nights.yaml"
    )]
    Reflex(ReflexCommand),
    /// Expose the mesh to MCP (Model Context Protocol) clients
    #[command(
        subcommand,
        after_help = "Examples:\n  kgents up my-mesh --init    # in a terminal of its own\n  kgents agents add --mcp --name files -- npx -y @modelcontextprotocol/server-filesystem .\n  kgents mcp serve            # prints the settings for a desktop client"
    )]
    Mcp(McpCommand),
    /// Install and check the sentence encoder, which routes questions by meaning
    #[command(subcommand, after_help = "Examples:\n  kgents encoder install")]
    Encoder(ModelCommand),
    /// Diagnose problems with this installation and suggest fixes
    ///
    /// Also loads each decider that mesh.yaml replaces, and runs its contract cases.
    #[command(
        after_help = "Examples:\n  kgents check my-mesh\n  kgents check --decider health=health.wasm"
    )]
    Check(CheckArgs),
    /// Print the JSON Schema of a configuration file, or the REST API's OpenAPI document
    #[command(after_help = "Examples:\n  kgents schema mesh > mesh.schema.json")]
    Schema(SchemaArgs),
    /// Print a shell completion script
    #[command(
        after_help = "Examples:\n  source <(kgents completions bash)\n  kgents completions fish > ~/.config/fish/completions/kgents.fish"
    )]
    Completions(CompletionsArgs),
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_types::caller::CallerName;
    use proptest::prelude::*;
    use std::any::TypeId;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_argument_that_names_a_user_is_parsed_as_a_callers_name() {
        fn check(command: &clap::Command) -> usize {
            let ids = ["user", "caller", "principal", "on_behalf_of", "account"];
            let is_name = |argument: &&clap::Arg| ids.contains(&argument.get_id().as_str());
            let names: Vec<_> = command.get_arguments().filter(is_name).collect();
            for argument in &names {
                let parsed = argument.get_value_parser().type_id();
                assert!(
                    parsed == TypeId::of::<CallerName>() || parsed == TypeId::of::<AnyName>(),
                    "{}: {}",
                    command.get_name(),
                    argument.get_id()
                );
            }
            names.len() + command.get_subcommands().map(check).sum::<usize>()
        }
        assert!(check(&Cli::command()) > 0);
    }

    #[test]
    fn a_question_file_is_not_used_as_the_data_folder() {
        for (line, folder) in [
            ("kgents router eval --data q.jsonl", None),
            ("kgents router fit --data q.jsonl", None),
            ("kgents router lint --data mesh-data", Some("mesh-data")),
        ] {
            let cli = Cli::try_parse_from(line.split(' ')).unwrap();
            assert_eq!(cli.data_dir(), folder.map(Path::new), "{line}");
        }
    }

    #[test]
    fn an_image_has_to_be_a_reference() {
        for (image, is_valid) in [("ghcr.io/acme/rules:1", true), ("bad image: \"x\"", false)] {
            let line = [
                "kgents", "reflex", "build", "a.yaml", "--spin", "d", "--image", image,
            ];
            let message = Cli::try_parse_from(line)
                .err()
                .map(|error| error.to_string());
            assert_eq!(message.is_none(), is_valid, "{message:?}");
            assert!(message.is_none_or(|message| message.contains("--image")));
        }
    }

    #[test]
    fn reflex_build_uses_dash_o_for_the_file_and_still_accepts_output() {
        for (line, format, out) in [
            (
                "reflex build a.yaml -o a.wasm",
                Format::Text,
                Some("a.wasm"),
            ),
            (
                "reflex build a.yaml -o a.wasm --output json",
                Format::Json,
                Some("a.wasm"),
            ),
            ("--output yaml reflex build a.yaml", Format::Yaml, None),
            ("-o json reflex build a.yaml", Format::Json, None),
        ] {
            let line = std::iter::once("kgents").chain(line.split(' '));
            let cli = Cli::try_parse_from(line.clone()).unwrap();
            let Command::Reflex(ReflexCommand::Build(args)) = cli.command else {
                panic!("{line:?}");
            };
            assert_eq!(args.out.as_deref(), out.map(Path::new), "{line:?}");
            assert_eq!(cli.global.output, format, "{line:?}");
        }
        let build = |out: &str| {
            Cli::try_parse_from(["kgents", "reflex", "build", "a.yaml", "-o", out])
                .map_err(|error| error.to_string())
        };
        assert!(build("json").unwrap_err().contains("`--output json`"));
        assert!(build("./json").is_ok());
    }

    #[test]
    fn options_of_a_mesh_and_of_a_spin_application_are_not_mixed() {
        for (line, words) in [
            ("up --component-id web", ["required", "--from <APP>"]),
            (
                "up --runtime-config-file r.toml",
                ["required", "--from <APP>"],
            ),
            ("up --insecure", ["required", "--from <APP>"]),
            ("up -f app --admin 127.0.0.1:1", ["--admin", "--from <APP>"]),
            (
                "up -f app --gateway-only",
                ["--gateway-only", "--from <APP>"],
            ),
            ("up -f app my-mesh", ["MESH_DIR", "--from <APP>"]),
        ] {
            let line = std::iter::once("kgents").chain(line.split(' '));
            let error = Cli::try_parse_from(line).unwrap_err().to_string();
            for word in words {
                assert!(error.contains(word), "no {word} in {error}");
            }
        }
    }

    #[test]
    fn every_command_shows_an_example() {
        fn visit(command: &clap::Command) {
            let help = command
                .get_after_help()
                .map(ToString::to_string)
                .unwrap_or_default();
            assert!(
                help.contains("kgents"),
                "`{}` has no example",
                command.get_name()
            );
            assert!(
                command.get_about().is_some(),
                "`{}` has no description",
                command.get_name()
            );
            command.get_subcommands().for_each(visit);
        }
        visit(&Cli::command());
    }

    #[test]
    fn short_and_long_help_show_the_examples() {
        fn visit(command: &mut clap::Command) {
            let name = command.get_name().to_owned();
            for help in [command.render_help(), command.render_long_help()] {
                let help = help.to_string();
                assert!(help.contains("Examples:\n  "), "`{name}`: {help}");
            }
            // Rendering adds clap's own `help` command.
            let ours = |command: &&mut clap::Command| command.get_name() != "help";
            command.get_subcommands_mut().filter(ours).for_each(visit);
        }
        let mut root = Cli::command();
        root.get_subcommands_mut().for_each(visit);
        assert!(root.render_help().to_string().contains("Start here:"));
    }

    #[test]
    fn no_argument_is_read_from_the_environment_by_clap() {
        fn visit(command: &clap::Command) {
            for argument in command.get_arguments() {
                // These have no other source to take precedence over, and pods get them that way.
                let id = argument.get_id().as_str();
                let is_of_a_replica = ["state", "state_key", "advertise"].contains(&id);
                assert!(argument.get_env().is_none() || is_of_a_replica, "{id}");
            }
            // `sidecar` shares its flags with `kgents-sidecar`, which containers configure
            // through environment variables.
            command
                .get_subcommands()
                .filter(|one| one.get_name() != "sidecar")
                .for_each(visit);
        }
        visit(&Cli::command());
        let help = Cli::command().render_help().to_string();
        assert!(help.contains("KGENTS_DATA"), "{help}");
    }

    #[test]
    fn every_example_parses() {
        fn visit(command: &clap::Command, seen: &mut usize) {
            let help = command
                .get_after_help()
                .map(ToString::to_string)
                .unwrap_or_default();
            for line in help
                .lines()
                .filter(|line| line.trim_start().starts_with("kgents "))
            {
                for part in line.split("&&") {
                    let words = words(part.split(['>', '#', '|', '&']).next().unwrap());
                    Cli::try_parse_from(&words)
                        .unwrap_or_else(|error| panic!("{words:?}: {error}"));
                    *seen += 1;
                }
            }
            command
                .get_subcommands()
                .for_each(|command| visit(command, seen));
        }
        let mut seen = 0;
        visit(&Cli::command(), &mut seen);
        assert!(seen > 20, "{seen}");
    }

    /// Splits a line like a shell, with just enough quoting support for the examples.
    fn words(line: &str) -> Vec<String> {
        let mut words = Vec::new();
        let mut word = String::new();
        let mut quote = None;
        for letter in line.chars() {
            match (letter, quote) {
                (c, Some(open)) if c == open => quote = None,
                ('"' | '\'', None) => quote = Some(letter),
                (' ', None) => {
                    if !word.is_empty() {
                        words.push(std::mem::take(&mut word));
                    }
                }
                _ => word.push(letter),
            }
        }
        words.extend((!word.is_empty()).then_some(word));
        words
    }

    proptest! {
        #[test]
        fn no_arguments_make_the_parser_panic(words in proptest::collection::vec("[a-z-]{0,10}|up|call|agents|--[a-z]{1,6}", 0..6)) {
            let _ = Cli::try_parse_from(std::iter::once("kgents".to_owned()).chain(words));
        }
    }
}
