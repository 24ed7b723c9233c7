//! The recent attempts at one provider, as evidence for the health decider. Pure.

use std::collections::BTreeMap;

use kgents_engine::deciders::health::{Attempt, Fault, Progress};

/// Older attempts are dropped. Source: `assess` in `wit/health`.
const WINDOW_MS: u64 = 600_000;
/// A longer wait is reported to the decider. Source: `failover` in `wit/health`.
const WAITING_MS: u64 = 30_000;
/// The ended attempts that are kept: of all callers, and of one, who so cannot push out the others'.
const ENDED_MAX: usize = 128;
const CALLER_ENDED_MAX: usize = 32;

/// Attempts with their serial numbers, which rise with the time at which they began.
#[derive(Default)]
pub(crate) struct Recent {
    /// In the order in which they ended. A stream is here from its first token.
    ended: Vec<(u64, Attempt)>,
    waiting: BTreeMap<u64, Attempt>,
    last_serial: u64,
}

impl Recent {
    /// Adds an attempt that waits, and returns its serial number.
    pub fn begin(&mut self, attempt: Attempt) -> u64 {
        self.last_serial += 1;
        self.waiting.insert(self.last_serial, attempt);
        self.last_serial
    }

    /// Replaces what is known of an attempt.
    pub fn end(&mut self, serial: u64, attempt: Attempt) {
        if self.waiting.remove(&serial).is_none() {
            self.ended.retain(|(other, _)| *other != serial);
        }
        if let Some(evicted) = self.evicted_by(attempt.caller) {
            // Otherwise the faults before a long stream's answer would count again.
            self.close(evicted);
            self.ended.retain(|(other, _)| *other != evicted);
        }
        self.ended.push((serial, attempt));
    }

    /// Closes an attempt. If it still waits, it says nothing about the provider. If it was answered,
    /// its stream can no longer break, so it replaces its caller's earlier attempts of the model.
    pub fn close(&mut self, serial: u64) {
        if self.waiting.remove(&serial).is_some() {
            return;
        }
        let found = self.ended.iter().rfind(|(other, _)| *other == serial);
        let Some(&(_, answer)) = found.filter(|(_, attempt)| is_answer(attempt)) else {
            return;
        };
        let mut is_earlier = true;
        self.ended.retain(|(other, attempt)| {
            is_earlier &= *other != serial;
            !is_earlier || attempt.caller != answer.caller || attempt.model != answer.model
        });
    }

    /// The attempts that have ended, oldest first.
    pub fn ended(&self) -> Vec<Attempt> {
        self.ended.iter().map(|(_, attempt)| *attempt).collect()
    }

    /// The attempts that the decider needs to judge a model. None, if nothing is known against it.
    pub fn evidence(&mut self, model: u64, now_ms: u64) -> Vec<Attempt> {
        let is_old = |(_, attempt): &(u64, Attempt)| attempt.ended_ms + WINDOW_MS < now_ms;
        self.ended.drain(..self.ended.partition_point(is_old));
        let has_long_wait = self
            .waiting
            .values()
            .take_while(|attempt| attempt.began_ms + WAITING_MS <= now_ms)
            .any(|attempt| attempt.model == model);
        if !has_long_wait && !self.has_failed(model) {
            return Vec::new();
        }
        let waiting = self.waiting.values().filter(|one| one.model == model);
        let mut attempts = self.ended();
        attempts.extend(waiting.map(|attempt| Attempt {
            ended_ms: now_ms,
            ..*attempt
        }));
        attempts
    }

    fn has_failed(&self, model: u64) -> bool {
        let mut has_provider_answered = false;
        let mut has_model_answered = false;
        self.ended.iter().rev().any(|(_, attempt)| {
            let is_own = attempt.model == model;
            match attempt.progress {
                Progress::Answered | Progress::Waiting => {
                    has_provider_answered = true;
                    has_model_answered |= is_own;
                    false
                }
                Progress::Abandoned => is_own && !has_model_answered,
                Progress::NoConnection | Progress::Failed(Fault::Credentials) => {
                    is_own || !has_provider_answered
                }
                Progress::RateLimited | Progress::Failed(_) => is_own,
            }
        })
    }

