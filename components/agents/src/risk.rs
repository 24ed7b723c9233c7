//! The risk of a proposal: `base × velocity × magnitude × tests`, capped at 1.

pub use crate::bindings::governing::{Assessment, Change, Term};

/// Other proposals raise the velocity factor for one hour.
const VELOCITY_WINDOW_MS: f64 = 3_600_000.0;

/// Assesses a change.
#[must_use]
pub fn assess(change: &Change) -> Assessment {
    let Change {
        change_type,
        lines,
        files,
        tests,
        ..
    } = change;
    let weights = change
        .others_ms
        .iter()
        .map(|age| 1.0 - *age as f64 / VELOCITY_WINDOW_MS)
        .filter(|weight| *weight > 0.0);
    let others = weights.clone().count();
    let coverage = (f64::from(tests.unsigned_abs()) + 1.0).log2();
    let terms = [
        ("base", base(change_type), change_type.clone()),
        (
            "velocity",
            1.0 + 0.1 * weights.sum::<f64>(),
            format!("other proposals in the last hour: {others}"),
        ),
        (
            "magnitude",
            1.0 + 0.1 * (f64::from(*lines) + 10.0 * f64::from(*files) + 1.0).log2(),
            format!("changed lines: {lines}, files: {files}"),
        ),
        (
            "tests",
            if *tests < 0 {
                (1.0 + 0.1 * coverage).min(1.5)
            } else {
                (1.0 - 0.05 * coverage).max(0.5)
            },
            format!("net tests added: {tests}"),
        ),
    ];
    let risk = terms
        .iter()
        .map(|(_, value, _)| value)
        .product::<f64>()
        .min(1.0);
    let (level, approvals) = match risk {
        ..=0.2 => ("low", u8::from(change.widens)),
        ..=0.5 => ("medium", 1),
        ..=0.8 => ("high", 2),
        _ => ("critical", 2),
    };
    let term = |(name, value, reason): (&str, f64, String)| Term {
        name: name.to_owned(),
        value,
        reason,
    };
    Assessment {
        risk,
        level: level.to_owned(),
        terms: terms.map(term).into(),
        approvals,
        needs_person: level == "critical",
    }
}

fn base(change_type: &str) -> f64 {
    match change_type {
        "CODE_PATCH" | "AGENT_SCALE" => 0.1,
        "CONFIG_UPDATE" => 0.2,
        "CODE_FEATURE" | "AGENT_DEPLOY" | "MEMORY_COMPACT" => 0.3,
        "CODE_REFACTOR" | "AGENT_UPGRADE" => 0.4,
        "CONFIG_SECRET" | "MEMORY_MIGRATE" => 0.6,
        "AGENT_DELETE" => 0.7,
        "MEMORY_DELETE" => 0.8,
        "RISK_OVERRIDE" => 0.9,
        _ => 0.5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn risks_follow_the_formula() {
        // Five lines and one file give a magnitude of 1.4.
        for (change_type, tests, others_ms, widens, risk, approvals) in [
            ("AGENT_SCALE", 0, vec![], false, 0.14, 0),
            ("AGENT_SCALE", 0, vec![], true, 0.14, 1),
            (
                "CONFIG_UPDATE",
                0,
                vec![1_800_000, 7_200_000],
                false,
                0.294,
                1,
            ),
            ("POLICY_UPDATE", 3, vec![], false, 0.63, 2),
            ("AGENT_DELETE", -3, vec![], false, 1.0, 2),
        ] {
            let found = assess(&Change {
                change_type: change_type.into(),
                lines: 5,
                files: 1,
                tests,
                others_ms,
                widens,
            });
            assert!((found.risk - risk).abs() < 1e-9, "{found:?}");
            assert_eq!(
                (found.approvals, found.needs_person),
                (approvals, risk > 0.8)
            );
        }
    }
}
