//! The status as rows of text.

use kgents_types::caller::{display_account, display_path};

use crate::model::{AgentCalls, Status, Tokens};
use crate::names::AgentState;

impl Status {
    /// The six panels as labels and values, which every text view shows.
    pub fn panels(&self) -> [(&'static str, Vec<(String, String)>); 6] {
        let row = |label: &str, value: Option<String>| {
            (
                label.to_owned(),
                value.unwrap_or_else(|| "no data".to_owned()),
            )
        };
        let count = |label: &str, value: u64| row(label, Some(number(value)));

        let agents = &self.agents;
        let routing = self.routing.as_ref();
        let tokens = self.tokens.as_ref();
        let proposals = &self.proposals;
        let ailing = |label: &str, value: u64| {
            let paused = agents
                .listed
                .iter()
                .filter(|agent| agent.state == AgentState::Paused);
            let names: Vec<&str> = agents
                .ailing
                .iter()
                .map(|(name, health)| (name, health.as_str()))
                .chain(paused.map(|agent| (&agent.name, agent.state.as_str())))
                .filter(|(_, health)| label.eq_ignore_ascii_case(health))
                .map(|(name, _)| name.as_str())
                .take(3)
                .collect();
            row(
                label,
                Some(if names.is_empty() {
                    number(value)
                } else {
                    format!("{} ({})", number(value), names.join(", "))
                }),
            )
        };
        let mut traffic: Vec<_> = self
            .traffic
            .iter()
            .map(|flow| {
                (
                    format!("{} → {}", flow.from, flow.to),
                    format!("{:.1}/min", flow.per_minute),
                )
            })
            .collect();
        if traffic.is_empty() {
            traffic.push(row(
                "Calls",
                self.requests.as_ref().map(|_| "none".to_owned()),
            ));
        }
        let mut alerts: Vec<_> = self
            .alerts
            .iter()
            .map(|alert| {
                (
                    alert.name.to_string(),
                    if self.clusters.len() > 1 {
                        format!("{}: {}", alert.cluster, alert.message)
                    } else {
                        alert.message.clone()
                    },
                )
            })
            .collect();
        alerts.splice(
            0..0,
            self.missing.iter().map(|missing| {
                (
                    format!("No status from {}", missing.cluster),
                    missing.reason.clone(),
                )
            }),
        );
        if alerts.is_empty() {
            alerts.push(row("Firing", Some("none".to_owned())));
        }
        let other_budgets = self.other_budgets.iter().take(3).map(|budget| {
            let used = number(budget.used);
            let limit = number(budget.limit);
            let label = format!("{} ({})", display_account(&budget.account), budget.window);
            row(&label, Some(format!("{used} of {limit}")))
        });
        let unlisted = self.other_budgets.len().saturating_sub(3);
        let unlisted = (unlisted > 0).then(|| count("More budgets", unlisted as u64));
        let unmetered = (!agents.unmetered.is_empty()).then(|| {
            let names: Vec<&str> = agents
                .unmetered
                .iter()
                .take(3)
                .map(String::as_str)
                .collect();
            let more = if agents.unmetered.len() > names.len() {
                ", …"
            } else {
                ""
            };
            row("No usage reported", Some(names.join(", ") + more))
        });
        [
            (
                "Agent health",
                [
                    row(
                        "Healthy",
                        Some(format!(
                            "{}/{} ({})",
                            number(agents.healthy),
                            number(agents.total),
                            share(agents.healthy, agents.total)
                        )),
                    ),
                    ailing("Degraded", agents.degraded),
                    ailing("Failed", agents.failed),
                ]
                .into_iter()
                .chain((agents.paused > 0).then(|| ailing("Paused", agents.paused)))
                .chain([count("Not probed", agents.unknown)])
                .collect(),
            ),
            (
                "Semantic routing",
                vec![
                    row(
                        "Cache hit rate",
                        routing.map(|routing| percent(routing.cache_hit_rate)),
                    ),
                    row(
                        "P99 latency",
                        routing.map(|routing| format!("{:.2} ms", routing.p99_ms)),
                    ),
                    row(
                        "Fallback rate",
                        routing.map(|routing| percent(routing.fallback_rate)),
                    ),
                    row(
                        "Decisions",
                        routing.map(|routing| number(routing.decisions)),
                    ),
                ],
            ),
            (
                "Token economy",
                [
                    row("Daily budget", tokens.map(|tokens| number(tokens.budget))),
                    row("Used", tokens.map(used_today)),
                    row(
                        "Projected",
                        tokens.and_then(|tokens| tokens.projected).map(number),
                    ),
                    row("Top consumer", tokens.and_then(top_consumer)),
                ]
                .into_iter()
                .chain(other_budgets)
                .chain(unlisted)
                .chain(unmetered)
                .collect(),
            ),
            (
                "Proposal activity",
                vec![
                    count("Pending", proposals.pending),
                    count("Auto-merged today", proposals.auto_merged_today),
                    count("Rejected today", proposals.rejected_today),
                    count("Review queue", proposals.human_queue),
                    row(
                        "Waiting approvals",
                        self.approvals.map(|approvals| approvals.text()),
                    ),
                ],
            ),
            ("Cross-cluster traffic", traffic),
            ("Alerts", alerts),
        ]
    }

    /// A panel with the location and digest of each component.
    pub fn components_panel(&self) -> (&'static str, Vec<(String, String)>) {
        let rows = self.components.iter().map(|component| {
            let state = match (&component.problem, &component.digest) {
                (Some(problem), _) => format!("down: {problem}"),
                (None, Some(digest)) => format!("{digest:.19}"),
                (None, None) => "no digest reported".to_owned(),
            };
            let source = component.source.as_ref();
            let source = source.map(|source| format!("{source}, "));
            let location = &component.location;
            let running = format!("{location} ({}{state})", source.unwrap_or_default());
            let value = match &component.warning {
                Some(warning) if component.digest.is_none() => format!("{location}: {warning}"),
                Some(warning) => format!("{running}: {warning}"),
                None => running,
            };
            (component.name.clone(), value)
        });
        ("Components", rows.collect())
    }

    /// A further panel, for a mesh on a database.
    pub fn database_panel(&self) -> Option<(&'static str, Vec<(String, String)>)> {
        let database = self.database.as_ref()?;
        let replicas = database.replicas.iter().map(|replica| {
            let role = if replica.is_leader {
                "Leader"
            } else {
                "Standby"
            };
            let mut text = format!("{} ({})", replica.address, replica.version);
            if let Some(problem) = &replica.lead_problem {
                text = format!("{text} is not ready to lead: {problem}");
            }
            (role.to_owned(), text)
        });
        let server = ("PostgreSQL".to_owned(), database.version.clone());
        Some(("Replicas", replicas.chain([server]).collect()))
    }
}

impl AgentCalls {
    /// The calls a minute, the success rate, p50 and p95, as every text view shows them. A figure
    /// without data is `-`.
    pub fn figures(&self) -> [String; 4] {
        let duration = |ms: u64| match ms {
            0..1000 => format!("{ms} ms"),
            _ => format!("{:.1} s", ms as f64 / 1000.0),
        };
        [
            Some(format!("{:.1}", self.per_minute)),
            self.success_rate
                .map(|rate| format!("{:.1}%", rate * 100.0)),
            self.p50_ms.map(duration),
            self.p95_ms.map(duration),
        ]
        .map(|figure| figure.unwrap_or_else(|| "-".to_owned()))
    }
}

/// Today's tokens, and how full the daily budgets are.
fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

fn share(part: u64, total: u64) -> String {
    percent(part as f64 / total.max(1) as f64)
}

fn top_consumer(tokens: &Tokens) -> Option<String> {
    let (name, used) = tokens.top_consumers.first()?;
    Some(format!(
        "{} ({})",
        display_path(name),
        share(*used, tokens.used)
    ))
}

fn used_today(tokens: &Tokens) -> String {
    let of_daily = tokens.used.saturating_sub(tokens.used_of_other_budgets);
    let percent = of_daily as f64 / tokens.budget.max(1) as f64 * 100.0;
    match (number(tokens.used), tokens.used_of_other_budgets) {
        (used, 0) => format!("{used} ({percent:.1}%)"),
        (used, _) if tokens.budget == 0 => used,
        (used, _) => format!("{used} (daily: {percent:.1}%)"),
    }
}

/// A count with commas between its thousands.
pub fn number(value: u64) -> String {
    match value / 1000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1000),
    }
}