    /// The serial number of the attempt that must make room for another of this caller.
    fn evicted_by(&self, caller: u64) -> Option<u64> {
        let mut own = self.ended.iter().filter(|(_, one)| one.caller == caller);
        let evicted = if own.clone().count() >= CALLER_ENDED_MAX {
            own.next()
        } else if self.ended.len() >= ENDED_MAX {
            // Answers and faults both keep some room, since answers end an ejection.
            let answers = self.ended.iter().filter(|(_, one)| is_answer(one));
            let has_more_answers = answers.count() > ENDED_MAX / 2;
            let mut oldest_first = self.ended.iter();
            oldest_first.find(|(_, one)| is_answer(one) == has_more_answers)
        } else {
            None
        };
        evicted.map(|(serial, _)| *serial)
    }
}

fn is_answer(attempt: &Attempt) -> bool {
    attempt.progress == Progress::Answered
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKEN: Progress = Progress::Failed(Fault::Malformed);

    /// Adds an attempt that passes through these states, and returns its serial number.
    fn begin(recent: &mut Recent, caller: u64, model: u64, states: &[Progress]) -> u64 {
        let attempt = |progress| Attempt {
            caller,
            model,
            began_ms: 0,
            ended_ms: 0,
            progress,
            retry_after_ms: None,
        };
        let serial = recent.begin(attempt(Progress::Waiting));
        for progress in states {
            recent.end(serial, attempt(*progress));
        }
        serial
    }

    fn add(recent: &mut Recent, caller: u64, model: u64, states: &[Progress]) {
        let serial = begin(recent, caller, model, states);
        recent.close(serial);
    }

    #[test]
    fn a_healthy_model_has_no_evidence_for_the_decider() {
        let mut recent = Recent::default();
        add(&mut recent, 1, 1, &[BROKEN]);
        add(&mut recent, 2, 1, &[Progress::Abandoned]);
        add(&mut recent, 2, 2, &[Progress::NoConnection]);
        assert_eq!(recent.evidence(3, 0).len(), 3);
        add(&mut recent, 1, 1, &[Progress::Answered]);
        add(&mut recent, 1, 2, &[Progress::RateLimited]);
        add(&mut recent, 1, 1, &[]);
        begin(&mut recent, 1, 1, &[]);
        assert_eq!(recent.evidence(1, WAITING_MS - 1), []);
        assert_eq!(recent.evidence(1, WAITING_MS).len(), 5);
        assert_eq!(recent.evidence(2, WINDOW_MS).len(), 4);
        assert_eq!(recent.evidence(2, WINDOW_MS + 1), []);
    }

    #[test]
    fn a_stream_that_breaks_is_no_answer() {
        let mut recent = Recent::default();
        for _ in 0..3 {
            add(&mut recent, 1, 1, &[Progress::Answered, BROKEN]);
        }
        let states: Vec<_> = recent.ended().iter().map(|one| one.progress).collect();
        assert_eq!(states, [BROKEN; 3]);
    }

    #[test]
    fn a_long_stream_ends_its_callers_faults_also_if_its_answer_is_pushed_out() {
        let mut recent = Recent::default();
        add(&mut recent, 1, 1, &[BROKEN]);
        begin(&mut recent, 1, 1, &[Progress::Answered]);
        for caller in 2..2000 {
            add(&mut recent, caller, 1, &[Progress::Answered]);
        }
        assert_eq!(recent.evidence(1, 0), []);
    }

    #[test]
    fn a_flood_of_models_or_callers_is_bounded_and_pushes_out_no_other_callers_fault() {
        let mut recent = Recent::default();
        add(&mut recent, 1, 1, &[BROKEN]);
        for number in 3..2000 {
            add(&mut recent, 2, number, &[BROKEN]);
            add(&mut recent, number, 1, &[Progress::Answered]);
        }
        let ended = recent.ended();
        assert_eq!((ended.len(), ended[0].caller), (ENDED_MAX, 1));
        assert!(recent.waiting.is_empty());
    }
}
