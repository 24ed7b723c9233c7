//! Turns a provider's attempts into the calls that [`crate::assess`] judges for one model.

use std::collections::BTreeMap;

use crate::assess::OWN_FAULTS;
use crate::attempt::{Attempt, History, Progress};
use crate::call::{Call, Fault};

/// A caller that leaves sooner has changed her mind, and says nothing about the provider.
const ABANDONED_MS_MIN: u64 = 2_000;
/// A provider that is silent for less than this is only busy.
const WAITING_MS_MIN: u64 = 30_000;
/// A longer call counts as if it had begun later. The default timeout is ten minutes, and `assess`
/// ignores calls that began so long ago.
const TOOK_MS_MAX: u64 = 240_000;
const REFUSED: Progress = Progress::Failed(Fault::Credentials);

/// Returns each caller's calls that count for `model`. `attempts` are one provider's, in the order
/// in which they ended. `wit/health` states the rules.
pub fn weigh(attempts: &[Attempt], model: u64) -> Vec<History> {
    let history = |(caller, attempts): (u64, Vec<&Attempt>)| History {
        caller,
        calls: attempts.into_iter().flat_map(calls).collect(),
    };
    counted(attempts, model).into_iter().map(history).collect()
}

/// Returns the attempts that count for `model`, by caller.
pub(crate) fn counted(attempts: &[Attempt], model: u64) -> BTreeMap<u64, Vec<&Attempt>> {
    let is_answer = |attempt: &Attempt| attempt.progress == Progress::Answered;
    let last_answer = attempts.iter().rposition(is_answer);
    let model_answered_ms = attempts
        .iter()
        .rfind(|attempt| is_answer(attempt) && attempt.model == model)
        .map(|attempt| attempt.ended_ms);
    // A key can lack the right to one model, and credit can be too low for one model only.
    let unanswered = attempts.iter().skip(last_answer.unwrap_or(0));
    let mut refused = unanswered.filter(|attempt| attempt.progress == REFUSED);
    let is_account_refused = refused
        .next()
        .is_some_and(|first| refused.any(|other| other.model != first.model));

    let mut by_caller = BTreeMap::<_, Vec<_>>::new();
    for (index, attempt) in attempts.iter().enumerate() {
        let is_own = attempt.model == model;
        let is_current = Some(index) > last_answer;
        let is_silent = is_own && model_answered_ms < Some(attempt.began_ms);
        let counts = match attempt.progress {
            Progress::NoConnection => is_current,
            REFUSED => is_own || (is_current && is_account_refused),
            Progress::Waiting => is_silent && attempt.took_ms() >= WAITING_MS_MIN,
            Progress::Abandoned => is_silent && attempt.took_ms() >= ABANDONED_MS_MIN,
            Progress::Answered | Progress::RateLimited | Progress::Failed(_) => is_own,
        };
        if counts {
            by_caller.entry(attempt.caller).or_default().push(attempt);
        }
    }
    by_caller
}

fn calls(attempt: &Attempt) -> impl Iterator<Item = Call> + use<> {
    let fault = attempt.fault();
    let is_conclusive = attempt.retry_after_ms.is_some()
        || matches!(
            attempt.progress,
            Progress::NoConnection | Progress::Failed(Fault::Timeout | Fault::Credentials)
        );
    let at_ms = match fault {
        Some(_) => attempt.ended_ms - attempt.took_ms().min(TOOK_MS_MAX),
        None => attempt.ended_ms,
    };
    let weight = if is_conclusive { OWN_FAULTS } else { 1 };
    std::iter::repeat_n(Call { at_ms, fault }, weight)
}
