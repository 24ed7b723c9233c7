//! The responses of `GET /v1/stats` and `GET /v1/calls`.

use kgents_audit::DecisionOutcome;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The calls of agents, tools and models that began in a range of time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Stats {
    /// The start of the range, rounded down to the resolution that is stored for that time.
    pub since_ms: u64,
    /// Its end, which is not included, rounded in the same way.
    pub until_ms: u64,
    /// The currency of each cost, such as `USD`.
    pub currency: String,
    /// False while the mesh has not counted its whole audit trail.
    pub complete: bool,
    /// Whether the figures cover only the caller's own requests.
    pub own_only: bool,
    /// How many of the calls are history that the demo generated.
    pub generated_calls: u64,
    /// All calls that match the filters and belong to a row, each once.
    pub total: Figures,
    /// The start of each step of a series. The first and the last step may be shorter than the rest.
    pub steps_ms: Vec<u64>,
    /// The total, step by step.
    pub series: Series,
    /// The first rows in the requested order. A call counts in each of its user's groups.
    pub rows: Vec<Row>,
    /// The number of rows beyond the limit.
    pub unlisted_rows: u64,
}

/// The sums of some calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StatsFigures")]
pub struct Figures {
    /// All calls, with those that failed or were denied.
    pub calls: u64,
    /// The calls with the outcome `FAILED`.
    pub failures: u64,
    /// The calls with the outcome `DENIED`: by a policy, a rule, a rate limit or a budget.
    pub denials: u64,
    /// The share of the calls that were not denied and did not fail, among those not denied: 0 to 1.
    pub success_rate: Option<f64>,
    /// The median latency of the calls that were not denied, within 4 %.
    pub p50_ms: Option<u64>,
    /// Its 95th percentile.
    pub p95_ms: Option<u64>,
    /// Its 99th percentile.
    pub p99_ms: Option<u64>,
    /// The tokens that agents reported. An agent may include its model calls.
    pub agent_tokens: u64,
    /// The tokens of model calls.
    pub model_tokens: u64,
    /// The cost of model calls.
    pub cost: f64,
}

/// Figures over time. Each list has one value for each of `steps_ms`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StatsSeries")]
pub struct Series {
    /// All calls.
    pub calls: Vec<u64>,
    /// The failed calls.
    pub failures: Vec<u64>,
    /// The denied calls.
    pub denials: Vec<u64>,
    /// The tokens that agents reported.
    pub agent_tokens: Vec<u64>,
    /// The tokens of model calls.
    pub model_tokens: Vec<u64>,
    /// The cost of model calls.
    pub cost: Vec<f64>,
    /// The median latency; null for a step without calls.
    pub p50_ms: Vec<Option<u64>>,
    /// Its 95th percentile.
    pub p95_ms: Vec<Option<u64>>,
}

/// Who called what. A name in parentheses, such as `(other)`, stands for several.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(default)]
#[schemars(rename = "StatsLabels")]
pub struct Labels {
    /// The user, agent or reflex that made the call, by its name in policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// Its SPIFFE ID, if it has one. A user and an agent can have the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller_id: Option<String>,
    /// The caller that began the request: a user, or an agent or reflex that acted alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Its SPIFFE ID, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_id: Option<String>,
    /// A group of that user, or `(none)`. Only rows have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The agent or MCP server that was called; `(none)` if the call reached no known agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The MCP tool, by its name at the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The model that was called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
}

/// The calls that have the same labels. Only the labels that `by` names are present.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StatsRow")]
pub struct Row {
    /// Its labels.
    #[serde(flatten)]
    pub labels: Labels,
    /// Its sums.
    #[serde(flatten)]
    pub figures: Figures,
    /// Its sums step by step, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series: Option<Series>,
}

/// A page of calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CallList {
    /// The calls, the last one recorded first.
    pub calls: Vec<ListedCall>,
    /// A cursor: pass it as `before` to get the next page. Null on the last page. A page can be short
    /// and have a cursor, if its search reached the time limit.
    pub older: Option<u64>,
    /// The currency of each cost.
    pub currency: String,
    /// False while the mesh has not counted its whole audit trail.
    pub complete: bool,
    /// Whether the list has only the caller's own calls.
    pub own_only: bool,
}

/// A call of an agent, a tool or a model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ListedCall {
    /// The name of its audit event.
    pub event: String,
    /// The event of its request's first call.
    pub request: String,
    /// Its start, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// Who called what.
    #[serde(flatten)]
    pub labels: Labels,
    /// How it ended.
    pub outcome: DecisionOutcome,
    /// The code of its denial or failure.
    pub reason: Option<String>,
    /// From its arrival to its end.
    pub latency_ms: u64,
    /// The tokens that its agent reported, or that its model used.
    pub tokens: u64,
    /// Its own cost, without the calls that it caused.
    pub cost: f64,
    /// Whether the demo generated it.
    pub generated: bool,
}
