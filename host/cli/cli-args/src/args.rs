//! Arguments of the commands that have no module of their own.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::{AddArgs, DeciderFile, SpinArgs, decider};
use kgents_config::values::{Address, Label};
use kgents_types::caller::CallerName;

/// `kgents init`
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The mesh folder; created if it does not exist
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    pub force: bool,
    /// Do not download the sentence encoder [env: KGENTS_NO_ENCODER=1, HF_HUB_OFFLINE=1]
    #[arg(long)]
    pub no_encoder: bool,
}

/// `kgents up`
#[derive(Clone, Debug, Args)]
pub struct UpArgs {
    /// The mesh folder
    #[arg(value_name = "MESH_DIR")]
    pub mesh_dir: Option<PathBuf>,
    /// Run `kgents init MESH_DIR` first, unless the folder has a mesh.yaml
    #[arg(long, requires = "mesh_dir", conflicts_with = "from")]
    pub init: bool,
    /// With --init: do not download the sentence encoder
    #[arg(long, requires = "init")]
    pub no_encoder: bool,
    /// Listen address for callers; port 0 picks a free port [default: from mesh.yaml]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<Address>,
    /// Admin listen address, which serves /metrics [default: from mesh.yaml]
    #[arg(long, value_name = "ADDR", conflicts_with = "from")]
    pub admin: Option<Address>,
    /// Run the gateway and the deciders as a Spin application: on Spin if it is on the PATH, else
    /// on the kgents runtime
    #[arg(long = "spin", conflicts_with_all = ["from", "gateway_only"])]
    pub is_suite: bool,
    /// With --spin: where sidecars and other replicas reach the nucleus [default: a free local port]
    #[arg(long, value_name = "ADDR", requires = "is_suite")]
    pub nucleus_listen: Option<Address>,
    /// Serve only gateways that you run yourself, and print the variables that they need
    #[arg(long, conflicts_with = "from")]
    pub gateway_only: bool,
    /// With --gateway-only: write the variables to this file instead. Spin reads `.env` in the
    /// current folder
    #[arg(long, value_name = "FILE", requires = "gateway_only")]
    pub env_file: Option<PathBuf>,
    /// Take over a data folder that belongs to another mesh folder. That mesh's keys and tokens then
    /// work in this one
    #[arg(long, conflicts_with = "from")]
    pub adopt_data: bool,
    /// With a database: replace the stored configuration with this mesh folder, once this replica
    /// is the leader
    #[arg(long, conflicts_with = "from")]
    pub adopt_folder: bool,
    /// The database for the state.
    #[command(flatten)]
    pub state: StateArgs,
    /// With a database: the IP address at which other replicas reach this one [default: the listen
    /// address, or else the one from which it reaches the database]
    #[arg(long, value_name = "IP", env = "KGENTS_ADVERTISE")]
    pub advertise: Option<std::net::IpAddr>,
    /// Log format
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    pub log: LogFormat,
    /// Options of a Spin application.
    #[command(flatten)]
    pub spin: SpinArgs,
}

/// A database for the state of a mesh. It may hold a password, which `Debug` leaves out.
#[derive(Clone, Default, Args)]
pub struct StateArgs {
    /// Keep the state in PostgreSQL, so that several replicas can run:
    /// postgres://USER:PASSWORD@HOST[:PORT][,HOST…]/DATABASE
    #[arg(
        long,
        value_name = "URL",
        env = "KGENTS_STATE",
        hide_env_values = true,
        requires = "state_key"
    )]
    pub state: Option<String>,
    /// The file with the key that encrypts the state in the database; the same for all replicas
    #[arg(
        long,
        value_name = "FILE",
        env = "KGENTS_STATE_KEY",
        requires = "state"
    )]
    pub state_key: Option<PathBuf>,
}

impl std::fmt::Debug for StateArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateArgs")
            .field("state_key", &self.state_key)
            .finish_non_exhaustive()
    }
}

