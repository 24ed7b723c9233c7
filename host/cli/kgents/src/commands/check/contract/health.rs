//! Cases of the health decider.

use kgents_engine::deciders::health::{
    self, Attempt, Call, Ejection, Fault, Limits, Outcome, Probe, Progress, Status, Target,
};

use super::{Case, Input, NOW_MS, Verdict, advise, call, case, indexes, require};

pub const CASES: &[Case] = &[
    case("judging", "judge accepts any probes and limits", judge),
    case("judging", "an agent that answers has not failed", answers),
    case("outcomes", "assess ejects for known callers", assess),
    case("failover", "weigh returns known callers", weigh),
    case("failover", "choose returns one of the targets", choose),
    case("backoff", "each 429 gets a duration", backoff),
];

const LIMITS: Limits = Limits {
    slow_ms: 5_000,
    failures: 3,
    stale_ms: 60_000,
};

/// Returns the time of the entry `number`, so that a list is oldest first and ends now.
fn at_ms(input: &Input<'_>, number: u32) -> u64 {
    NOW_MS - u64::from(input.size - number) * 10
}

fn probes(input: &Input<'_>, outcome: Outcome) -> Vec<Probe> {
    input.list(|number| Probe {
        at_ms: at_ms(input, number),
        outcome,
    })
}

fn judge(input: &Input<'_>) -> Verdict {
    let zeros = Limits {
        slow_ms: 0,
        failures: 0,
        stale_ms: 0,
    };
    for outcome in [
        Outcome::Answered(0),
        Outcome::Answered(60_000),
        Outcome::Status(503),
        Outcome::Unreachable,
        Outcome::TimedOut(10_000),
        Outcome::Malformed,
    ] {
        let probes = probes(input, outcome);
        // The clock can step back behind the probes.
        for (limits, now_ms) in [(LIMITS, NOW_MS), (zeros, NOW_MS), (LIMITS, NOW_MS - 60_000)] {
            call(|| input.deciders.health.judge(&probes, limits, now_ms))?;
        }
    }
    Ok(())
}

fn answers(input: &Input<'_>) -> Verdict {
    let probes = probes(input, Outcome::Answered(1));
    let verdict = call(|| input.deciders.health.judge(&probes, LIMITS, NOW_MS))?;
    advise(
        verdict.status != Status::Failed,
        "it fails an agent that has failed no probe, and routing avoids failed agents",
    )
}

fn assess(input: &Input<'_>) -> Verdict {
    let probed = health::Verdict {
        status: Status::Healthy,
        reason: "answered in 1 ms".to_owned(),
    };
    let probes = probes(input, Outcome::Answered(1));
    // The calls of no caller fail, then those of the last one, then those of all.
    for first_failing in [input.size, input.size.saturating_sub(1), 0] {
        let callers = input.list(|caller| {
            let outcome = |age_s: u64| Call {
                at_ms: NOW_MS - age_s * 1_000,
                fault: (caller >= first_failing).then_some(Fault::ServerError),
            };
            Vec::from([5, 4, 3, 2, 1].map(outcome))
        });
        let decider = &input.deciders.health;
        let assessment = call(|| decider.assess(&probed, &probes, &callers, NOW_MS))?;
        let ejections = assessment.iter().flat_map(|found| &found.ejections);
        let ejected = ejections.filter_map(|ejection| ejection.caller);
        indexes(ejected, callers.len())?;
    }
    Ok(())
}

fn attempts(input: &Input<'_>) -> Vec<Attempt> {
    let states = [
        Progress::Failed(Fault::Timeout),
        Progress::RateLimited,
        Progress::Answered,
        Progress::NoConnection,
        Progress::Abandoned,
        Progress::Waiting,
    ];
    let attempt = |(number, progress)| Attempt {
        caller: u64::from(number % 7),
        model: u64::from(number % 5),
        began_ms: at_ms(input, number) - 3_000,
        ended_ms: at_ms(input, number),
        progress,
        retry_after_ms: (progress == Progress::RateLimited).then_some(2_000),
    };
    let numbered = (0..input.size).zip(states.into_iter().cycle());
    numbered.map(attempt).collect()
}

fn weigh(input: &Input<'_>) -> Verdict {
    let attempts = attempts(input);
    let histories = call(|| input.deciders.health.weigh(&attempts, 0))?;
    histories.iter().try_for_each(|history| {
        let caller = history.caller;
        require(
            attempts.iter().any(|attempt| attempt.caller == caller),
            format!("it returned the caller {caller}, who made no attempt"),
        )
    })
}

fn choose(input: &Input<'_>) -> Verdict {
    let target = |until_ms: Option<u64>| Target {
        model: 0,
        attempts: attempts(input),
        ejection: until_ms.map(|until_ms| Ejection {
            caller: None,
            until_ms,
            pause_ms: 15_000,
        }),
    };
    let ejected = Some(NOW_MS + 15_000);
    let due = Some(NOW_MS - 1);
    for ejections in [[None, None], [ejected, None], [due, None], [ejected; 2]] {
        let targets = ejections.map(target);
        let choice = call(|| input.deciders.health.choose(&targets, 0, NOW_MS))?;
        indexes([choice.index], targets.len())?;
    }
    Ok(())
}

/// The handle checks the number of durations, and their limit.
fn backoff(input: &Input<'_>) -> Verdict {
    let asked = [None, Some(0), Some(u32::MAX), Some(17)]
        .into_iter()
        .cycle();
    let retry_after: Vec<_> = asked.take(input.size as usize).collect();
    call(|| input.deciders.health.scarce_seconds(&retry_after)).map(drop)
}
