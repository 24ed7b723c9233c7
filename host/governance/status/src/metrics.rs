//! Exports a status as gauges. A figure without data has no series.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::model::{AgentCalls, ListedAgent, Status};
use crate::names::AlertName;

/// The most agents that have series of their own: about 0.6 MB in a scrape.
pub const AGENT_LABELS_MAX: usize = 1000;

/// The most subjects of one alert that have series.
const SUBJECT_LABELS_MAX: usize = 20;

type Series<'a> = Vec<(Vec<(&'static str, &'a str)>, f64)>;

/// Reads the status at each scrape.
pub struct StatusCollector(pub Box<dyn Fn() -> Status + Send + Sync>);

impl std::fmt::Debug for StatusCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StatusCollector")
    }
}

impl Collector for StatusCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let status = (self.0)();
        let cluster = status.clusters.first().map_or("", String::as_str);
        for (name, help, series) in gauges(&status).into_iter().chain(named_gauges(&status)) {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (mut labels, value) in series {
                labels.push(("mesh_cluster", cluster));
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// The gauges that name an agent or a caller.
fn named_gauges<'a>(status: &'a Status) -> [(&'static str, &'static str, Series<'a>); 9] {
    type Value<'a> = Option<(Option<(&'static str, &'a str)>, f64)>;
    let by_agent = |value: &dyn Fn(&'a ListedAgent) -> Value<'a>| -> Series<'a> {
        let series = |agent: &'a ListedAgent| {
            let (label, value) = value(agent)?;
            Some((
                [("agent", agent.name.as_str())]
                    .into_iter()
                    .chain(label)
                    .collect(),
                value,
            ))
        };
        status.agents.listed.iter().filter_map(series).collect()
    };
    let of_calls = |value: fn(&AgentCalls) -> Option<f64>| {
        by_agent(&|agent| Some((None, value(agent.calls.as_ref()?)?)))
    };
    let last_failure = by_agent(&|agent| {
        let failure = agent.calls.as_ref()?.last_failure.as_ref()?;
        Some((
            Some(("reason", &failure.reason)),
            failure.at_ms as f64 / 1000.0,
        ))
    });
    let consumers = status
        .tokens
        .iter()
        .flat_map(|tokens| &tokens.top_consumers);
    let consumers =
        consumers.map(|(name, tokens)| (vec![("consumer", name.as_str())], *tokens as f64));
    let subjects = status.alerts.iter().flat_map(|alert| {
        let subjects = alert.subjects.iter().take(SUBJECT_LABELS_MAX);
        subjects.map(|subject| {
            (
                vec![("alert", alert.name.label()), ("subject", subject.as_str())],
                1.0,
            )
        })
    });
    [
        (
            "kgents_status_alert_subject",
            "1 for each of the first 20 subjects of a firing alert",
            subjects.collect(),
        ),
        (
            "kgents_status_agent_state",
            "1 for the current state of an agent: healthy, degraded, failed, unknown or paused",
            by_agent(&|agent| Some((Some(("state", agent.state.as_str())), 1.0))),
        ),
        (
            "kgents_status_agent_calls_failing",
            "1 while an agent's calls keep failing, otherwise absent",
            by_agent(&|agent| agent.has_failing_calls.then_some((None, 1.0))),
        ),
        (
            "kgents_status_agent_calls_per_minute",
            "Calls of an agent a minute, over the last five minutes",
            of_calls(|it| Some(it.per_minute)),
        ),
        (
            "kgents_status_agent_success_ratio",
            "Share of an agent's calls in the last five minutes that did not fail",
            of_calls(|it| it.success_rate),
        ),
        (
            "kgents_status_agent_p50_seconds",
            "Median duration of an agent's calls in the last five minutes",
            of_calls(|it| Some(it.p50_ms? as f64 / 1000.0)),
        ),
        (
            "kgents_status_agent_p95_seconds",
            "95th percentile of the duration of an agent's calls in the last five minutes",
            of_calls(|it| Some(it.p95_ms? as f64 / 1000.0)),
        ),
        (
            "kgents_status_agent_last_failure_timestamp_seconds",
            "Unix time at which an agent last failed a call",
            last_failure,
        ),
        (
            "kgents_status_consumer_tokens",
            "Tokens used today by each of the callers that used most",
            consumers.collect(),
        ),
    ]
}

fn gauges(status: &Status) -> [(&'static str, &'static str, Series<'_>); 15] {
    let one = |value: Option<f64>| value.map(|value| (Vec::new(), value)).into_iter().collect();
    let by = |label, counts: &[(&'static str, u64)]| {
        counts
            .iter()
            .map(|&(name, count)| (vec![(label, name)], count as f64))
            .collect()
    };
    let agents = &status.agents;
    let routing = status.routing.as_ref();
    let tokens = status.tokens.as_ref();
    let proposals = &status.proposals;
    let top =
        tokens.and_then(|it| Some(it.top_consumers.first()?.1 as f64 / it.used.max(1) as f64));
    let fires = |name: &AlertName| f64::from(status.alerts.iter().any(|alert| alert.name == *name));
    [
        (
            "kgents_status_agents",
            "Agents of this cluster, by health: healthy, degraded, failed, unknown or paused",
            by(
                "health",
                &[
                    ("healthy", agents.healthy),
                    ("degraded", agents.degraded),
                    ("failed", agents.failed),
                    ("unknown", agents.unknown),
                    ("paused", agents.paused),
                ],
            ),
        ),
        (
            "kgents_status_routing_decisions",
            "Questions routed in the last five minutes",
            one(routing.map(|it| it.decisions as f64)),
        ),
        (
            "kgents_status_routing_cache_hit_ratio",
            "Share of the questions of the last five minutes that the route cache decided",
            one(routing.map(|it| it.cache_hit_rate)),
        ),
        (
            "kgents_status_routing_fallback_ratio",
            "Share of the questions of the last five minutes that no agent matched",
            one(routing.map(|it| it.fallback_rate)),
        ),
        (
            "kgents_status_routing_p99_seconds",
            "99th percentile of routing time in the last five minutes",
            one(routing.map(|it| it.p99_ms / 1000.0)),
        ),
        (
            "kgents_status_tokens_budget",
            "Sum of the token limits of the daily budgets",
            one(tokens.map(|it| it.budget as f64)),
        ),
        (
            "kgents_status_tokens_used",
            "Tokens used today, in budgets with any window",
            one(tokens.map(|it| it.used as f64)),
        ),
        (
            "kgents_status_tokens_projected",
            "Tokens that will be used by the end of the day, at the current rate",
            one(tokens.and_then(|it| it.projected).map(|it| it as f64)),
        ),
        (
            "kgents_status_tokens_per_minute",
            "Tokens used a minute, over the last 15 minutes",
            one(tokens.and_then(|it| it.burn_per_minute)),
        ),
        (
            "kgents_status_top_consumer_ratio",
            "Share of today's tokens used by the caller that used most",
            one(top),
        ),
        (
            "kgents_status_proposals",
            "Proposals, by state: pending, human_queue, auto_merged_today or rejected_today",
            by(
                "state",
                &[
                    ("pending", proposals.pending),
                    ("human_queue", proposals.human_queue),
                    ("auto_merged_today", proposals.auto_merged_today),
                    ("rejected_today", proposals.rejected_today),
                ],
            ),
        ),
        (
            "kgents_status_cross_cluster_calls_per_minute",
            "Calls a minute from one cluster to another, over the last five minutes",
            status
                .traffic
                .iter()
                .map(|flow| {
                    (
                        vec![("from", flow.from.as_str()), ("to", flow.to.as_str())],
                        flow.per_minute,
                    )
                })
                .collect(),
        ),
        (
            "kgents_status_standbys",
            "Replicas of the nucleus that could take over from the leader",
            one(status.database.as_ref().map(|it| it.standbys() as f64)),
        ),
        (
            "kgents_status_alert",
            "1 while the alert fires, otherwise 0",
            AlertName::known()
                .iter()
                .map(|name| (vec![("alert", name.label())], fires(name)))
                .collect(),
        ),
        (
            "kgents_status_requests",
            "Calls of agents and models by this cluster's callers in the last five minutes",
            one(status
                .requests
                .as_ref()
                .map(|all| all.iter().sum::<u64>() as f64)),
        ),
    ]
}
