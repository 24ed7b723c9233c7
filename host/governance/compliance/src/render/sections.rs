//! A report's wording, which all formats share.

use kgents_types::caller::{CallerRef, display_path};

use crate::report::{Proof, Report, Residency};
use crate::spending::{Spending, Usage};
use crate::tools::{ApprovalCounts, CallCounts, Tools};

const MISSING: &str = "no data";

pub(super) struct Section {
    pub title: &'static str,
    /// Labels with their values.
    pub figures: Vec<(String, String)>,
    /// Findings, each with the names of its events.
    pub items: Vec<(String, Vec<String>)>,
}

pub(super) fn period(report: &Report) -> String {
    let settings = &report.settings;
    let zone = if settings.time_zone == "UTC" {
        String::new()
    } else {
        format!(" ({})", settings.time_zone)
    };
    format!("{} to {}{zone}", settings.start, settings.end)
}

pub(super) fn sections(report: &Report) -> Vec<Section> {
    let mut sections = Vec::from(standard_sections(report));
    let proof = sections.pop();
    sections.extend(report.tools.as_ref().map(tools));
    sections.extend(report.approvals.as_ref().map(approvals));
    sections.extend(report.spending.as_ref().map(spending));
    sections.extend(proof);
    sections
}

fn tools(tools: &Tools) -> Section {
    let item = |name: &str, counts: &CallCounts| {
        let [calls, denials, failures] =
            [counts.calls, counts.denials, counts.failures].map(number);
        let text = format!("{name}: calls {calls}, denials {denials}, failures {failures}");
        (text, Vec::<String>::new())
    };
    let listed = tools.by_tool.iter().map(|row| {
        let name = format!("{}/{}", row.agent.escape_debug(), row.tool.escape_debug());
        item(&name, &row.counts)
    });
    let unlisted = tools
        .unlisted
        .iter()
        .map(|counts| item("Other tools", counts));
    let total = &tools.total;
    Section {
        title: "Tool calls",
        figures: vec![
            ("Total".to_owned(), number(total.calls)),
            ("Denied".to_owned(), share(total.denials, total.calls)),
            ("Failed".to_owned(), share(total.failures, total.calls)),
        ],
        items: listed.chain(unlisted).collect(),
    }
}

fn approvals(counts: &ApprovalCounts) -> Section {
    Section {
        title: "Approvals",
        figures: vec![
            ("Requested".to_owned(), number(counts.requested)),
            ("Approved".to_owned(), number(counts.approved)),
            ("Denied".to_owned(), number(counts.denied)),
        ],
        items: Vec::new(),
    }
}

fn spending(spending: &Spending) -> Section {
    let item = |caller: &str, usage: &Usage| {
        let requests = number(usage.requests);
        let calls = number(usage.calls);
        let agent_tokens = number(usage.agent_tokens);
        let model_tokens = number(usage.model_tokens);
        let cost = usage.cost_micros as f64 / 1e6;
        let caller = match CallerRef::of(caller) {
            Some(_) => display_path(caller).into_owned(),
            None => caller.escape_debug().to_string(),
        };
        let text = format!(
            "{caller}: requests {requests}, calls {calls}, agent tokens {agent_tokens}, model tokens {model_tokens}, cost {cost}"
        );
        (text, Vec::<String>::new())
    };
    let count = spending.by_original_caller.len() as u64;
    let listed = spending.by_original_caller.iter();
    let listed = listed.map(|row| item(&row.caller, &row.usage));
    let unlisted = spending.unlisted.iter();
    let unlisted = unlisted.map(|usage| item("Other callers", usage));
    Section {
        title: "Spending by original caller",
        figures: vec![("Listed callers".to_owned(), number(count))],
        items: listed.chain(unlisted).collect(),
    }
}

