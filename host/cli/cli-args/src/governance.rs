//! The arguments for budgets, policies, proposals and status.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use kgents_types::caller::CallerName;

use crate::{AnyName, DeciderFile, decider};

/// `kgents budget …`
#[derive(Debug, Subcommand)]
pub enum BudgetCommand {
    /// List the budgets, with their usage, burn rate and projection
    #[command(after_help = "Examples:\n  kgents budget list")]
    List,
    /// Show one budget, with its top consumers and its model calls
    #[command(
        after_help = "Examples:\n  kgents budget show mesh\n  kgents budget show mesh --by model"
    )]
    Show {
        /// The account, or its user's name or email address
        account: AnyName,
        /// Group the model calls by one column
        #[arg(long, value_name = "COLUMN")]
        by: Option<BudgetGrouping>,
    },
}

/// `kgents budget show --by`
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum BudgetGrouping {
    /// One row for each caller
    Caller,
    /// One row for each model
    Model,
    /// One row for each provider
    Provider,
}

/// `kgents policy …`
#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Validate the policies of a mesh folder, and warn of common mistakes
    #[command(after_help = "Examples:\n  kgents policy check my-mesh")]
    Check(FolderArgs),
    /// Format the .cedar files of a mesh folder
    #[command(after_help = "Examples:\n  kgents policy fmt my-mesh --check")]
    Fmt {
        /// The folder.
        #[command(flatten)]
        folder: FolderArgs,
        /// Change nothing, and exit with 1 if a file is not formatted
        #[arg(long)]
        check: bool,
    },
    /// Run the cases in policies/*.test.yaml
    #[command(after_help = "Examples:\n  kgents policy test my-mesh")]
    Test(FolderArgs),
    /// Show the running mesh's verdict on a request, and every policy checked
    ///
    /// Calls nothing. Exits with 4 if the request would be denied.
    #[command(
        after_help = "Examples:\n  kgents policy explain --as eve invoke planner\n  kgents policy explain --as agent:planner infer gpt-4o\n  kgents policy explain --as agent:planner --on-behalf-of eve invoke payments"
    )]
    Explain(Box<ExplainArgs>),
    /// List the recorded decisions that other policies or another decider would change
    #[command(
        after_help = "Examples:\n  kgents policy replay --since 1d --with draft-mesh\n  kgents policy replay --decider policy=policy.wasm"
    )]
    Replay {
        /// How much history to replay
        #[arg(long, default_value = "1d", value_name = "TIME", value_parser = humantime::parse_duration)]
        since: Duration,
        /// A mesh folder, or a folder of .cedar files
        #[arg(long, value_name = "DIR", required_unless_present = "decider")]
        with: Option<PathBuf>,
        /// Candidate policy component; needs write access to the mesh's data folder
        #[arg(long, value_name = "policy=FILE", value_parser = decider::policy)]
        decider: Option<DeciderFile>,
    },
}

/// A mesh folder.
#[derive(Debug, Args)]
pub struct FolderArgs {
    /// The mesh folder [default: the current folder, else that of the last start]
    pub mesh_dir: Option<PathBuf>,
}

