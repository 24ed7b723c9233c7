//! The arguments for sidecars and their identities.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::LogFormat;
use kgents_config::values::{Label, ValueError};

/// `kgents sidecar`
#[derive(Debug, Args)]
pub struct SidecarArgs {
    /// The arguments shared with the `kgents-sidecar` binary.
    #[command(flatten)]
    pub sidecar: kgents_sidecar::Args,
    /// Log format
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    pub log: LogFormat,
}

/// `kgents sidecars …`
#[derive(Debug, Subcommand)]
pub enum SidecarsCommand {
    /// List sidecars with their lag, unshipped audit records and leased tokens
    #[command(after_help = "Examples:\n  kgents sidecars list --all")]
    List {
        /// Include sidecars that stopped in the last day
        #[arg(long)]
        all: bool,
    },
}

/// `kgents identity …`
#[derive(Debug, Subcommand)]
pub enum IdentityCommand {
    /// Show the trust domain, the mesh key and the certificate authorities
    #[command(after_help = "Examples:\n  kgents identity show")]
    Show,
    /// Print the certificates of the mesh's CAs in PEM
    #[command(after_help = "Examples:\n  kgents identity bundle > bundle.pem")]
    Bundle,
    /// Add a new CA; the old one stays trusted until its last SVID has expired
    #[command(after_help = "Examples:\n  kgents identity rotate")]
    Rotate {
        /// How long the new CA is trusted before it starts signing [default: sidecars.max_age]
        #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
        after: Option<Duration>,
    },
    /// Print a token with which a sidecar joins the mesh as an agent
    #[command(after_help = "Examples:\n  kgents identity join planner")]
    Join {
        /// The agent
        agent: Label,
        /// How long the token can be used
        #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = humantime::parse_duration)]
        ttl: Duration,
        /// Allow more than one sidecar to use the token
        #[arg(long)]
        reusable: bool,
    },
    /// Revoke an agent's join tokens and SVIDs; its sidecars stop within seconds
    #[command(
        after_help = "Examples:\n  kgents identity revoke planner\n  kgents identity revoke planner.team"
    )]
    Revoke {
        /// The agent, or a pod's ACCOUNT.NAMESPACE
        #[arg(value_parser = identity_name)]
        agent: String,
    },
}

/// Parses an agent's name, or a pod's `ACCOUNT.NAMESPACE`.
pub(crate) fn identity_name(text: &str) -> Result<String, ValueError> {
    let mut labels = text.split('.').map(str::parse::<Label>);
    labels.try_for_each(|label| label.map(drop))?;
    Ok(text.to_owned())
}

/// `kgents inject`
#[derive(Debug, Args)]
pub struct InjectArgs {
    /// Kubernetes manifests in YAML or JSON; `-` reads standard input
    #[arg(long, short, value_name = "FILE")]
    pub file: PathBuf,
    /// A copy of the ConfigMap `kgents-sidecar` [default: read it from the cluster]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}
