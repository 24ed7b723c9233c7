//! A report's wording, which all formats share.

use crate::report::{Report, Residency};

const MISSING: &str = "no data";

pub(super) struct Section {
    pub title: &'static str,
    /// Labels with their values.
    pub figures: Vec<(String, String)>,
    /// Sentences, each with the events behind it.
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

pub(super) fn sections(report: &Report) -> [Section; 5] {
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
    let (calls, audit, residency) = (
        report.interactions.as_ref(),
        report.audit.as_ref(),
        report.residency.as_ref(),
    );
    let area = report.settings.residency.to_uppercase();
    let violations = residency.iter().flat_map(|it| &it.violations);
    let anomalies = report.anomalies.iter().flatten();
    let checkpoints = report.proof.checkpoints.iter();
    [
        section(
            "Agent interactions",
            vec![
                figure("Total", calls.map(|it| number(it.total))),
                figure(
                    "Cross-cluster",
                    calls.map(|it| share(it.cross_cluster, it.total)),
                ),
                figure(
                    "Policy denials",
                    calls.map(|it| share(it.denials, it.total)),
                ),
            ],
            Vec::new(),
        ),
        section(
            "Data residency",
            vec![
                figure(
                    &format!("{area} data processed in {area}"),
                    residency.filter(|it| it.declared > 0).map(in_region),
                ),
                figure(
                    "Calls without a data class",
                    residency.map(|it| number(it.undeclared)),
                ),
                figure(
                    "GDPR deletion requests",
                    report.erasures.as_ref().map(|it| match it.pending.len() {
                        _ if it.requests == 0 => "0".to_owned(),
                        0 => format!("{} (all completed)", number(it.requests)),
                        pending => format!("{} ({pending} not completed)", number(it.requests)),
                    }),
                ),
            ],
            violations
                .map(|it| {
                    (
                        format!(
                            "{} data went to {} in {}",
                            it.data_class, it.target, it.region
                        ),
                        vec![it.event.clone()],
                    )
                })
                .collect(),
        ),
        section(
            "Audit trail",
            vec![
                figure("Events logged", audit.map(|it| number(it.events))),
                figure(
                    "Events with full trace",
                    audit.map(|it| share(it.with_trace, it.events)),
                ),
                figure("Gaps", audit.map(|it| number(it.gaps))),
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
                .map(|it| (format!("{}: {}", it.date, it.text), it.events.clone()))
                .collect(),
        ),
        section(
            "Proof",
            vec![figure(
                "Signed",
                Some(
                    if report.proof.signature.is_some() {
                        "yes"
                    } else {
                        "no"
                    }
                    .to_owned(),
                ),
            )],
            checkpoints
                .map(|it| {
                    (
                        format!(
                            "{}: {} records, root {}, key {}",
                            it.origin,
                            number(it.size),
                            it.root,
                            it.key
                        ),
                        Vec::new(),
                    )
                })
                .collect(),
        ),
    ]
}

fn in_region(residency: &Residency) -> String {
    let Residency {
        declared,
        in_region,
        unknown_region,
        ..
    } = *residency;
    let unknown = format!("{} went to agents without a region", number(unknown_region));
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

fn share(part: u64, whole: u64) -> String {
    if whole == 0 {
        number(part)
    } else {
        format!("{} ({})", number(part), percent(part, whole))
    }
}

/// With two decimals, or as many as it takes not to read as none or all.
fn percent(part: u64, whole: u64) -> String {
    let exact = part as f64 * 100.0 / whole as f64;
    let is_misleading =
        |text: &String| (text == "0" && part > 0) || (text == "100" && part < whole);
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
        let whole = 1_247_892;
        let shown = [0, 47, 12_847, whole - 1, whole].map(|part| share(part, whole));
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
