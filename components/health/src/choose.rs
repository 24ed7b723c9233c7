//! Chooses the provider of a call, and decides when an ejected one gets a trial call.

use crate::assess::second_latest;
use crate::attempt::{Attempt, Choice, Progress, Target};
use crate::call::{Ejection, Fault};
use crate::weigh::counted;

/// A `Retry-After` of zero must not make every call a trial call.
const PAUSE_MS_MIN: u64 = 1_000;
/// Providers ask for pauses of days, and a raised limit must take effect sooner.
const PAUSE_MS_MAX: u64 = 300_000;

/// Returns the first target that is not ejected or is due a trial call, or else the first.
/// `wit/health` states the rules.
pub fn choose(targets: &[Target], caller: u64, now_ms: u64) -> Choice {
    let usable = (0..).zip(targets).find(|(_, target)| {
        let is_due = |ejection| is_trial_due(target, ejection, caller, now_ms);
        target.ejection.is_none_or(is_due)
    });
    usable.map_or_else(Choice::default, |(index, target)| Choice {
        index,
        is_trial: target.ejection.is_some(),
    })
}

fn is_trial_due(target: &Target, ejection: Ejection, caller: u64, now_ms: u64) -> bool {
    let by_caller = counted(&target.attempts, target.model);
    let due_of = |attempts: &Vec<&Attempt>| {
        let latest_first = attempts.iter().rev();
        let faults = latest_first.take_while(|attempt| attempt.fault().is_some());
        faults.map(|fault| due_after(fault, ejection)).max()
    };
    let is_shared = ejection.caller.is_none();
    let shared_ms = is_shared
        .then(|| second_latest(by_caller.values().filter_map(due_of)).unwrap_or(ejection.until_ms));
    let own_ms = by_caller.get(&caller).and_then(due_of);
    let due_ms = own_ms.max(shared_ms).unwrap_or(ejection.until_ms);
    let is_open_trial = |attempt: &Attempt| {
        let since_ms = match shared_ms {
            _ if attempt.caller == caller => due_ms,
            Some(shared_ms) if attempt.took_ms() < ejection.pause_ms => shared_ms,
            _ => return false,
        };
        attempt.progress == Progress::Waiting
            && attempt.model == target.model
            && attempt.began_ms >= since_ms
    };
    now_ms >= due_ms && !target.attempts.iter().any(is_open_trial)
}

/// When the caller that had this fault may try again.
fn due_after(fault: &Attempt, ejection: Ejection) -> u64 {
    let after = |pause_ms| fault.ended_ms.saturating_add(pause_ms);
    if let Some(asked_ms) = fault.retry_after_ms {
        return after(asked_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX));
    }
    // Another timeout would cost the caller as much time again.
    let lost_ms = match fault.fault() {
        Some(Fault::Timeout) => fault.took_ms().min(PAUSE_MS_MAX),
        _ => 0,
    };
    after(ejection.pause_ms.max(lost_ms)).max(ejection.until_ms)
}

#[cfg(test)]
mod tests;