/// Log format
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    #[default]
    Auto,
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// `kgents demo`
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Keep the demo's folder (mesh folder, audit trail and log)
    #[arg(long)]
    pub keep: bool,
    /// Listen address of the demo mesh [default: a free local port]
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<Address>,
    /// Only serve the demo's calculator agent at --listen, as a sample A2A agent
    #[arg(long, requires = "listen", conflicts_with = "keep")]
    pub agent: bool,
    /// Show two agents that call each other through sidecars, also while the nucleus is stopped
    #[arg(long, conflicts_with = "agent")]
    pub sidecars: bool,
    /// Show a federation of this many clusters, with a partition
    #[arg(long, value_name = "N", conflicts_with_all = ["agent", "sidecars", "listen"], value_parser = clap::value_parser!(u8).range(3..=8))]
    pub clusters: Option<u8>,
    /// Run the gateway and the deciders as a Spin application, as `kgents up --spin` does
    #[arg(long, conflicts_with_all = ["agent", "sidecars", "clusters", "live"])]
    pub spin: bool,
    /// Keep three clusters running with traffic and a generated week of history, for `kgents ui` and `kgents terrarium`
    #[arg(long, conflicts_with_all = ["agent", "sidecars", "listen", "clusters"])]
    pub live: bool,
}

/// `kgents agents …`
#[derive(Debug, Subcommand)]
pub enum AgentsCommand {
    /// Register an agent from a URL, a card file or an MCP client's configuration
    ///
    /// A card file contains A2A cards or a2a.kgents.io/v1 AgentCards, in YAML or JSON. Each
    /// server in the MCP configuration of Claude Desktop, Cursor or VS Code is imported as one
    /// agent. Programs, and agents with credentials, --call-timeout, --ca-file or --forward-header, are
    /// saved as files in agents/ in the mesh folder.
    #[command(
        after_help = "Examples:\n  kgents agents add http://127.0.0.1:9999 --allow everyone\n  kgents agents add planner.yaml --url http://127.0.0.1:9999/\n  kgents agents add https://planner.example --bearer-file planner.token\n  kgents agents add https://planner.internal --ca-file ca.pem --call-timeout 5m\n  kgents agents add .vscode/mcp.json\n  kgents agents add --mcp https://tools.example/mcp\n  kgents agents add --mcp --name files -- npx -y @modelcontextprotocol/server-filesystem /data"
    )]
    Add(Box<AddArgs>),
    /// List the agents you are allowed to see
    ///
    /// Once an agent has had calls, the list also has the calls a minute, the success rate and the
    /// latency of the last five minutes, and the last failure.
    #[command(after_help = "Examples:\n  kgents agents list --output json")]
    List,
    /// Show an agent's skills, endpoints, health and calls
    #[command(after_help = "Examples:\n  kgents agents show b-gent")]
    Show(NameArgs),
    /// Stop sending new calls to an agent
    ///
    /// Questions go to an equivalent agent, and new messages and tool calls by name are refused.
    /// The agent's tasks go on.
    #[command(after_help = "Examples:\n  kgents agents pause planner")]
    Pause(NameArgs),
    /// Send calls to a paused or ejected agent again
    #[command(after_help = "Examples:\n  kgents agents resume planner")]
    Resume(NameArgs),
    /// Restart an MCP server that the mesh runs as a program
    ///
    /// Waits until the new process has listed its tools.
    #[command(after_help = "Examples:\n  kgents agents restart files")]
    Restart(NameArgs),
    /// Remove an agent from the mesh
    ///
    /// Its grants, API keys, sidecars' identity, pinned tools, approvals, tasks and routing feedback
    /// end with it. If its card file or AgentCard was deleted, this releases the name.
    #[command(after_help = "Examples:\n  kgents agents remove planner\n  \
                            kgents agents remove planner --keep-access")]
    Remove(crate::RemoveArgs),
}

/// An agent by name.
#[derive(Debug, Args)]
pub struct NameArgs {
    /// The agent's name in this mesh
    pub name: Label,
}

/// `kgents route`
#[derive(Debug, Args)]
pub struct RouteArgs {
    /// The question, with or without quotes; `-` reads it from stdin
    #[arg(required = true)]
    pub text: Vec<String>,
    /// Conversation ID (A2A contextId); routing prefers the agent that already answered in that
    /// conversation
    #[arg(long, value_name = "ID")]
    pub context: Option<String>,
    /// Show the result of each routing stage (`rungs` in JSON), the runners-up, and what would
    /// have changed the decision (`otherwise`)
    #[arg(long)]
    pub explain: bool,
    /// A label for the request's data, such as eu-personal, that policies can match on
    #[arg(long, value_name = "CLASS")]
    pub data_class: Option<Label>,
}

