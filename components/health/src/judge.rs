//! Derives a status from the last probe and the number of consecutive failures.

use crate::probe::{Limits, Outcome, Probe, Status, Verdict};

/// Computes an agent's health from `probes` at `now_ms` (milliseconds since the Unix epoch).
///
/// The probes need not be sorted. Probes with equal timestamps keep their input order.
///
/// The last probe determines the status:
/// - A timely response is healthy and a slow one is degraded. Both reset the failure count.
/// - Any other outcome is degraded and increments the failure count.
///
/// The status is failed once the failure count reaches the limit. A probe with a future
/// timestamp (the clock went back) counts as fresh.
pub fn judge(probes: &[Probe], limits: Limits, now_ms: u64) -> Verdict {
    // Sorting is cheap: the host keeps only a few probes per agent.
    let mut ordered: Vec<&Probe> = probes.iter().collect();
    ordered.sort_by_key(|probe| probe.at_ms);
    let Some(last) = ordered.last() else {
        return verdict(Status::Unknown, String::from("it has not been probed yet"));
    };
    let age_ms = now_ms.saturating_sub(last.at_ms);
    let stale_ms = limits.stale_ms.max(1);
    if age_ms > stale_ms {
        let reason = format!(
            "the last probe is {} old, older than the {} that count",
            duration(age_ms),
            duration(stale_ms)
        );
        return verdict(Status::Unknown, reason);
    }
    let failures = failures_since_answer(&ordered);
    let failures_max = usize::try_from(limits.failures.max(1)).unwrap_or(usize::MAX);
    let slow_ms = limits.slow_ms.max(1);
    let how = sentence(last.outcome);
    match last.outcome {
        Outcome::Answered(took_ms) if took_ms <= slow_ms => verdict(Status::Healthy, how),
        Outcome::Answered(_) => verdict(
            Status::Degraded,
            format!("{how}, slower than {}", duration(slow_ms.into())),
        ),
        _ => verdict(
            if failures >= failures_max {
                Status::Failed
            } else {
                Status::Degraded
            },
            format!(
                "{how}; {} since it last answered well, failed at {failures_max}",
                times(failures)
            ),
        ),
    }
}

fn verdict(status: Status, reason: String) -> Verdict {
    Verdict { status, reason }
}

/// Counts the failures since the last successful response.
fn failures_since_answer(ordered: &[&Probe]) -> usize {
    ordered
        .iter()
        .rev()
        .take_while(|probe| !matches!(probe.outcome, Outcome::Answered(_)))
        .count()
}

fn sentence(outcome: Outcome) -> String {
    match outcome {
        Outcome::Answered(took_ms) => format!("it answered in {}", duration(took_ms.into())),
        Outcome::Status(code) => format!("it answered with HTTP status {code}"),
        Outcome::Unreachable => String::from("it could not be reached"),
        Outcome::TimedOut(budget_ms) => {
            format!("it did not answer within {}", duration(budget_ms.into()))
        }
        Outcome::Malformed => {
            String::from("it answered with something that is not an agent's answer")
        }
    }
}

fn times(failures: usize) -> String {
    match failures {
        1 => String::from("1 failure"),
        many => format!("{many} failures"),
    }
}

