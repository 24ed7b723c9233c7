//! The response types of `GET /v1/status`, and their aggregation across clusters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::names::{AgentState, AlertName};

use crate::approvals::WaitingApprovals;

/// Latency buckets for each doubling, so that a percentile is at most 19 % too high.
pub(crate) const BUCKETS_PER_OCTAVE: f64 = 4.0;

/// The status of one or more clusters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MeshStatus")]
pub struct Status {
    /// The clusters that it covers.
    pub clusters: Vec<String>,
    /// The clusters that were queried but returned no status.
    pub missing: Vec<Missing>,
    /// When its oldest part was computed, in milliseconds since the epoch.
    pub at_ms: u64,
    /// Agent health.
    pub agents: Agents,
    /// Routing in the last five minutes; absent if no request was routed.
    pub routing: Option<Routing>,
    /// The daily budgets; absent if there are none.
    pub tokens: Option<Tokens>,
    /// The budgets that are not daily, and have no parent or are directly within `mesh`; fullest first.
    #[serde(default)]
    pub other_budgets: Vec<OtherBudget>,
    /// Proposal activity.
    pub proposals: Proposals,
    /// The approvals that wait for a reviewer. Absent if a cluster does not report them.
    #[serde(default)]
    pub approvals: Option<WaitingApprovals>,
    /// Calls between clusters in the last five minutes.
    pub traffic: Vec<Traffic>,
    /// The alerts that fire.
    pub alerts: Vec<Alert>,
    /// Calls to agents and models per 10 s, over the last five minutes. Absent while the trail is
    /// being read.
    pub requests: Option<Vec<u64>>,
    /// The busiest pairs of caller and target in that time, in the first cluster.
    pub calls: Vec<Edge>,
    /// The other clusters, as seen from the first cluster.
    pub peers: Vec<Peer>,
    /// The first cluster's database and replicas. Absent on a data folder, and while the database
    /// does not answer.
    #[serde(default)]
    pub database: Option<Database>,
    /// The first cluster's deciders, and the gateways that have called it in the last ten minutes.
    #[serde(default)]
    pub components: Vec<Component>,
}

/// A WebAssembly component of a mesh.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ComponentStatus")]
pub struct Component {
    /// `gateway`, or a decider's name. `deciders` stands for all of them while mesh.yaml is invalid.
    pub name: String,
    /// Where it runs: `nucleus`, a remote decider's URL, or a gateway's name and IP address. A
    /// standby or a sidecar is listed only while it runs another decider than the leader.
    pub location: String,
    /// `sha256:HEX` of its file. Absent if a remote component does not report one.
    pub digest: Option<String>,
    /// The file or OCI reference of a replacement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Why a remote decider failed its latest probe, or a replacement a call in the last minute.
    pub problem: Option<String>,
    /// Why this is not the decider that mesh.yaml names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The database of a mesh, and the replicas that use it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DatabaseStatus")]
pub struct Database {
    /// The version of PostgreSQL.
    pub version: String,
    /// Whether it syncs its log to disk.
    pub has_fsync: bool,
    /// Whether commits wait for a standby.
    pub has_synchronous_standby: bool,
    /// The running replicas of the nucleus.
    pub replicas: Vec<Replica>,
}

/// A replica of the nucleus.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Replica {
    /// Its address for callers.
    pub address: String,
    /// Its version of kgents.
    pub version: String,
    /// Whether it is the leader.
    pub is_leader: bool,
    /// How its mesh folder differs from the stored configuration, or why the folder is invalid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder_problem: Option<String>,
    /// Why this standby is not ready to lead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lead_problem: Option<String>,
}

/// A cluster that gave no status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MissingStatus")]
pub struct Missing {
    /// Its name.
    pub cluster: String,
    /// The reason.
    pub reason: String,
}

/// Agents by health. Each counts in its own cluster only.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AgentCounts")]
pub struct Agents {
    /// The total number of agents.
    pub total: u64,
    /// Agents that pass their probes.
    pub healthy: u64,
    /// Agents that are slow or flaky, or whose calls fail.
    pub degraded: u64,
    /// Agents that do not respond.
    pub failed: u64,
    /// Agents that have not been probed yet.
    pub unknown: u64,
    /// The names and health of some of the degraded and failed agents.
    pub ailing: Vec<(String, String)>,
    /// Some of the A2A agents that have answered but never reported token usage. Their calls are free.
    #[serde(default)]
    pub unmetered: Vec<String>,
    /// Agents that an operator has paused. They are in no other count but the total.
    #[serde(default)]
    pub paused: u64,
    /// Up to 50 agents of each cluster: the failed, degraded and paused ones first, then the busiest.
    #[serde(default)]
    pub listed: Vec<ListedAgent>,
}

