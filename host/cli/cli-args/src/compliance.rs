//! The arguments for reports, and for searching and exporting the audit trail.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use kgents_codecs::card::declarations::{SUBJECT_RULE, is_subject};

use kgents_config::values::Label;

use crate::AnyName;

/// `kgents compliance …`
#[derive(Debug, Subcommand)]
pub enum ComplianceCommand {
    /// Report a period's interactions, data residency, audit coverage and anomalies
    #[command(
        after_help = "Examples:\n  kgents compliance report --start 2025-12-01 --end 2025-12-11\n  kgents compliance report --start 2025-12-01 --end 2025-12-11 --format html > report.html"
    )]
    Report(ReportArgs),
    /// Recompute a report from the trail, or check a proof of `kgents audit prove`
    #[command(
        after_help = "Examples:\n  kgents compliance verify report.json --data copy --key mesh.vkey"
    )]
    Verify {
        /// The report or proof, as `--output json` wrote it
        file: PathBuf,
        /// The public key to trust (C2SP verifier key) [default: the one stored with it]
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
        /// Further trails.
        #[command(flatten)]
        trails: TrailArgs,
    },
    /// Erase a data subject on all clusters; exits with 5 until every cluster has finished
    #[command(after_help = "Examples:\n  kgents compliance erase --subject customer-1842")]
    Erase {
        /// The value of `x-kgents-subject`, or a caller's SPIFFE ID
        #[arg(long, value_name = "ID")]
        subject: AnyName,
    },
    /// Place or release a legal hold, which suspends retention; without NAME, list them
    #[command(
        after_help = "Examples:\n  kgents compliance hold case-17 --reason \"pending litigation\"\n  kgents compliance hold case-17 --release"
    )]
    Hold {
        /// The hold's name
        #[arg(requires = "change")]
        name: Option<Label>,
        /// Place the hold, with this reason
        #[arg(long, group = "change", requires = "name")]
        reason: Option<String>,
        /// Release the hold
        #[arg(long, group = "change", requires = "name")]
        release: bool,
    },
}

/// Selects audit trails in addition to the local one.
#[derive(Debug, Args)]
pub struct TrailArgs {
    /// Also read this copy of another cluster's audit/ folder; may be repeated
    #[arg(long, value_name = "DIR")]
    pub trail: Vec<PathBuf>,
    /// Also fetch and read the trails of the other clusters; needs a running mesh
    #[arg(long, conflicts_with = "trail")]
    pub all_clusters: bool,
}

/// `kgents compliance report`
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// The first day, such as 2025-12-01
    #[arg(long, value_name = "DATE")]
    pub start: String,
    /// The last day, inclusive
    #[arg(long, value_name = "DATE")]
    pub end: String,
    /// The time zone of the days, such as Europe/Berlin
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    pub tz: String,
    /// Check that data whose class is PREFIX or PREFIX-* stayed in regions named PREFIX or PREFIX-*; for `eu`, in the EU
    #[arg(long, default_value = "eu", value_name = "PREFIX")]
    pub residency: Label,
    /// Verify every record, also those that an earlier report has verified
    #[arg(long)]
    pub verify_all: bool,
    /// A document format, instead of --output
    #[arg(long, value_enum)]
    pub format: Option<ReportFormat>,
    /// Further trails.
    #[command(flatten)]
    pub trails: TrailArgs,
}

/// A report's document format.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ReportFormat {
    /// One self-contained page
    Html,
    /// Tables and lists
    Markdown,
    /// One row per figure
    Csv,
}

/// Selects audit events.
#[derive(Debug, Args)]
pub struct FilterArgs {
    /// The first day, such as 2025-12-01
    #[arg(long, value_name = "DATE")]
    pub start: Option<String>,
    /// The last day, inclusive
    #[arg(long, value_name = "DATE")]
    pub end: Option<String>,
    /// The time zone of the days, such as Europe/Berlin
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    pub tz: String,
    /// The caller's name, email address or SPIFFE ID; a user's events include the calls that agents made for the user
    #[arg(long, value_name = "NAME")]
    pub caller: Option<AnyName>,
    /// The agent or other target
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,
    /// The ID of the API key that was used, created or revoked
    #[arg(long, value_name = "ID")]
    pub key: Option<String>,
    /// The MCP tool, by its name at the server
    #[arg(long, value_name = "NAME")]
    pub tool: Option<String>,
    /// The event's outcome
    #[arg(long, value_parser = ["allowed", "denied", "failed"], ignore_case = true)]
    pub outcome: Option<String>,
    /// The task's ID
    #[arg(long, value_name = "ID")]
    pub task: Option<String>,
    /// The W3C trace ID
    #[arg(long, value_name = "ID")]
    pub trace: Option<String>,
    /// The data subject, unless it was erased
    #[arg(long, value_name = "ID", value_parser = subject)]
    pub subject: Option<String>,
    /// Further trails.
    #[command(flatten)]
    pub trails: TrailArgs,
}

fn subject(text: &str) -> Result<String, &'static str> {
    let id = text.trim();
    is_subject(id).then(|| id.to_owned()).ok_or(SUBJECT_RULE)
}

/// `kgents audit search`
#[derive(Debug, Args)]
pub struct SearchArgs {
    /// Which events.
    #[command(flatten)]
    pub filter: FilterArgs,
    /// Maximum number of events to show; the latest are kept
    #[arg(short = 'n', long = "lines", default_value_t = 100, value_name = "N")]
    pub count: usize,
}

/// `kgents audit export`
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The file to create; `-` is stdout
    pub file: PathBuf,
    /// Output format [default: parquet for *.parquet, else jsonl]
    #[arg(long, value_enum)]
    pub format: Option<ExportFormat>,
    /// Which events.
    #[command(flatten)]
    pub filter: FilterArgs,
}

/// An export's format.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ExportFormat {
    /// One flat row per event
    Parquet,
    /// The events as stored, one per line
    Jsonl,
    /// OCSF API Activity, one per line
    Ocsf,
}