/// `kgents ask`
#[derive(Debug, Args)]
pub struct AskArgs {
    /// The question, with or without quotes; `-` reads it from stdin
    #[arg(required = true)]
    pub text: Vec<String>,
    /// Stream the answer as it arrives
    #[arg(long)]
    pub stream: bool,
    /// If the task is still running, print its ID instead of waiting
    #[arg(long)]
    pub no_wait: bool,
    /// A label for the request's data, such as eu-personal, that policies can match on
    #[arg(long, value_name = "CLASS")]
    pub data_class: Option<Label>,
    /// Have this model fill in the arguments, if the question goes to an MCP tool that needs them
    #[arg(long, value_name = "MODEL")]
    pub model: Option<String>,
    /// With --model: run a tool that is not read-only without asking
    #[arg(long, requires = "model")]
    pub yes: bool,
}

/// `kgents call`
#[derive(Debug, Args)]
pub struct CallArgs {
    /// The agent's name in this mesh
    pub agent: Label,
    /// The message, with or without quotes; `-` reads it from stdin
    #[arg(required_unless_present = "tool")]
    pub text: Vec<String>,
    /// Reply to this task, which waits for input
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub task: Option<String>,
    /// Call this tool of an MCP server, with the arguments in --json
    #[arg(long, allow_hyphen_values = true, conflicts_with_all = ["text", "task"])]
    pub tool: Option<String>,
    /// Attach this JSON as a data part; with --tool, the tool's arguments
    #[arg(long, value_name = "JSON", value_parser = json)]
    pub json: Option<Box<serde_json::value::RawValue>>,
    /// Stream the answer as it arrives
    #[arg(long)]
    pub stream: bool,
    /// If the task is still running, print its ID instead of waiting
    #[arg(long)]
    pub no_wait: bool,
    /// A label for the request's data, such as eu-personal, that policies can match on
    #[arg(long, value_name = "CLASS")]
    pub data_class: Option<Label>,
}

/// `kgents token`
#[derive(Debug, Args)]
pub struct TokenArgs {
    /// Issue the token for this user [default: you]
    #[arg(long, value_name = "NAME", group = "subject")]
    pub user: Option<CallerName>,
    /// Issue the token for this agent
    #[arg(long, value_name = "NAME", group = "subject")]
    pub agent: Option<CallerName>,
    /// Issue the token for this gateway
    #[arg(long, value_name = "NAME", group = "subject")]
    pub gateway: Option<CallerName>,
    /// A group that policies see the caller in; repeatable
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Token audience [default: the trust domain, which every listener accepts]
    #[arg(long)]
    pub audience: Option<String>,
    /// Token lifetime, at most one day; `kgents keys create` makes longer-lived keys
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub ttl: Duration,
}

/// `kgents pheromones …`
#[derive(Debug, Subcommand)]
pub enum PheromonesCommand {
    /// List active pheromones, strongest first
    #[command(
        after_help = "Examples:\n  kgents pheromones list --type WARNING --min-intensity 0.5"
    )]
    List(PheromoneListArgs),
    /// Emit a pheromone
    #[command(
        after_help = "Examples:\n  kgents pheromones emit WARNING --intensity 0.9 --target planner --payload '{\"about\": \"rail strike\"}'"
    )]
    Emit(EmitArgs),
    /// Withdraw a pheromone before it has decayed
    #[command(after_help = "Examples:\n  kgents pheromones withdraw 12")]
    Withdraw {
        /// The pheromone's ID
        id: String,
    },
}

/// `kgents pheromones list`
#[derive(Debug, Args)]
pub struct PheromoneListArgs {
    /// Filter by type
    #[arg(long = "type", value_name = "TYPE")]
    pub kind: Option<String>,
    /// List only pheromones that target this agent, and broadcasts
    #[arg(long, value_name = "AGENT")]
    pub target: Option<String>,
    /// Minimum intensity, 0 to 1
    #[arg(long, value_name = "SHARE", value_parser = share)]
    pub min_intensity: Option<f64>,
    /// Maximum number of pheromones to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
}

/// `kgents pheromones emit`
#[derive(Debug, Args)]
pub struct EmitArgs {
    /// Pheromone type: METAPHOR, WARNING, MEMORY, NARRATIVE, OPPORTUNITY, SCARCITY, CAPABILITY,
    /// STATE, TEST, INTENT, DREAM, CHAOS
    #[arg(value_name = "TYPE")]
    pub kind: String,
    /// Initial intensity, 0 to 1 [default: 1]
    #[arg(long, value_name = "SHARE", value_parser = share)]
    pub intensity: Option<f64>,
    /// Half-life of the intensity, in minutes [default: 10]
    #[arg(long, value_name = "MINUTES")]
    pub half_life_minutes: Option<f64>,
    /// Target agent [default: all]
    #[arg(long, value_name = "AGENT")]
    pub target: Option<String>,
    /// Expire after this many seconds, regardless of intensity
    #[arg(long, value_name = "SECONDS")]
    pub ttl_seconds: Option<f64>,
    /// JSON payload, at most 64 KiB
    #[arg(long, value_name = "JSON", value_parser = json)]
    pub payload: Option<Box<serde_json::value::RawValue>>,
}