/// One agent's health and calls.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ListedAgent {
    /// Its name.
    pub name: String,
    /// `healthy`, `degraded`, `failed`, `unknown` or `paused`.
    #[schemars(with = "String")]
    pub state: AgentState,
    /// Whether the alert `AgentCallsFailing` is about this agent.
    pub has_failing_calls: bool,
    /// Absent if it has had none.
    pub calls: Option<AgentCalls>,
}

/// An agent's messages and its calls of tools, prompts and resources, in the last five minutes.
/// Calls that the caller cancelled do not count, and those that the mesh denied count only in `denied`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AgentCalls {
    /// The number of calls.
    pub count: u64,
    /// Those that failed by the agent's fault, got a 429, or ended as a failed task.
    pub failed: u64,
    /// Calls per minute.
    pub per_minute: f64,
    /// The share that did not fail, 0 to 1; absent without a call.
    pub success_rate: Option<f64>,
    /// The median time to the end of a call, at most 19 % too high; absent without a call.
    pub p50_ms: Option<u64>,
    /// The same for the 95th percentile.
    pub p95_ms: Option<u64>,
    /// Its latest failed call, which may be older than five minutes.
    pub last_failure: Option<FailedCall>,
    /// The calls that a policy, a rule, a rate limit or a budget refused.
    #[serde(default)]
    pub denied: u64,
    /// The name of the audit event of the latest of those; absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_denial: Option<String>,
}

/// A call that failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedCall {
    /// When it ended, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The `fault` of its audit event, or `TASK_FAILED`.
    pub reason: String,
    /// The name of its audit event.
    pub event: String,
}

/// Routing statistics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RoutingStatus")]
pub struct Routing {
    /// The number of routing decisions.
    pub decisions: u64,
    /// Decisions served from the route cache.
    pub cache_hits: u64,
    /// Decisions for the fallback agent, or for no agent.
    pub fallbacks: u64,
    /// The fraction of decisions served from the cache, 0 to 1.
    pub cache_hit_rate: f64,
    /// The fraction of decisions that fell back, 0 to 1.
    pub fallback_rate: f64,
    /// The upper bound of the 99th percentile's bucket.
    pub p99_ms: f64,
    /// A latency histogram: bucket `n` ends at 2^(n/4) µs.
    pub latency_buckets: Vec<u64>,
}

/// Today's usage of all budgets that have no parent. Each counts the day in its own time zone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TokenStatus")]
pub struct Tokens {
    /// The limits of the daily ones.
    pub budget: u64,
    /// Tokens used today.
    pub used: u64,
    /// The part of `used` that budgets with another window paid, and that `budget` does not limit.
    #[serde(default)]
    pub used_of_other_budgets: u64,
    /// The burn rate over the last 15 minutes; absent just after startup.
    pub burn_per_minute: Option<f64>,
    /// The projected usage at the end of the day, at that rate.
    pub projected: Option<u64>,
    /// The callers with the highest usage, with their tokens.
    pub top_consumers: Vec<(String, u64)>,
    /// Tokens used in each 10 s, oldest first.
    pub history: Vec<u64>,
}

/// A budget in its current window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OtherBudget {
    /// Its account.
    pub account: String,
    /// The name of its window, such as `month`.
    pub window: String,
    /// Its limit in tokens.
    pub limit: u64,
    /// The tokens used.
    pub used: u64,
}

/// Proposal counts. Days are in UTC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProposalCounts")]
pub struct Proposals {
    /// Open proposals.
    pub pending: u64,
    /// Proposals that wait for an approval.
    pub human_queue: u64,
    /// Proposals that merged today without an approval.
    pub auto_merged_today: u64,
    /// Proposals that were rejected today.
    pub rejected_today: u64,
}

/// Calls from one cluster to another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Traffic {
    /// The caller's cluster.
    pub from: String,
    /// The agent's cluster.
    pub to: String,
    /// Calls per minute.
    pub per_minute: f64,
}

/// A condition that needs an operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Alert {
    /// Its name, such as `BudgetExceeded`.
    #[schemars(with = "String")]
    pub name: AlertName,
    /// The cluster in which it fires.
    pub cluster: String,
    /// The cause.
    pub message: String,
    /// The first five agents, callers, accounts or files that it is about, of those that the viewer may see.
    #[serde(default)]
    pub subjects: Vec<String>,
}

/// The calls of one caller to one target.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CallEdge")]
pub struct Edge {
    /// The caller's name.
    pub caller: String,
    /// An agent, or `model:NAME`.
    pub target: String,
    /// All calls.
    pub count: u64,
    /// The calls that were denied or failed.
    pub errors: u64,
}

/// Another cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Peer {
    /// Its name.
    pub cluster: String,
    /// As in `kgents federation status`.
    pub state: String,
    /// The age of its last message.
    pub heard_ms_ago: Option<u64>,
}

