//! Records the attempts at each provider, and has the health decider choose among providers.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use kgents_engine::Health;
use kgents_engine::deciders::health::{self as wit, Choice, Ejection, Progress};
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_ports::principal::Principal;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{debug, error};

use crate::catalog::Target;
use crate::recent::Recent;

/// How often a call asks again because another has begun a trial call in the meantime.
const RETRIES_MAX: usize = 3;

/// The health of providers, as this process has seen it.
pub(crate) struct Failover {
    decider: Health,
    state: Mutex<State>,
    /// Turns names into ids, so that an invented name takes no more memory than another.
    hasher: RandomState,
    started: Instant,
    started_ms: u64,
}

#[derive(Default)]
struct State {
    providers: HashMap<u64, Recent>,
    /// The number of trial calls so far.
    trials: u64,
}

/// The ids of a caller, and of a model at a provider.
#[derive(Clone, Copy)]
pub(crate) struct Key {
    provider: u64,
    model: u64,
    caller: u64,
}

/// The callers for whom a fault has ejected a provider's model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ejected {
    OneCaller,
    AllCallers,
}

/// An attempt that has begun. It says nothing about its provider unless it is given a result.
pub(crate) struct InFlight<'a> {
    failover: &'a Failover,
    key: Key,
    serial: u64,
    attempt: wit::Attempt,
}

impl Failover {
    pub fn new(decider: Health) -> Self {
        Self {
            decider,
            state: Mutex::default(),
            hasher: RandomState::new(),
            started: Instant::now(),
            started_ms: SystemClock.now_ms(),
        }
    }

    /// A call counts for its original caller, as at an agent. Free calls are kept apart, since a
    /// provider can count tokens for a model that is overloaded.
    pub fn key(&self, caller: Option<&Principal>, target: &Target, is_charged: bool) -> Key {
        let caller = caller.map(|principal| principal.origin().svid());
        Key {
            provider: self.hasher.hash_one(&target.provider.name),
            model: self.hasher.hash_one((&target.model, is_charged)),
            caller: self.hasher.hash_one(caller),
        }
    }

    /// Begins an attempt at one of these targets of one caller, and returns its index. That is the
    /// first target if it is healthy, or if the decider fails. `None` if there is no target.
    pub fn begin(&self, keys: &[Key]) -> Option<(usize, InFlight<'_>)> {
        let first = *keys.first()?;
        let mut state = self.state.lock();
        let mut retries = 0;
        let (index, key) = loop {
            let now_ms = self.now_ms();
            let mut evidence = |key: &Key| state.of(*key).evidence(key.model, now_ms);
            if keys.len() == 1 || evidence(&first).is_empty() {
                break (0, first);
            }
            let attempts = keys.iter().map(evidence).collect();
            let trials = state.trials;
            drop(state);
            let choice = self.choose(first.caller, keys, attempts, now_ms);
            state = self.state.lock();
            let Choice { index, is_trial } = match choice {
                Ok(choice) => choice,
                Err(error) => {
                    log_failure(&error);
                    break (0, first);
                }
            };
            let Some(key) = keys.get(index as usize) else {
                error!(index, "the health decider chose no provider of the call");
                break (0, first);
            };
            if !is_trial || state.trials == trials || retries == RETRIES_MAX {
                debug!(index, is_trial, "the health decider chose a provider");
                state.trials += u64::from(is_trial);
                break (index as usize, *key);
            }
            retries += 1;
        };
        let now_ms = self.now_ms();
        let attempt = wit::Attempt {
            caller: key.caller,
            model: key.model,
            began_ms: now_ms,
            ended_ms: now_ms,
            progress: Progress::Waiting,
            retry_after_ms: None,
        };
        let in_flight = InFlight {
            failover: self,
            key,
            serial: state.of(key).begin(attempt),
            attempt,
        };
        Some((index, in_flight))
    }

    fn choose(
        &self,
        caller: u64,
        keys: &[Key],
        attempts: Vec<Vec<wit::Attempt>>,
        now_ms: u64,
    ) -> Result<Choice, kgents_engine::Error> {
        let mut targets = Vec::new();
        for (key, attempts) in keys.iter().zip(attempts) {
            targets.push(wit::Target {
                model: key.model,
                ejection: self.ejection(*key, &attempts, now_ms)?,
                attempts,
            });
        }
        self.decider.choose(&targets, caller, now_ms)
    }

    /// The ejection that applies to the key's caller, by the rule for agents.
    fn ejection(
        &self,
        key: Key,
        attempts: &[wit::Attempt],
        now_ms: u64,
    ) -> Result<Option<Ejection>, kgents_engine::Error> {
        if attempts.is_empty() {
            return Ok(None);
        }
        let histories = self.decider.weigh(attempts, key.model)?;
        let own = histories.iter().position(|one| one.caller == key.caller);
        let callers: Vec<_> = histories.into_iter().map(|one| one.calls).collect();
        let probed = wit::Verdict {
            status: wit::Status::Healthy,
            reason: String::new(),
        };
        let assessment = self.decider.assess(&probed, &[], &callers, now_ms)?;
        let mut ejections = assessment.into_iter().flat_map(|one| one.ejections);
        Ok(ejections.find(|one| one.caller.is_none_or(|index| Some(index as usize) == own)))
    }

    /// The callers for whom the last of these attempts has ejected the key's model, if any.
    fn ejected_by_last(
        &self,
        key: Key,
        attempts: &[wit::Attempt],
    ) -> Result<Option<Ejected>, kgents_engine::Error> {
        let ejected = |attempts| {
            let ejection = self.ejection(key, attempts, self.now_ms())?;
            Ok(ejection.map(|one| {
                one.caller
                    .map_or(Ejected::AllCallers, |_| Ejected::OneCaller)
            }))
        };
        let (Some(after), Some((_, earlier))) = (ejected(attempts)?, attempts.split_last()) else {
            return Ok(None);
        };
        ejected(earlier).map(|before| (before < Some(after)).then_some(after))
    }

    /// Unix time that does not follow a step of the wall clock.
    fn now_ms(&self) -> u64 {
        self.started_ms + millis(self.started.elapsed())
    }
}

impl State {
    fn of(&mut self, key: Key) -> &mut Recent {
        self.providers.entry(key.provider).or_default()
    }
}

impl InFlight<'_> {
    /// Ends the wait for the first token. Does nothing after that token.
    pub fn end_wait(&mut self, progress: Progress) {
        if self.attempt.progress == Progress::Waiting {
            let mut state = self.failover.state.lock();
            self.record(&mut state, progress);
        }
    }

    /// Records a fault, also after the first token. Returns for whom that ejects the model.
    pub fn fail(&mut self, progress: Progress, retry_after: Option<Duration>) -> Option<Ejected> {
        self.attempt.retry_after_ms = retry_after.map(millis);
        let mut state = self.failover.state.lock();
        self.record(&mut state, progress);
        let attempts = state.of(self.key).ended();
        drop(state);
        let ejected = self.failover.ejected_by_last(self.key, &attempts);
        ejected.inspect_err(log_failure).unwrap_or(None)
    }

    fn record(&mut self, state: &mut State, progress: Progress) {
        self.attempt.progress = progress;
        self.attempt.ended_ms = self.failover.now_ms();
        state.of(self.key).end(self.serial, self.attempt);
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.failover.state.lock().of(self.key).close(self.serial);
    }
}

fn log_failure(error: &kgents_engine::Error) {
    error!(code = error.code(), %error, "the health decider failed, so providers are tried in their configured order");
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