/// The sections that every report has. The proof is last.
fn standard_sections(report: &Report) -> [Section; 5] {
    let figure = |label: &str, value: Option<String>| {
        (
            label.to_owned(),
            value.unwrap_or_else(|| MISSING.to_owned()),
        )
    };
    let section = |title, figures, items| Section {
        title,
        figures,
        items,
    };
    let calls = report.interactions.as_ref();
    let audit = report.audit.as_ref();
    let residency = report.residency.as_ref();
    let area = report.settings.residency.to_uppercase();
    let violations = residency.iter().flat_map(|residency| &residency.violations);
    let anomalies = report.anomalies.iter().flatten();
    let checkpoints = report.proof.checkpoints.iter();
    [
        section(
            "Agent interactions",
            vec![
                figure("Total", calls.map(|calls| number(calls.total))),
                figure(
                    "Cross-cluster",
                    calls.map(|calls| share(calls.cross_cluster, calls.total)),
                ),
                figure(
                    "Policy denials",
                    calls.map(|calls| share(calls.denials, calls.total)),
                ),
            ],
            Vec::new(),
        ),
        section(
            "Data residency",
            vec![
                figure(
                    &format!("{area} data processed in {area}"),
                    residency
                        .filter(|residency| residency.declared > 0)
                        .map(in_region),
                ),
                figure(
                    "Calls without a data class",
                    residency.map(|residency| number(residency.undeclared)),
                ),
                figure(
                    "GDPR deletion requests",
                    report
                        .erasures
                        .as_ref()
                        .map(|erasures| match erasures.pending.len() {
                            _ if erasures.requests == 0 => "0".to_owned(),
                            0 => format!("{} (all completed)", number(erasures.requests)),
                            pending => {
                                format!("{} ({pending} not completed)", number(erasures.requests))
                            }
                        }),
                ),
            ],
            violations
                .map(|violation| {
                    (
                        format!(
                            "{} data went to {} in {}",
                            violation.data_class, violation.target, violation.region
                        ),
                        vec![violation.event.clone()],
                    )
                })
                .collect(),
        ),
        section(
            "Audit trail",
            vec![
                figure("Events logged", audit.map(|audit| number(audit.events))),
                figure(
                    "Events with full trace",
                    audit.map(|audit| share(audit.with_trace, audit.events)),
                ),
                figure("Gaps", audit.map(|audit| number(audit.gaps))),
            ],
            Vec::new(),
        ),
        section(
            "Anomalies detected",
            vec![figure(
                "Unusual access patterns",
                report
                    .anomalies
                    .as_ref()
                    .map(|all| number(all.len() as u64)),
            )],
            anomalies
                .map(|anomaly| {
                    (
                        format!("{}: {}", anomaly.date, anomaly.display_text()),
                        anomaly.events.clone(),
                    )
                })
                .collect(),
        ),
        section(
            "Proof",
            proof_figures(&report.proof),
            checkpoints
                .map(|checkpoint| {
                    (
                        format!(
                            "{}: {} records, root {}, key {}",
                            checkpoint.origin,
                            number(checkpoint.size),
                            checkpoint.root,
                            checkpoint.key
                        ),
                        Vec::new(),
                    )
                })
                .collect(),
        ),
    ]
}

fn proof_figures(proof: &Proof) -> Vec<(String, String)> {
    let signed = if proof.signature.is_some() {
        "yes"
    } else {
        "no"
    };
    let relied = match proof.verified_earlier {
        0 => "no".to_owned(),
        count => format!("for {} records", number(count)),
    };
    let mut figures = vec![
        ("Signed".to_owned(), signed.to_owned()),
        ("Relies on earlier verification".to_owned(), relied),
    ];
    if let Some(digest) = &proof.decider {
        figures.push(("Anomalies judged by".to_owned(), digest.clone()));
    }
    figures
}

fn in_region(residency: &Residency) -> String {
    let Residency {
        declared,
        in_region,
        unknown_region,
        ..
    } = *residency;
    let unknown = format!(
        "{} went to agents or models without a region",
        number(unknown_region)
    );
    match unknown_region {
        0 => format!(
            "{} ({} of {})",
            percent(in_region, declared),
            number(in_region),
            number(declared)
        ),
        _ if unknown_region == declared => format!("unknown; {unknown}"),
        _ => format!(
            "at least {} ({} of {}); {unknown}",
            percent(in_region, declared),
            number(in_region),
            number(declared)
        ),
    }
}

pub(super) fn number(value: u64) -> String {
    match value / 1000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1000),
    }
}

fn share(part: u64, total: u64) -> String {
    if total == 0 {
        number(part)
    } else {
        format!("{} ({})", number(part), percent(part, total))
    }
}

/// Formats with two decimals, or more if rounding would wrongly give 0 % or 100 %.
fn percent(part: u64, total: u64) -> String {
    let exact = part as f64 * 100.0 / total as f64;
    let is_misleading =
        |text: &String| (text == "0" && part > 0) || (text == "100" && part < total);
    let rounded = (2..18).map(|decimals| {
        format!("{exact:.decimals$}")
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned()
    });
    format!(
        "{}%",
        rounded
            .into_iter()
            .find(|text| !is_misleading(text))
            .unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_all_is_100_percent_and_only_none_is_0() {
        let total = 1_247_892;
        let shown = [0, 47, 12_847, total - 1, total].map(|part| share(part, total));
        assert_eq!(
            shown,
            [
                "0 (0%)",
                "47 (0.004%)",
                "12,847 (1.03%)",
                "1,247,891 (99.9999%)",
                "1,247,892 (100%)"
            ]
        );
    }
}