/// `kgents policy explain`
#[derive(Debug, Args)]
pub struct ExplainArgs {
    /// NAME, user:NAME, agent:NAME, reflex:NAME, a SPIFFE ID or anonymous
    #[arg(long = "as", value_name = "PRINCIPAL")]
    pub principal: CallerName,
    /// An action of the Cedar schema, such as invoke
    pub action: String,
    /// The agent, account, pheromone type, model or proposal target
    pub resource: Option<String>,
    /// A group of the principal; may be repeated [default: those of its API key or latest call]
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,
    /// The original caller, if the principal is an agent that calls for one
    #[arg(long, value_name = "USER")]
    pub on_behalf_of: Option<CallerName>,
    /// A group of the original caller; may be repeated
    #[arg(
        long = "on-behalf-of-group",
        value_name = "NAME",
        requires = "on_behalf_of"
    )]
    pub on_behalf_of_groups: Vec<String>,
    /// An agent between the original caller and the principal; may be repeated, in order
    #[arg(long, value_name = "AGENT", requires = "on_behalf_of")]
    pub via: Vec<CallerName>,
    /// The class of the data in the request
    #[arg(long, value_name = "CLASS")]
    pub data_class: Option<String>,
    /// The region of the model's provider
    #[arg(long, value_name = "REGION")]
    pub region: Option<String>,
    /// The amount that the action requests, in tokens, percent or replicas
    #[arg(long, value_name = "N")]
    pub amount: Option<u64>,
    /// The tool of an MCP server, by its name at that server
    #[arg(long, value_name = "NAME", conflicts_with_all = ["prompt", "uri"])]
    pub tool: Option<String>,
    /// The prompt of an MCP server
    #[arg(long, value_name = "NAME", conflicts_with = "uri")]
    pub prompt: Option<String>,
    /// The resource of an MCP server
    #[arg(long, value_name = "URI")]
    pub uri: Option<String>,
    /// The arguments of the tool or prompt, as a JSON object
    #[arg(long, value_name = "JSON")]
    pub arguments: Option<String>,
}

/// `kgents proposals …`
#[derive(Debug, Subcommand)]
pub enum ProposalsCommand {
    /// Propose a change; exits with 1 if its checks or its merge fail
    #[command(
        after_help = "Examples:\n  kgents proposals create Budget/research --file research.yaml --reason \"a new team\"\n  kgents proposals create Scale/team-a/planner --value 3 --reason \"more load\""
    )]
    Create(ProposeArgs),
    /// List proposals, newest first
    #[command(after_help = "Examples:\n  kgents proposals list")]
    List,
    /// Show a proposal's diff, checks, risk and history
    #[command(after_help = "Examples:\n  kgents proposals show p-b7d9f0a1c2")]
    Show {
        /// The proposal's ID
        id: String,
    },
    /// Approve a proposal that someone else made
    #[command(after_help = "Examples:\n  kgents proposals approve p-b7d9f0a1c2")]
    Approve(VerdictArgs),
    /// Reject a proposal, or withdraw your own
    #[command(
        after_help = "Examples:\n  kgents proposals reject p-b7d9f0a1c2 --reason \"too wide\""
    )]
    Reject(VerdictArgs),
}

/// `kgents proposals create`
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("change").required(true))]
pub struct ProposeArgs {
    /// KIND/NAME or KIND/NAMESPACE/NAME; the kinds are AgentCard, Policy, Budget, Reflex,
    /// RoutingExamples, Scale and Image
    pub target: String,
    /// A file with the complete new resource; Cedar text for a Policy
    #[arg(long, short, group = "change")]
    pub file: Option<PathBuf>,
    /// The new number of pods, or the new image
    #[arg(long, group = "change")]
    pub value: Option<String>,
    /// Delete the resource
    #[arg(long, group = "change")]
    pub delete: bool,
    /// For a Policy: a file with its new tests
    #[arg(long, value_name = "FILE", requires = "file")]
    pub tests: Option<PathBuf>,
    /// The reason for the change, shown to reviewers
    #[arg(long)]
    pub reason: String,
}

/// An approval or a rejection.
#[derive(Debug, Args)]
pub struct VerdictArgs {
    /// The proposal's ID
    pub id: String,
    /// A comment for the proposal's history
    #[arg(long)]
    pub reason: Option<String>,
}

/// `kgents status` and `kgents terrarium`
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Aggregate over all clusters of the federation
    #[arg(long)]
    pub all_clusters: bool,
}

/// `kgents ui`
#[derive(Debug, Args)]
pub struct UiArgs {
    /// Only print the link
    #[arg(long)]
    pub no_open: bool,
}
