//! Runs `weigh`, `assess` and `choose` in turn, as the host does.

use super::*;
use crate::{Status, Verdict, assess, weigh};
use proptest::collection::vec;
use proptest::prelude::*;

const START_MS: u64 = 1_000_000;
const ADA: u64 = 1;
const BOB: u64 = 2;
const EVE: u64 = 3;
const NEW: u64 = 4;
const LARGE: u64 = 1;
const SMALL: u64 = 2;
const OTHER: u64 = 3;
const ERROR: Progress = Progress::Failed(Fault::ServerError);
const TIMEOUT: Progress = Progress::Failed(Fault::Timeout);
const REFUSED: Progress = Progress::Failed(Fault::Credentials);
const BROKEN: Progress = Progress::Failed(Fault::Malformed);

/// An attempt of the large model, which ended at once.
fn at(second: u64, caller: u64, progress: Progress) -> Attempt {
    Attempt {
        caller,
        model: LARGE,
        began_ms: START_MS + second * 1000,
        ended_ms: START_MS + second * 1000,
        progress,
        retry_after_ms: None,
    }
}

fn limited(second: u64, caller: u64, pause_s: u64) -> Attempt {
    Attempt {
        retry_after_ms: Some(pause_s.saturating_mul(1000)),
        ..at(second, caller, Progress::RateLimited)
    }
}

impl Attempt {
    const fn of(self, model: u64) -> Self {
        Self { model, ..self }
    }

    const fn until(self, second: u64) -> Self {
        let ended_ms = START_MS + second * 1000;
        Self { ended_ms, ..self }
    }
}

fn target(attempts: &[Attempt], caller: u64, model: u64, now_ms: u64) -> Target {
    let histories = weigh(attempts, model);
    let calls: Vec<_> = histories.iter().map(|one| one.calls.clone()).collect();
    let probed = Verdict {
        status: Status::Healthy,
        reason: String::new(),
    };
    let mut ejections = assess(&probed, &[], &calls, now_ms).ejections.into_iter();
    let is_hers = |index: u32| histories[index as usize].caller == caller;
    Target {
        model,
        attempts: attempts.to_vec(),
        ejection: ejections.find(|ejection| ejection.caller.is_none_or(is_hers)),
    }
}

/// Whether a provider with these attempts gets the call, although another is healthy.
fn stays(attempts: &[Attempt], caller: u64, model: u64, second: u64) -> bool {
    let now_ms = START_MS + second * 1000;
    let targets = [target(attempts, caller, model, now_ms), Target::default()];
    choose(&targets, caller, now_ms).index == 0
}

/// The first second after the attempts at which the provider gets the caller's call.
fn returns(attempts: &[Attempt], caller: u64, model: u64) -> u64 {
    let last = (attempts.last().unwrap().ended_ms - START_MS) / 1000;
    (last..)
        .find(|second| stays(attempts, caller, model, *second))
        .unwrap()
}

#[test]
fn three_errors_move_only_their_caller_and_their_model() {
    for progress in [ERROR, BROKEN, Progress::RateLimited] {
        let attempts = [at(0, EVE, progress); 3];
        assert_eq!(returns(&attempts[..2], EVE, LARGE), 0);
        assert_eq!(returns(&attempts, EVE, LARGE), 15);
        assert_eq!(returns(&attempts, EVE, SMALL), 0);
        assert_eq!(returns(&attempts, ADA, LARGE), 0);
    }
}

#[test]
fn five_errors_of_several_callers_move_all_callers_of_that_model() {
    let attempts = [EVE, EVE, EVE, BOB, BOB].map(|caller| at(0, caller, ERROR));
    assert_eq!(returns(&attempts[..4], NEW, LARGE), 0);
    assert_eq!(returns(&attempts, NEW, LARGE), 15);
    assert_eq!(returns(&attempts, NEW, SMALL), 0);
}

#[test]
fn the_pause_that_a_provider_asks_for_is_kept_within_limits() {
    for (asked_s, second) in [(0, 1), (2, 2), (60, 60), (u64::MAX, 300)] {
        assert_eq!(returns(&[limited(0, ADA, asked_s)], ADA, LARGE), second);
    }
    let concurrent = [limited(0, ADA, 60), limited(0, ADA, 1)];
    assert_eq!(returns(&concurrent, ADA, LARGE), 60);
    let without = [limited(0, ADA, 1), at(0, ADA, Progress::RateLimited)];
    assert_eq!(returns(&without, ADA, LARGE), 15);
}

#[test]
fn one_callers_long_pause_is_not_everyones() {
    let attempts = [limited(0, EVE, 9999), limited(0, BOB, 5)];
    assert_eq!(returns(&attempts[..1], NEW, LARGE), 0);
    assert_eq!(returns(&attempts, NEW, LARGE), 5);
    assert_eq!(returns(&attempts, EVE, LARGE), 300);
    assert_eq!(returns(&attempts, EVE, SMALL), 0);
}

#[test]
fn one_timeout_moves_its_caller_for_as_long_as_it_took() {
    for (took_s, second) in [(2, 17), (100, 200), (600, 900)] {
        let attempts = [at(0, ADA, TIMEOUT).until(took_s)];
        assert_eq!(returns(&attempts, ADA, LARGE), second);
        assert_eq!(returns(&attempts, BOB, LARGE), took_s);
    }
}

