//! The trainer's thread: waits for a burst of changes to end, and runs and supervises one training.

use super::Shared;
use super::training::Training;
use crate::priority::Priority;
use crate::schedule::Burst;
use crate::status::State;
use crate::training_set::count_routes;
use kgents_classifier_training::Table;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(super) fn run(shared: &Shared) {
    match Table::shipped() {
        Ok(table) => train_until_stopped(shared, Training::new(shared, table)),
        Err(error) => {
            tracing::error!(code = error.code(), %error, "cannot load the static encoder; training is disabled");
            shared.set_state(State::Failed, Some(error.to_string()));
        }
    }
    shared.is_deferred.store(false, Ordering::Relaxed);
}

fn train_until_stopped(shared: &Shared, mut training: Training<'_>) {
    let mut changes_seen = 0;
    let mut worked = Duration::ZERO;
    // When the burst began, and the number of agents then. It outlasts a cancelled training.
    let mut first_change: Option<(Instant, usize)> = None;
    loop {
        let wait = |quiet| {
            let agents = shared.registry.directory().len();
            let (began, agents_before) = *first_change.get_or_insert((Instant::now(), agents));
            let burst = Burst {
                age: began.elapsed(),
                agents_before,
                agents,
            };
            if shared.is_awaited() {
                Duration::ZERO
            } else {
                burst.wait(quiet, worked)
            }
        };
        let Some(changes) = shared.debouncer.wait(changes_seen, wait) else {
            return;
        };
        let began = Instant::now();
        let burst_began = first_change.map_or(began, |(at, _)| at);
        match round(shared, &mut training, burst_began) {
            Outcome::Cancelled => continue,
            Outcome::Skipped => {}
            Outcome::Done => {
                worked = began.elapsed();
                let is_last = shared.debouncer.changes() == changes;
                shared
                    .search_examples
                    .delete_withdrawn(&shared.registry, is_last);
                shared.changes_seen.store(changes, Ordering::Release);
            }
        }
        changes_seen = changes;
        first_change = None;
    }
}

/// How a round has ended.
enum Outcome {
    /// The mesh is still starting, or needs no model yet.
    Skipped,
    Cancelled,
    Done,
}

fn round(shared: &Shared, training: &mut Training<'_>, burst_began: Instant) -> Outcome {
    if !shared.has_begun.load(Ordering::Acquire) {
        return Outcome::Skipped;
    }
    let requested = shared.retrain_requested.load(Ordering::Acquire);
    let is_retrain = requested > shared.retrain_done.load(Ordering::Acquire);
    let was_deferred = shared.is_deferred.load(Ordering::Relaxed);
    let is_deferred = was_deferred && !is_retrain && shared.has_only_built_in_cards();
    shared.is_deferred.store(is_deferred, Ordering::Relaxed);
    if is_deferred && !shared.is_needed.load(Ordering::Relaxed) {
        return Outcome::Skipped;
    }
    if is_retrain {
        training.forget();
    }
    let priority = if is_retrain || is_deferred {
        Priority::Normal
    } else {
        Priority::Low
    };
    tracing::debug!(is_retrain, is_deferred, waited = ?burst_began.elapsed(), "starting a training round");
    let status = shared.status.lock().clone();
    let agents_before = shared.registry.directory().len();
    let supervise = || {
        let directory = shared.registry.directory();
        let burst = Burst {
            age: burst_began.elapsed(),
            agents_before,
            agents: directory.len(),
        };
        // An erasure needs a training of its own, and must not wait for a second one.
        let is_useless = !is_retrain
            && (shared.is_awaited() || burst.cancels_training(count_routes(&directory)));
        if is_useless || shared.debouncer.is_stopped() {
            shared.is_cancelled.store(true, Ordering::Relaxed);
        }
    };
    let is_complete = match priority.run(|| training.learn(), supervise) {
        Ok(Ok(is_complete)) => is_complete,
        Ok(Err(_)) => {
            training.fail("training panicked", "learn-panicked");
            true
        }
        Err(error) => {
            let problem = format!("cannot start the training thread: {error}");
            training.fail(&problem, "learn-no-thread");
            true
        }
    };
    shared.is_cancelled.store(false, Ordering::Relaxed);
    if !is_complete {
        tracing::info!("training cancelled, since its model would be of no use");
        shared.set_state(status.state, status.problem);
        return Outcome::Cancelled;
    }
    if is_retrain && shared.status.lock().state != State::Learnt {
        shared.trained_model.store(None);
    }
    shared.is_deferred.store(false, Ordering::Relaxed);
    shared.retrain_done.store(requested, Ordering::Release);
    Outcome::Done
}