/// Formats a duration as `950 ms`, `12 s`, `3 min`, `5 h` or `2 d`, rounding down. Uses the
/// largest unit that gives a value of at least 2 (at least 10 for seconds).
fn duration(ms: u64) -> String {
    let (size_ms, unit) = match ms {
        172_800_000.. => (86_400_000, "d"),
        7_200_000.. => (3_600_000, "h"),
        120_000.. => (60_000, "min"),
        10_000.. => (1_000, "s"),
        _ => (1, "ms"),
    };
    format!("{} {unit}", ms / size_ms)
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Answered, Malformed, TimedOut, Unreachable};
    use super::*;
    use proptest::prelude::*;

    const LIMITS: Limits = Limits {
        slow_ms: 5_000,
        failures: 3,
        stale_ms: 60_000,
    };

    /// One probe a second, the last one second ago.
    fn probes(outcomes: &[Outcome]) -> Vec<Probe> {
        (1_u64..)
            .zip(outcomes)
            .map(|(n, &outcome)| Probe {
                at_ms: n * 1_000,
                outcome,
            })
            .collect()
    }

    fn check(outcomes: &[Outcome], status: Status, reason: &str) {
        let now_ms = (outcomes.len() as u64 + 1) * 1_000;
        let got = judge(&probes(outcomes), LIMITS, now_ms);
        assert_eq!(
            (got.status, got.reason.as_str()),
            (status, reason),
            "{outcomes:?}"
        );
    }

    #[test]
    fn an_agent_never_probed_is_unknown() {
        check(&[], Status::Unknown, "it has not been probed yet");
    }

    #[test]
    fn an_answer_in_time_is_healthy() {
        check(&[Answered(12)], Status::Healthy, "it answered in 12 ms");
        check(
            &[Answered(5_000)],
            Status::Healthy,
            "it answered in 5000 ms",
        );
    }

    #[test]
    fn slowness_degrades_and_never_fails() {
        check(
            &[Answered(5_001)],
            Status::Degraded,
            "it answered in 5001 ms, slower than 5000 ms",
        );
        check(
            &[Answered(12_000); 9],
            Status::Degraded,
            "it answered in 12 s, slower than 5000 ms",
        );
    }

    #[test]
    fn failures_degrade_until_the_limit_is_reached() {
        check(
            &[Answered(1), Unreachable],
            Status::Degraded,
            "it could not be reached; 1 failure since it last answered well, failed at 3",
        );
        check(
            &[Answered(1), Unreachable, Outcome::Status(503), Malformed],
            Status::Failed,
            "it answered with something that is not an agent's answer; 3 failures since it last answered well, failed at 3",
        );
        check(
            &[Outcome::Status(500); 4],
            Status::Failed,
            "it answered with HTTP status 500; 4 failures since it last answered well, failed at 3",
        );
    }

    #[test]
    fn probes_that_keep_timing_out_fail_an_agent() {
        check(
            &[Answered(1), TimedOut(900)],
            Status::Degraded,
            "it did not answer within 900 ms; 1 failure since it last answered well, failed at 3",
        );
        check(
            &[TimedOut(900), Unreachable, TimedOut(10_000)],
            Status::Failed,
            "it did not answer within 10 s; 3 failures since it last answered well, failed at 3",
        );
    }

    #[test]
    fn one_good_probe_recovers_a_failed_agent() {
        check(
            &[Unreachable, Unreachable, Unreachable, Answered(9)],
            Status::Healthy,
            "it answered in 9 ms",
        );
        check(
            &[Unreachable, Unreachable, Unreachable, Answered(9_000)],
            Status::Degraded,
            "it answered in 9000 ms, slower than 5000 ms",
        );
        check(
            &[Unreachable, Unreachable, Answered(9), Unreachable],
            Status::Degraded,
            "it could not be reached; 1 failure since it last answered well, failed at 3",
        );
    }

    #[test]
    fn stale_probes_give_unknown() {
        let old = probes(&[Answered(1)]);
        assert_eq!(judge(&old, LIMITS, 61_000).status, Status::Healthy);
        let got = judge(&old, LIMITS, 61_001);
        assert_eq!(got.status, Status::Unknown);
        assert_eq!(
            got.reason,
            "the last probe is 60 s old, older than the 60 s that count"
        );
        assert_eq!(
            judge(&probes(&[Unreachable; 5]), LIMITS, 10_000_000).status,
            Status::Unknown
        );
    }

    #[test]
    fn a_clock_that_went_back_makes_a_probe_fresh() {
        assert_eq!(
            judge(&probes(&[Answered(1)]), LIMITS, 0).status,
            Status::Healthy
        );
    }

    #[test]
    fn limits_of_zero_count_as_one() {
        let limits = Limits {
            slow_ms: 0,
            failures: 0,
            stale_ms: 0,
        };
        assert_eq!(
            judge(&probes(&[Answered(1)]), limits, 1_001).status,
            Status::Healthy
        );
        assert_eq!(
            judge(&probes(&[Unreachable]), limits, 1_001).status,
            Status::Failed
        );
        assert_eq!(judge(&[], limits, 1_001).status, Status::Unknown);
        assert_eq!(
            judge(&probes(&[Answered(1)]), limits, 1_002).status,
            Status::Unknown
        );
    }

    #[test]
    fn durations_use_a_readable_unit() {
        for (ms, text) in [
            (0, "0 ms"),
            (9_999, "9999 ms"),
            (10_000, "10 s"),
            (119_999, "119 s"),
            (120_000, "2 min"),
            (7_199_999, "119 min"),
            (7_200_000, "2 h"),
            (172_800_000, "2 d"),
        ] {
            assert_eq!(duration(ms), text);
        }
    }

    fn any_outcome() -> impl Strategy<Value = Outcome> {
        prop_oneof![
            any::<u32>().prop_map(Answered),
            (0..20_000_u32).prop_map(Answered),
            any::<u16>().prop_map(Outcome::Status),
            Just(Unreachable),
            any::<u32>().prop_map(TimedOut),
            Just(Malformed),
        ]
    }

    proptest! {
        #[test]
        fn the_order_given_does_not_matter(
            outcomes in proptest::collection::vec(any_outcome(), 0..12), seed: u64,
            slow_ms: u32, failures in 0..5_u32, stale_ms: u64, now_ms: u64,
        ) {
            let limits = Limits { slow_ms, failures, stale_ms };
            let sorted = probes(&outcomes);
            let mut shuffled = sorted.clone();
            shuffled.sort_by_key(|probe| probe.at_ms.wrapping_mul(seed | 1) >> 3);
            prop_assert_eq!(judge(&sorted, limits, now_ms), judge(&shuffled, limits, now_ms));
        }

        #[test]
        fn failed_requires_failures_and_healthy_requires_a_response(
            outcomes in proptest::collection::vec(any_outcome(), 1..12), failures: u32, slow_ms: u32,
        ) {
            let limits = Limits { slow_ms, failures, stale_ms: u64::MAX };
            let status = judge(&probes(&outcomes), limits, 0).status;
            let hard = outcomes.iter().filter(|o| !matches!(o, Answered(_))).count();
            let last_answered = matches!(outcomes.last(), Some(Answered(_)));
            prop_assert_ne!(status, Status::Unknown);
            prop_assert!(status != Status::Failed || (!last_answered && hard >= limits.failures.max(1) as usize));
            prop_assert!(status != Status::Healthy || last_answered);
        }
    }
}
