//! A health decider that counts a slow probe as a failure, so that an overloaded agent gets no
//! questions. The built-in decider only marks such an agent as degraded.

// This world has only the interface `judging`. The built-in decider serves the others.
wit_bindgen::generate!({ path: "wit", world: "health" });

use exports::kgents::health::judging::{Guest, Limits, Outcome, Probe, Status, Verdict};

/// A probe that takes longer has failed.
const LATENCY_MS_MAX: u32 = 1000;

struct StrictHealth;

impl Guest for StrictHealth {
    fn judge(mut probes: Vec<Probe>, limits: Limits, now_ms: u64) -> Verdict {
        probes.sort_by_key(|probe| probe.at_ms);
        let is_recent =
            |probe: &Probe| now_ms.saturating_sub(probe.at_ms) <= limits.stale_ms.max(1);
        if !probes.last().is_some_and(is_recent) {
            return Verdict {
                status: Status::Unknown,
                reason: "it has no recent probe".to_owned(),
            };
        }

        let failures = probes
            .iter()
            .rev()
            .take_while(|probe| !passed(probe))
            .count();
        if failures == 0 {
            return Verdict {
                status: Status::Healthy,
                reason: format!("it answered within {LATENCY_MS_MAX} ms"),
            };
        }
        let status = if failures < limits.failures as usize {
            Status::Degraded
        } else {
            Status::Failed
        };
        Verdict {
            status,
            reason: format!(
                "probes in a row that failed or took over {LATENCY_MS_MAX} ms: {failures}"
            ),
        }
    }
}

fn passed(probe: &Probe) -> bool {
    matches!(probe.outcome, Outcome::Answered(latency_ms) if latency_ms <= LATENCY_MS_MAX)
}

export!(StrictHealth);
