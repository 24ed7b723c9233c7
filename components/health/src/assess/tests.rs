use super::*;
use crate::call::Fault;
use proptest::collection::vec;
use proptest::prelude::*;

const START_MS: u64 = 1_000_000;

/// Calls by the second. A negative one failed.
fn calls(seconds: &[i64]) -> Vec<Call> {
    let call = |second: &i64| Call {
        at_ms: START_MS + second.unsigned_abs() * 1000,
        fault: (*second < 0).then_some(Fault::ServerError),
    };
    seconds.iter().map(call).collect()
}

fn verdict(status: Status) -> Verdict {
    let reason = String::new();
    Verdict { status, reason }
}

fn assessed(callers: &[&[i64]], second: u64) -> Assessment {
    let callers: Vec<_> = callers.iter().map(|seconds| calls(seconds)).collect();
    assess(
        &verdict(Status::Healthy),
        &[],
        &callers,
        START_MS + second * 1000,
    )
}

/// The caller of each ejection, and the second of its trial call.
fn ejections(callers: &[&[i64]]) -> Vec<(Option<u32>, u64)> {
    let row = |one: Ejection| (one.caller, (one.until_ms - START_MS) / 1000);
    assessed(callers, 400)
        .ejections
        .into_iter()
        .map(row)
        .collect()
}

fn probes(outcomes: &[(u64, Outcome)]) -> Vec<Probe> {
    let probe = |&(second, outcome): &(u64, Outcome)| Probe {
        at_ms: START_MS + second * 1000,
        outcome,
    };
    outcomes.iter().map(probe).collect()
}

#[test]
fn three_faults_in_a_row_eject_an_agent_for_their_caller_only() {
    assert_eq!(ejections(&[&[-1, -2]]), []);
    assert_eq!(ejections(&[&[-1, -2, 3, -4, -5]]), []);
    assert_eq!(ejections(&[&[1], &[-1, -2, -3]]), [(Some(1), 18)]);
    assert_eq!(ejections(&[&[-1, -2, -3, 20]]), []);
    // These began before the answer, and timed out after it.
    assert_eq!(ejections(&[&[20, -1, -2, -3]]), []);
}

#[test]
fn each_failed_trial_lengthens_the_pause_up_to_ninety_seconds() {
    assert_eq!(ejections(&[&[-1, -2, -3, -18]]), [(Some(0), 52)]);
    assert_eq!(ejections(&[&[-1, -2, -3, -18, -52]]), [(Some(0), 142)]);
    assert_eq!(
        ejections(&[&[-1, -2, -3, -18, -52, -142]]),
        [(Some(0), 232)]
    );
    // An earlier outage does not count.
    assert_eq!(
        ejections(&[&[-1, -2, -3, 90, -91, -92, -93]]),
        [(Some(0), 108)]
    );
}

#[test]
fn five_faults_of_several_callers_eject_it_for_all() {
    assert_eq!(ejections(&[&[-1, -3, -5], &[-2, -4]]), [(None, 19)]);
    assert_eq!(
        ejections(&[&[-1], &[-2], &[-3], &[-4], &[-5]]),
        [(None, 19)]
    );
    assert_eq!(ejections(&[&[-1, -2, -3, -4, -5], &[-1]]), [(Some(0), 20)]);
    let assessment = assessed(&[&[-1, -3, -5], &[-2, -4]], 6);
    let reason = "the last 5 calls of 2 callers failed, the latest with an HTTP 5xx status";
    assert_eq!(assessment.verdict, Some(degraded(reason.to_owned())));
}

#[test]
fn a_trial_call_or_the_answers_to_two_callers_end_the_ejection_for_all() {
    let with = |more: &[&[i64]]| {
        let failing: &[&[i64]] = &[&[-1], &[-2], &[-3], &[-4], &[-5]];
        ejections(&[failing, more].concat())
    };
    assert_eq!(with(&[&[6]]), [(None, 19)]);
    assert_eq!(with(&[&[6], &[7]]), []);
    assert_eq!(with(&[&[19]]), []);
}

