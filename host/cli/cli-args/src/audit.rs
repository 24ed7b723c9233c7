//! The arguments of `kgents audit` and `kgents requests`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `kgents audit …`
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show the latest events
    #[command(
        after_help = "Examples:\n  kgents audit tail -n 50\n  kgents audit tail --follow --output json"
    )]
    Tail(TailArgs),
    /// Verify that no event was modified, removed or inserted
    ///
    /// If verification fails, prints the first bad event and exits with 1.
    #[command(
        after_help = "Examples:\n  kgents audit verify\n  kgents audit verify --data /backup/mesh --key audit.vkey"
    )]
    Verify(VerifyArgs),
    /// Find events by day, caller, target, tool, outcome, task or trace
    #[command(
        after_help = "Examples:\n  kgents audit search --caller planner --outcome denied --start 2025-12-01\n  kgents audit search --tool refund"
    )]
    Search(super::compliance::SearchArgs),
    /// Show a request as a tree of agent, tool and model calls; needs a running mesh
    #[command(after_help = "Examples:\n  kgents audit tree evt-2025-12-11-143052-b7d9f0a1c2")]
    Tree {
        /// The ID of any audit event of the request (`evt-…`)
        event: String,
    },
    /// Write events as Parquet, JSON Lines or OCSF
    #[command(
        after_help = "Examples:\n  kgents audit export events.parquet\n  kgents audit export - --format ocsf --start 2025-12-01"
    )]
    Export(super::compliance::ExportArgs),
    /// Copy a running mesh's trail to DIR/audit, for use with --data or --trail
    #[command(after_help = "Examples:\n  kgents audit copy eu-trail --cluster eu")]
    Copy {
        /// A new folder
        dir: PathBuf,
        /// Copy the trail of this other cluster
        #[arg(long, value_name = "NAME")]
        cluster: Option<kgents_config::values::Label>,
    },
    /// Prove that the trail includes an event
    #[command(
        after_help = "Examples:\n  kgents audit prove evt-2025-12-11-143052-b7d9f0a1c2 --output json > proof.json"
    )]
    Prove {
        /// The audit event's ID (`evt-…`)
        event: String,
    },
    /// Replace the key that signs the trail; needs the data folder
    ///
    /// Earlier records still verify. A stopped mesh adopts the new key at its next start.
    #[command(after_help = "Examples:\n  kgents audit rotate-key > mesh.vkey")]
    RotateKey,
    /// Make a damaged trail usable again; needs the data folder, and a stopped mesh
    ///
    /// Keeps the records before the damage, and moves the damaged files to `audit.damaged`. The next
    /// start records a GAP.
    #[command(after_help = "Examples:\n  kgents audit repair\n  kgents audit repair --yes")]
    Repair {
        /// Repair also if records must leave the trail
        #[arg(long)]
        yes: bool,
    },
}

/// `kgents requests …`
#[derive(Debug, Subcommand)]
pub enum RequestsCommand {
    /// Refuse all further calls of a request, and cancel its tasks
    #[command(after_help = "Examples:\n  kgents requests stop evt-2025-12-11-143052-b7d9f0a1c2")]
    Stop {
        /// The ID of any audit event of the request (`evt-…`)
        event: String,
    },
}

/// `kgents audit tail`
#[derive(Debug, Args)]
pub struct TailArgs {
    /// Number of events to show
    #[arg(short = 'n', long = "lines", default_value_t = 10, value_name = "N")]
    pub count: usize,
    /// Keep running and print new events
    #[arg(short, long)]
    pub follow: bool,
}

/// `kgents audit verify`
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Public key (C2SP verifier key) to verify the signed tree heads with, current or retired
    /// [default: the key stored with the trail]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Also compare with the checkpoints that other clusters have cosigned; needs a running mesh
    #[arg(long)]
    pub witnesses: bool,
}
