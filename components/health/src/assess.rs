//! Outlier detection by consecutive faults, counted for each caller.
//!
//! A caller can make most agents fail, with an input that crashes them. So every step that affects
//! all callers needs the calls of two.

use crate::call::{Assessment, Call, Ejection};
use crate::probe::{Outcome, Probe, Status, Verdict};

/// Faults in a row that eject an agent for their caller, as for the replicas of an agent.
pub(crate) const OWN_FAULTS: usize = 3;
/// Faults that eject it for all callers. Source: the default of Envoy's `consecutive_5xx`.
const SHARED_FAULTS: usize = 5;
/// The first pause. With it, six trial calls fail in the first seven minutes of an outage.
const PAUSE_MS_MIN: u64 = 15_000;
/// The longest pause, so that an agent is used within two minutes of its recovery.
const PAUSE_MS_MAX: u64 = 90_000;
/// Older calls are ignored.
const WINDOW_MS: u64 = 600_000;
/// An answer to another caller within this time shows that the agent works.
const WORKING_MS: u64 = 60_000;

/// One caller's latest answer, and the faults since.
struct Streak {
    answered_ms: Option<u64>,
    faults: Vec<Call>,
}

/// Combines an agent's probes and calls at `now_ms`. Both are in the order in which they ended, and `callers` has the
/// calls of each caller. `wit/health` states the rules.
pub fn assess(
    probed: &Verdict,
    probes: &[Probe],
    callers: &[Vec<Call>],
    now_ms: u64,
) -> Assessment {
    let window_ms = now_ms.saturating_sub(WINDOW_MS);
    let since_ms = window_ms.max(restarted_ms(probes).unwrap_or(0));
    let streaks: Vec<_> = callers
        .iter()
        .map(|calls| Streak::of(calls, since_ms))
        .collect();
    let mut assessment = match shared_ejection(&streaks) {
        Some((ejection, reason)) => Assessment {
            verdict: (probed.status != Status::Failed).then(|| degraded(reason.clone())),
            failing: Some(reason),
            ejections: vec![ejection],
        },
        None => own_ejections(&streaks),
    };
    let answered_ms = streaks.iter().filter_map(|one| one.answered_ms).max();
    if probed.status == Status::Failed && answers_despite_timeouts(probes, answered_ms) {
        let reason = "it answers calls, but its probes time out";
        assessment.verdict = Some(degraded(reason.to_owned()));
    }
    assessment
}

impl Streak {
    fn of(calls: &[Call], since_ms: u64) -> Self {
        let answered = calls.iter().rposition(|call| call.fault.is_none());
        let (before, faults) = calls.split_at(answered.map_or(0, |index| index + 1));
        let answered_ms = before.last().map(|call| call.at_ms);
        Self {
            answered_ms: answered_ms.filter(|at_ms| *at_ms >= since_ms),
            // The calls of an agent that hung still time out after its recovery.
            faults: after(faults, since_ms.max(answered_ms.unwrap_or(0))),
        }
    }
}

/// Returns the ejection for all callers, with its reason.
fn shared_ejection(streaks: &[Streak]) -> Option<(Ejection, String)> {
    let answers = || streaks.iter().filter_map(|streak| streak.answered_ms);
    let cleared_ms = second_latest(answers()).unwrap_or(0);
    let failing: Vec<Vec<Call>> = streaks
        .iter()
        .map(|streak| after(&streak.faults, cleared_ms))
        .filter(|faults| !faults.is_empty())
        .collect();
    let weight: usize = failing.iter().map(|one| one.len().min(OWN_FAULTS)).sum();
    let faults: Vec<Call> = failing.concat();
    let pause_ms = pause_ms(&faults);
    // One caller's further faults must not postpone the trial calls of the others.
    let latest = failing.iter().filter_map(|one| Some(one.last()?.at_ms));
    let until_ms = second_latest(latest)?.saturating_add(pause_ms);
    if weight < SHARED_FAULTS || answers().any(|at_ms| at_ms >= until_ms) {
        return None;
    }
    let ejection = Ejection {
        caller: None,
        until_ms,
        pause_ms,
    };
    let whose = format!("{} callers", failing.len());
    Some((ejection, reason(&whose, &faults)))
}

fn own_ejections(streaks: &[Streak]) -> Assessment {
    let mut assessment = Assessment::default();
    let answered_ms = streaks.iter().filter_map(|one| one.answered_ms);
    let latest_ms = answered_ms.clone().max();
    let second_ms = second_latest(answered_ms);
    for (index, streak) in (0..).zip(streaks) {
        let Some(last) = streak
            .faults
            .last()
            .filter(|_| streak.faults.len() >= OWN_FAULTS)
        else {
            continue;
        };
        let pause_ms = pause_ms(&streak.faults);
        assessment.ejections.push(Ejection {
            caller: Some(index),
            until_ms: last.at_ms.saturating_add(pause_ms),
            pause_ms,
        });
        let others_ms = if streak.answered_ms == latest_ms {
            second_ms
        } else {
            latest_ms
        };
        if others_ms.is_none_or(|at_ms| at_ms.saturating_add(WORKING_MS) < last.at_ms) {
            assessment.failing = Some(reason("one caller", &streak.faults));
        }
    }
    assessment
}

/// Returns the time of the last failed probe, if the latest probe has passed.
fn restarted_ms(probes: &[Probe]) -> Option<u64> {
    let has_passed = |probe: &&Probe| matches!(probe.outcome, Outcome::Answered(_));
    probes.last().filter(has_passed)?;
    Some(probes.iter().rfind(|probe| !has_passed(probe))?.at_ms)
}

/// Whether the last three probes timed out, and a call was answered since the first of them.
fn answers_despite_timeouts(probes: &[Probe], answered_ms: Option<u64>) -> bool {
    probes.last_chunk::<3>().is_some_and(|last| {
        let [first, ..] = last;
        let has_timed_out = |probe: &Probe| matches!(probe.outcome, Outcome::TimedOut(_));
        last.iter().all(has_timed_out) && answered_ms >= Some(first.at_ms)
    })
}

/// Exponential backoff that needs no counter, so that concurrent calls do not lengthen it.
fn pause_ms(faults: &[Call]) -> u64 {
    let times = || faults.iter().map(|call| call.at_ms);
    let lasted_ms = times().max().unwrap_or(0) - times().min().unwrap_or(0);
    lasted_ms
        .saturating_mul(2)
        .clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
}

fn after(calls: &[Call], since_ms: u64) -> Vec<Call> {
    let recent = calls.iter().filter(|call| call.at_ms >= since_ms);
    recent.copied().collect()
}

pub(crate) fn second_latest(times: impl Iterator<Item = u64>) -> Option<u64> {
    let keep_two = |(first, second): (Option<u64>, Option<u64>), at_ms| {
        (first.max(Some(at_ms)), second.max(first.min(Some(at_ms))))
    };
    times.fold((None, None), keep_two).1
}

fn reason(whose: &str, faults: &[Call]) -> String {
    let last = faults.iter().max_by_key(|call| call.at_ms);
    let how = last
        .and_then(|call| call.fault)
        .map_or("", |it| it.phrase());
    let count = faults.len();
    format!("the last {count} calls of {whose} failed, the latest with {how}")
}

const fn degraded(reason: String) -> Verdict {
    Verdict {
        status: Status::Degraded,
        reason,
    }
}

#[cfg(test)]
mod tests;