#[test]
fn one_caller_cannot_postpone_the_trial_calls_of_all() {
    assert_eq!(ejections(&[&[-1, -2], &[-3, -200, -399]]), [(None, 92)]);
}

#[test]
fn operators_learn_of_one_callers_faults_unless_the_agent_serves_others() {
    let alone = assessed(&[&[1, -2, -3, -4]], 5);
    assert!(alone.failing.unwrap().contains("3 calls of one caller"));
    assert_eq!(alone.verdict, None);
    assert_eq!(assessed(&[&[-2, -3, -4], &[1]], 5).failing, None);
    assert!(
        assessed(&[&[-102, -103, -104], &[1]], 105)
            .failing
            .is_some()
    );
}

#[test]
fn old_faults_and_those_before_a_restart_are_ignored() {
    assert_eq!(assessed(&[&[-1, -2, -3]], 602), Assessment::default());
    let failing = [calls(&[-1, -2, -3])];
    let after = |outcomes: &[(u64, Outcome)]| {
        let probed = verdict(Status::Healthy);
        assess(&probed, &probes(outcomes), &failing, START_MS + 9000)
            .ejections
            .len()
    };
    assert_eq!(after(&[(4, Outcome::Answered(1))]), 1);
    assert_eq!(after(&[(4, Outcome::Unreachable)]), 1);
    assert_eq!(
        after(&[(4, Outcome::Unreachable), (8, Outcome::Answered(1))]),
        0
    );
}

#[test]
fn an_agent_that_answers_calls_is_not_failed_by_probes_that_time_out() {
    let status = |outcome, answered| {
        let probes = probes(&[(10, outcome), (20, outcome), (30, outcome)]);
        let probed = verdict(Status::Failed);
        let callers = [calls(&[answered])];
        let assessment = assess(&probed, &probes, &callers, START_MS + 30_000);
        assessment.verdict.map(|verdict| verdict.status)
    };
    assert_eq!(status(Outcome::TimedOut(5), 15), Some(Status::Degraded));
    assert_eq!(status(Outcome::TimedOut(5), 5), None);
    assert_eq!(status(Outcome::Status(503), 15), None);
}

fn any_calls(seconds: impl Strategy<Value = i64>) -> impl Strategy<Value = Vec<Call>> {
    vec(seconds, 0..40).prop_map(|mut seconds| {
        seconds.sort_by_key(|second| second.abs());
        calls(&seconds)
    })
}

proptest! {
    /// Routes follow from the verdict and the ejections.
    #[test]
    fn whatever_one_caller_sends_the_routes_of_the_others_stay(
        others in vec(any_calls(0..900_i64), 0..6),
        stray in proptest::option::of(-900..0_i64),
        own in any_calls(prop_oneof![4 => -900..0_i64, 1 => 0..900_i64]),
        second in 0..1000_u64,
    ) {
        // The agent works for the others, apart from one stray fault.
        let mut callers = [vec![own], others].concat();
        callers.extend(stray.map(|second| calls(&[second])));
        let assessment = assess(&verdict(Status::Healthy), &[], &callers, START_MS + second * 1000);
        prop_assert_eq!(assessment.verdict, None);
        prop_assert!(assessment.ejections.iter().all(|one| one.caller == Some(0)));
    }

    #[test]
    fn no_caller_keeps_another_on_an_agent_that_fails_it(own in any_calls(-300..300_i64)) {
        let callers = [calls(&[-100, -101, -102]), own];
        let assessment = assess(&verdict(Status::Healthy), &[], &callers, START_MS + 300_000);
        prop_assert!(assessment.ejections.iter().any(|one| matches!(one.caller, None | Some(0))));
    }

    #[test]
    fn calls_never_fail_an_agent_and_a_trial_is_always_near(
        callers in vec(any_calls(-900..900_i64), 0..6),
    ) {
        let now_ms = START_MS + 900_000;
        let assessment = assess(&verdict(Status::Healthy), &[], &callers, now_ms);
        prop_assert!(assessment.verdict.is_none_or(|it| it.status == Status::Degraded));
        prop_assert!(assessment.ejections.iter().all(|one| one.until_ms <= now_ms + PAUSE_MS_MAX));
    }
}
