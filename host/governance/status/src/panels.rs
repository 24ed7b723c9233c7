//! The status as rows of text.

use crate::model::Status;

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
        let percent = |share: f64| format!("{:.1}%", share * 100.0);
        let share = |part: u64, whole: u64| percent(part as f64 / whole.max(1) as f64);
        let (agents, routing, tokens, proposals) = (
            &self.agents,
            self.routing.as_ref(),
            self.tokens.as_ref(),
            &self.proposals,
        );
        let ailing = |label: &str, value: u64| {
            let names: Vec<&str> = agents
                .ailing
                .iter()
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
                    alert.name.clone(),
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
            self.missing.iter().map(|one| {
                (
                    format!("No status from {}", one.cluster),
                    one.reason.clone(),
                )
            }),
        );
        if alerts.is_empty() {
            alerts.push(row("Firing", Some("none".to_owned())));
        }
        [
            (
                "Agent health",
                vec![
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
                    count("Not probed", agents.unknown),
                ],
            ),
            (
                "Semantic routing",
                vec![
                    row(
                        "Cache hit rate",
                        routing.map(|it| percent(it.cache_hit_rate)),
                    ),
                    row(
                        "P99 latency",
                        routing.map(|it| format!("{:.2} ms", it.p99_ms)),
                    ),
                    row("Fallback rate", routing.map(|it| percent(it.fallback_rate))),
                    row("Decisions", routing.map(|it| number(it.decisions))),
                ],
            ),
            (
                "Token economy",
                vec![
                    row("Daily budget", tokens.map(|it| number(it.budget))),
                    row(
                        "Used",
                        tokens.map(|it| {
                            format!("{} ({})", number(it.used), share(it.used, it.budget))
                        }),
                    ),
                    row("Projected", tokens.and_then(|it| it.projected).map(number)),
                    row(
                        "Top consumer",
                        tokens.and_then(|it| {
                            it.top_consumers
                                .first()
                                .map(|(name, used)| format!("{name} ({})", share(*used, it.used)))
                        }),
                    ),
                ],
            ),
            (
                "Proposal activity",
                vec![
                    count("Pending", proposals.pending),
                    count("Auto-merged today", proposals.auto_merged_today),
                    count("Rejected today", proposals.rejected_today),
                    count("Review queue", proposals.human_queue),
                ],
            ),
            ("Cross-cluster traffic", traffic),
            ("Alerts", alerts),
        ]
    }
}

/// A count with commas between its thousands.
pub fn number(value: u64) -> String {
    match value / 1000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1000),
    }
}