/// `kgents mcp`
#[derive(Debug, Subcommand)]
pub enum McpCommand {
    /// Serve the running mesh over stdio; without --stdio, print its MCP URL and a client
    /// configuration
    #[command(
        after_help = "Examples:\n  kgents mcp serve --stdio\n  kgents mcp serve --stdio --tools search\n  kgents mcp serve"
    )]
    Serve(McpServeArgs),
}

/// `kgents mcp serve`
#[derive(Debug, Args)]
pub struct McpServeArgs {
    /// Use the stdio transport; exits when stdin closes
    #[arg(long)]
    pub stdio: bool,
    /// How to offer tools [default: list every tool]
    #[arg(long, value_name = "MODE")]
    pub tools: Option<ToolsMode>,
}

/// `kgents mcp serve --tools`
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ToolsMode {
    /// List only kgents_find_tools and kgents_call_tool, which find and call the others
    Search,
}

/// `kgents encoder …`
#[derive(Debug, Subcommand)]
pub enum ModelCommand {
    /// Download the sentence encoder from Hugging Face, verify its digest and pack it into the
    /// cache folder
    #[command(
        after_help = "Examples:\n  kgents encoder install\n  kgents encoder install --from ./all-MiniLM-L6-v2    # no network"
    )]
    Install(ModelInstallArgs),
    /// Check that the sentence encoder is installed and intact
    #[command(after_help = "Examples:\n  kgents encoder status --output json")]
    Status,
}

/// `kgents encoder install`
#[derive(Debug, Args)]
pub struct ModelInstallArgs {
    /// Install paraphrase-multilingual-MiniLM-L12-v2 (a 480 MB download) instead of the English
    /// encoder. A mesh uses the one that was installed last
    #[arg(long)]
    pub multilingual: bool,
    /// Install from a folder with model.safetensors and vocab.txt (multilingual: tokenizer.json)
    /// instead of downloading
    #[arg(long, value_name = "DIR")]
    pub from: Option<PathBuf>,
}

/// `kgents check`
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The mesh folder [default: the running mesh's, else the current folder, else that of the last start]
    #[arg(value_name = "MESH_DIR")]
    pub mesh_dir: Option<PathBuf>,
    /// Test this component as the decider NAME, instead of the one in mesh.yaml; repeatable
    #[arg(long, value_name = "NAME=FILE", value_parser = decider::any)]
    pub decider: Vec<DeciderFile>,
    /// Check the installation in this context of the kubeconfig instead
    #[arg(long, value_name = "NAME", conflicts_with = "mesh_dir")]
    pub context: Option<String>,
    /// The mesh's namespace in that cluster [default: kgents]
    #[arg(long, value_name = "NAME", requires = "context")]
    pub namespace: Option<String>,
}

/// `kgents schema`
#[derive(Debug, Args)]
pub struct SchemaArgs {
    /// The schema to print
    #[arg(value_enum)]
    pub which: SchemaName,
}

/// The published schemas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SchemaName {
    /// mesh.yaml
    Mesh,
    /// agents/*.yaml
    AgentCard,
    /// budgets/*.yaml
    Budget,
    /// policies/*.yaml
    Policy,
    /// pheromones/*.yaml
    Pheromone,
    /// The Kubernetes CRDs, for `kubectl apply -f -`
    Crds,
    /// routing/*.yaml
    RoutingExamples,
    /// reflexes/*.yaml
    Reflex,
    /// The candidate configuration for `kgents router replay`
    Candidate,
    /// The REST API, as an OpenAPI document
    Openapi,
}

/// `kgents completions`
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell to generate completions for
    #[arg(value_enum)]
    pub shell: clap_complete::Shell,
}

fn json(text: &str) -> Result<Box<serde_json::value::RawValue>, String> {
    serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
}

fn share(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("must be a number from 0 to 1".to_owned()),
    }
}
