//! The arguments of `kgents stats`.

use clap::{Args, ValueEnum};

use crate::AnyName;

/// `kgents stats`
#[derive(Debug, Args)]
pub struct StatsArgs {
    /// Group the calls by these labels, separated by commas
    #[arg(
        long,
        default_value = "agent,model",
        value_name = "LABEL",
        value_delimiter = ','
    )]
    #[arg(value_parser = ["caller", "user", "group", "agent", "tool", "model"])]
    pub by: Vec<String>,
    /// The start: a duration before now such as 90m or 7d, `today`, a date or an RFC 3339 time
    #[arg(long, default_value = "24h", value_name = "TIME")]
    pub since: String,
    /// The end, in the same forms; a date includes its day [default: now]
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// The time zone of dates and printed times, such as Europe/Berlin
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    pub tz: String,
    /// Only calls that this user or agent made itself
    #[arg(long, value_name = "NAME")]
    pub caller: Option<AnyName>,
    /// Only the requests that this user began, with the calls that agents made for them
    #[arg(long, value_name = "NAME")]
    pub user: Option<AnyName>,
    /// Only the requests that this group's members began
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Only calls of this agent or MCP server
    #[arg(long, value_name = "NAME")]
    pub agent: Option<String>,
    /// Only calls of this MCP tool, by its name at the server
    #[arg(long, value_name = "NAME")]
    pub tool: Option<String>,
    /// Only calls of this model
    #[arg(long, value_name = "NAME")]
    pub model: Option<String>,
    /// The order of the rows, largest first [default: calls]
    #[arg(long, value_name = "FIGURE", value_parser = ["calls", "failures", "tokens", "cost"])]
    pub sort: Option<String>,
    /// The maximum number of rows, at most 5000 [default: 100]
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Split each row into steps of this length, such as 1h or 1d, in JSON, YAML and CSV
    #[arg(long, value_name = "DURATION")]
    pub step: Option<String>,
    /// The cluster whose calls to sum up [default: this one]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// A document format, instead of --output
    #[arg(long, value_enum)]
    pub format: Option<StatsFormat>,
    /// Discard the stored totals, and have the mesh count its audit trail again
    #[arg(long, conflicts_with_all = ["by", "since", "until", "tz", "caller", "user", "group", "agent"])]
    #[arg(conflicts_with_all = ["tool", "model", "sort", "limit", "step", "cluster", "format"])]
    pub rebuild: bool,
}

/// `kgents stats --format`
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum StatsFormat {
    /// One line for each row, or with --step for each row and step
    Csv,
}
