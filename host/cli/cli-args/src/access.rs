//! The arguments of `kgents access`.

use clap::{ArgGroup, Args, Subcommand};
use kgents_types::caller::CallerName;

/// `kgents access …`
#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// Give a user, group or agent access to an agent, its tools or models; or let a reflex act
    ///
    /// Writes a Cedar policy, and returns once that policy is active.
    #[command(
        after_help = "Examples:\n  kgents access grant --group support --agent shop --tools lookup,search\n  kgents access grant --user ada@acme.example --agent shop --tools refund --approval\n  kgents access grant --calling-agent planner --model gpt-5 --dry-run\n  kgents access grant --reflex circuit-breaker"
    )]
    Grant(GrantArgs),
    /// Show who can use what, and by which policy
    ///
    /// Without options, lists all grants.
    #[command(
        after_help = "Examples:\n  kgents access show --user ada@acme.example\n  kgents access show --agent shop"
    )]
    Show(ShowAccessArgs),
    /// Resume API keys and grants that a restore suspended
    #[command(
        after_help = "Examples:\n  kgents access resume key-3f9c01d2b7e4\n  kgents access resume --all"
    )]
    Resume {
        /// The ID of a key or grant
        #[arg(required_unless_present = "all")]
        id: Option<String>,
        /// Resume every key and grant that you have not revoked
        #[arg(long, conflicts_with = "id")]
        all: bool,
    },
    /// Revoke a grant
    #[command(after_help = "Examples:\n  kgents access revoke grant-support-shop-3f9c01d2b7e4")]
    Revoke {
        /// The grant's ID
        id: String,
    },
    /// Remove a user: refuse their logins, and revoke their access
    ///
    /// Ends the user's API keys, tokens, grants, connections, sessions, streams, open requests,
    /// webhooks and waiting approvals. The user stays locked out until `kgents access
    /// readmit-user`. An email address is removed in every cluster that permits it; exits with 5
    /// if a cluster has not removed it.
    #[command(
        after_help = "Examples:\n  kgents access remove-user ada@acme.example --dry-run\n  kgents access remove-user oauth.00u1a2b3c4"
    )]
    RemoveUser {
        /// The user's name, email address or SPIFFE ID, which can be of another cluster
        name: CallerName,
        /// List the items that would be revoked, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Let a removed user log in again; earlier keys, tokens and grants stay revoked
    #[command(
        after_help = "Examples:\n  kgents access readmit-user ada@acme.example\n  kgents access readmit-user oauth.ada --new-owner"
    )]
    ReadmitUser {
        /// The user's name, email address or SPIFFE ID
        name: CallerName,
        /// Give the name to the next single sign-on account that has it, without the earlier tasks
        #[arg(long)]
        new_owner: bool,
    },
}

/// `kgents access grant`
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("caller").required(true).args(["user", "group", "calling_agent", "reflex"])))]
#[command(group(ArgGroup::new("target").required(true).args(["agent", "models", "reflex"])))]
pub struct GrantArgs {
    /// The user who gets access, by name or email address
    #[arg(long, value_name = "NAME")]
    pub user: Option<CallerName>,
    /// The group that gets access
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// The agent that gets access
    #[arg(long, value_name = "NAME")]
    pub calling_agent: Option<CallerName>,
    /// The reflex that gets the permissions its actions need
    #[arg(long, value_name = "NAME", conflicts_with_all = ["tools", "approval"])]
    pub reflex: Option<String>,
    /// The agent or MCP server to give access to
    #[arg(long, value_name = "NAME")]
    pub agent: Option<String>,
    /// Give access to only these tools of the server, separated by commas
    #[arg(
        long,
        alias = "tool",
        value_name = "NAMES",
        value_delimiter = ',',
        conflicts_with = "models"
    )]
    pub tools: Option<Vec<String>>,
    /// The models or aliases to give access to, separated by commas
    #[arg(
        long = "model",
        visible_alias = "models",
        value_name = "NAMES",
        value_delimiter = ','
    )]
    pub models: Option<Vec<String>>,
    /// Hold each call until a person approves it
    #[arg(long, conflicts_with = "models")]
    pub approval: bool,
    /// Print the Policy resource, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// `kgents access show`
#[derive(Debug, Args)]
pub struct ShowAccessArgs {
    /// Show this user's access
    #[arg(long, value_name = "NAME", conflicts_with = "calling_agent")]
    pub user: Option<CallerName>,
    /// Show this group's access, or add the group to the caller; repeatable
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,
    /// Show this agent's access to others
    #[arg(long, value_name = "NAME")]
    pub calling_agent: Option<CallerName>,
    /// Show the callers that can use this agent or MCP server
    #[arg(long, value_name = "NAME")]
    pub agent: Option<String>,
}