impl Database {
    /// The number of replicas that could take over.
    pub fn standbys(&self) -> usize {
        let can_take_over =
            |replica: &&Replica| !replica.is_leader && replica.lead_problem.is_none();
        self.replicas.iter().filter(can_take_over).count()
    }
}

impl Routing {
    /// Adds other decisions, and computes the rates.
    pub(crate) fn add(&mut self, other: &Self) {
        self.decisions += other.decisions;
        self.cache_hits += other.cache_hits;
        self.fallbacks += other.fallbacks;
        self.latency_buckets.resize(
            self.latency_buckets.len().max(other.latency_buckets.len()),
            0,
        );
        self.latency_buckets
            .iter_mut()
            .zip(&other.latency_buckets)
            .for_each(|(sum, count)| *sum += count);
        let all = self.decisions.max(1) as f64;
        self.cache_hit_rate = self.cache_hits as f64 / all;
        self.fallback_rate = self.fallbacks as f64 / all;
        let mut seen = 0;
        let bucket = self.latency_buckets.iter().position(|count| {
            seen += count;
            seen as f64 >= 0.99 * all
        });
        self.p99_ms = (bucket.unwrap_or(0) as f64 / BUCKETS_PER_OCTAVE).exp2() / 1000.0;
    }
}

impl Tokens {
    /// Adds other budgets.
    pub fn add(&mut self, other: Self) {
        self.budget = self.budget.saturating_add(other.budget);
        self.used = self.used.saturating_add(other.used);
        self.used_of_other_budgets = self
            .used_of_other_budgets
            .saturating_add(other.used_of_other_budgets);
        self.burn_per_minute = self
            .burn_per_minute
            .zip(other.burn_per_minute)
            .map(|(a, b)| a + b);
        self.projected = self
            .projected
            .zip(other.projected)
            .map(|(a, b)| a.saturating_add(b));
        add_series(&mut self.history, &other.history);
        for (name, tokens) in other.top_consumers {
            match self
                .top_consumers
                .iter_mut()
                .find(|(known, _)| *known == name)
            {
                Some((_, sum)) => *sum = sum.saturating_add(tokens),
                None => self.top_consumers.push((name, tokens)),
            }
        }
        self.top_consumers
            .sort_by_key(|(_, tokens)| std::cmp::Reverse(*tokens));
        self.top_consumers.truncate(5);
    }
}

/// Adds two series that end at the same time.
fn add_series(sum: &mut Vec<u64>, other: &[u64]) {
    sum.splice(
        0..0,
        std::iter::repeat_n(0, other.len().saturating_sub(sum.len())),
    );
    sum.iter_mut()
        .rev()
        .zip(other.iter().rev())
        .for_each(|(sum, value)| *sum = sum.saturating_add(*value));
}

impl Status {
    /// Adds the status of the cluster `name`.
    pub fn add(&mut self, name: &str, other: Self) {
        let named = |agent: &str| format!("{agent}--{name}");
        self.clusters.push(name.to_owned());
        self.at_ms = self.at_ms.min(other.at_ms);
        let sum = &mut self.agents;
        let more = other.agents;
        sum.total += more.total;
        sum.healthy += more.healthy;
        sum.degraded += more.degraded;
        sum.failed += more.failed;
        sum.unknown += more.unknown;
        sum.paused += more.paused;
        sum.listed
            .extend(more.listed.into_iter().map(|agent| ListedAgent {
                name: named(&agent.name),
                ..agent
            }));
        sum.ailing.extend(
            more.ailing
                .into_iter()
                .map(|(agent, health)| (named(&agent), health)),
        );
        sum.unmetered
            .extend(more.unmetered.iter().map(|agent| named(agent)));
        if let Some(routing) = &other.routing {
            self.routing.get_or_insert_default().add(routing);
        }
        match (&mut self.tokens, other.tokens) {
            (Some(sum), Some(more)) => sum.add(more),
            (sum @ None, more) => *sum = more,
            (Some(_), None) => {}
        }
        for mut budget in other.other_budgets {
            budget.account = named(&budget.account);
            self.other_budgets.push(budget);
        }
        let sum = &mut self.proposals;
        let more = other.proposals;
        sum.pending += more.pending;
        sum.human_queue += more.human_queue;
        sum.auto_merged_today += more.auto_merged_today;
        sum.rejected_today += more.rejected_today;
        self.approvals = WaitingApprovals::sum(self.approvals, other.approvals);
        // Both clusters report a call between them, so keep each flow only once.
        for flow in other.traffic {
            if !self
                .traffic
                .iter()
                .any(|known| (&known.from, &known.to) == (&flow.from, &flow.to))
            {
                self.traffic.push(flow);
            }
        }
        self.alerts.extend(other.alerts);
        self.requests = self
            .requests
            .take()
            .zip(other.requests)
            .map(|(mut sum, more)| {
                add_series(&mut sum, &more);
                sum
            });
    }
}
