//! The arguments of `kgents keys`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use kgents_types::caller::CallerName;

/// `kgents keys …`
#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// Create an API key and print it once
    ///
    /// Only the key is written to stdout. It works wherever a token does.
    #[command(
        after_help = "Examples:\n  kgents keys create --user sam --group support --ttl 90d\n  kgents keys create --agent planner --description \"nightly job\""
    )]
    Create(Box<CreateKeyArgs>),
    /// List API keys with their status and last use
    #[command(after_help = "Examples:\n  kgents keys list")]
    List,
    /// Revoke an API key, and end its open streams
    #[command(after_help = "Examples:\n  kgents keys revoke key-3f9c01d2b7e4")]
    Revoke {
        /// The key's ID
        id: String,
    },
}

/// `kgents keys create`
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("subject").required(true).args(["user", "agent", "gateway"])))]
pub struct CreateKeyArgs {
    /// The user that the key authenticates as
    #[arg(long, value_name = "NAME")]
    pub user: Option<CallerName>,
    /// The agent that the key authenticates as
    #[arg(long, value_name = "NAME")]
    pub agent: Option<CallerName>,
    /// The gateway that the key authenticates as
    #[arg(long, value_name = "NAME")]
    pub gateway: Option<CallerName>,
    /// A group that policies see the caller in; repeatable
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Key lifetime, at most 731 days
    #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub ttl: Duration,
    /// What the key is for
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
}
