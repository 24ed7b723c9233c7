//! The arguments of `kgents federation`.

use std::time::Duration;

use clap::Subcommand;

use kgents_config::values::Label;

/// `kgents federation …`
#[derive(Debug, Subcommand)]
pub enum FederationCommand {
    /// Show the other clusters: last contact, lag, agents and problems
    #[command(after_help = "Examples:\n  kgents federation status --output json")]
    Status,
    /// Print a token with which one other cluster can join
    #[command(after_help = "Examples:\n  kgents federation invite --ttl 10m")]
    Invite {
        /// How long the token can be used
        #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = humantime::parse_duration)]
        ttl: Duration,
    },
    /// Join a federation with an invitation token
    #[command(after_help = "Examples:\n  kgents federation join invite.TOKEN")]
    Join {
        /// The token; `-` reads it from stdin
        token: String,
    },
    /// Leave the federation; rejoining needs a new invitation
    #[command(after_help = "Examples:\n  kgents federation leave")]
    Leave,
    /// Remove another cluster from the federation, on all members
    #[command(after_help = "Examples:\n  kgents federation evict apac")]
    Evict {
        /// The cluster
        cluster: Label,
    },
    /// Replace the key that signs this cluster's cards
    #[command(after_help = "Examples:\n  kgents federation rotate-key")]
    RotateKey,
}