#[test]
fn a_provider_without_a_connection_is_ejected_for_all_models_until_it_answers() {
    let down = [ADA, BOB].map(|caller| at(0, caller, Progress::NoConnection));
    assert_eq!(returns(&down[..1], ADA, SMALL), 15);
    assert_eq!(returns(&down, NEW, SMALL), 15);
    let back = [down[0], down[1], at(1, EVE, Progress::Answered).of(OTHER)];
    assert_eq!(returns(&back, ADA, LARGE), 1);
}

#[test]
fn a_refused_key_counts_for_all_models_once_two_have_it() {
    let attempts = [at(0, ADA, REFUSED), at(0, BOB, REFUSED).of(SMALL)];
    assert_eq!(returns(&attempts[..1], ADA, LARGE), 15);
    assert_eq!(returns(&attempts[..1], ADA, SMALL), 0);
    assert_eq!(returns(&attempts, NEW, OTHER), 15);
    let answer = at(1, EVE, Progress::Answered).of(OTHER);
    let partly = [attempts[0], attempts[1], answer];
    assert_eq!(returns(&partly, NEW, OTHER), 1);
    assert_eq!(returns(&partly, ADA, LARGE), 15);
}

#[test]
fn an_answer_to_another_caller_or_of_another_model_ends_no_ejection() {
    let attempts = [
        limited(0, ADA, 60),
        at(1, ADA, Progress::Answered).of(SMALL),
        at(2, BOB, Progress::Answered),
        at(3, EVE, Progress::Answered),
    ];
    assert_eq!(returns(&attempts, ADA, LARGE), 60);
}

#[test]
fn a_failed_trial_lengthens_the_pause_and_an_answered_one_ends_the_ejection() {
    let with = |trial| [&[at(0, ADA, ERROR); 3][..], &[at(15, ADA, trial)]].concat();
    assert_eq!(returns(&with(ERROR), ADA, LARGE), 45);
    let recovered = target(&with(Progress::Answered), ADA, LARGE, START_MS + 15_000);
    assert_eq!(recovered.ejection, None);
}

#[test]
fn there_is_one_trial_at_a_time_and_no_caller_can_keep_it() {
    let with = |trial| [limited(0, ADA, 5), limited(0, EVE, 5), trial];
    let waiting = |second| with(at(5, EVE, Progress::Waiting).until(second));
    assert!(!stays(&waiting(6), NEW, LARGE, 6));
    assert!(stays(&waiting(20), NEW, LARGE, 20));
    assert!(!stays(&waiting(20), EVE, LARGE, 20));
    assert!(stays(&with(limited(5, EVE, 300)), NEW, LARGE, 5));
}

#[test]
fn silence_counts_only_if_it_is_long_and_the_model_answers_nobody() {
    for (progress, seconds) in [(Progress::Waiting, 30), (Progress::Abandoned, 2)] {
        let silent = |second| [at(0, EVE, progress).until(second); 3];
        assert!(stays(&silent(seconds - 1), EVE, LARGE, seconds));
        assert!(!stays(&silent(seconds), EVE, LARGE, seconds));
        assert!(stays(&silent(seconds), ADA, LARGE, seconds));
        let busy = [&[at(1, BOB, Progress::Answered)][..], &silent(seconds)].concat();
        assert!(stays(&busy, EVE, LARGE, seconds));
    }
}

#[test]
fn if_all_targets_are_ejected_the_first_gets_the_call() {
    let ejected = target(&[limited(0, ADA, 60)], ADA, LARGE, START_MS);
    let targets = [ejected.clone(), ejected];
    assert_eq!(choose(&targets, ADA, START_MS), Choice::default());
    assert!(choose(&targets, ADA, START_MS + 60_000).is_trial);
}

fn any_attempt(caller: u64) -> impl Strategy<Value = Attempt> {
    let states = vec![
        Progress::Waiting,
        Progress::Answered,
        Progress::Abandoned,
        Progress::NoConnection,
        Progress::RateLimited,
        ERROR,
        TIMEOUT,
        REFUSED,
    ];
    let progress = proptest::sample::select(states);
    let parts = (
        0..300_u64,
        0..300_u64,
        LARGE..=OTHER,
        progress,
        any::<Option<u64>>(),
    );
    parts.prop_map(
        move |(second, took_s, model, progress, retry_after_ms)| Attempt {
            retry_after_ms,
            ..at(second, caller, progress)
                .of(model)
                .until(second + took_s)
        },
    )
}

proptest! {
    #[test]
    fn whatever_one_caller_sends_the_others_stay(
        mut attempts in vec(any_attempt(EVE), 0..40),
        stray in 0..600_u64,
    ) {
        attempts.push(at(stray, BOB, ERROR));
        attempts.sort_by_key(|attempt| attempt.ended_ms);
        prop_assert!(stays(&attempts, ADA, LARGE, 600));
        prop_assert!(stays(&attempts, BOB, LARGE, 600));
    }
}
