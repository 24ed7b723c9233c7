//! One deployed reflex: its active version, memory and run state. A new version takes over
//! between two runs, and is rolled back if it fails.

mod erasure;
mod faults;

use super::inbox::Inbox;
use super::matched::Matched;
use super::memory::{GROUPS_MAX, Memory};
use super::owner::Owner;
use super::rule::Rule;
use super::run_log::{Outcome, RunLog};
use super::state_flusher::StateFlusher;
use super::supervisor::Supervisor;
use super::version::{Previous, Version};
use crate::metrics::ReflexMetrics;
use arc_swap::{ArcSwap, Guard as Guarded};
use faults::{UNAVAILABLE, UNEVALUATED, deny_unevaluated};
use kgents_engine::reflexes::call::{Call, Reaction};
use kgents_engine::reflexes::{Action, Cause, Entry, Error, Fault, Manifest, Stimulus};
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_records::store;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// A new version that fails within this time is rolled back.
const PROBATION: Duration = Duration::from_secs(10 * 60);

/// The current time on the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds since the Unix epoch; may go back.
    pub wall_ms: u64,
    /// Monotonic time since the mesh started.
    pub steady: Duration,
}

/// The input of one run of a reflex.
pub(super) struct Activation<'a> {
    pub stimulus: &'a Stimulus,
    /// The input of a rule with `calls`. Its `stimulus` is then a request without text.
    pub call: Option<&'a Call>,
    /// The key of the group's memory; empty if the reflex is not grouped.
    pub memory_key: &'a str,
    pub now: Now,
    /// The request's data subject. The reflex's outgoing calls inherit it.
    pub subject: Option<&'a str>,
    /// The number of pheromones in the stimulus.
    pub seen: usize,
    /// Returns the chain of reflexes that caused this run, for the named reflex's cycle check.
    pub lineage: &'a dyn Fn(&str) -> Lineage,
}

impl Activation<'_> {
    /// Runs `rule` on this input.
    fn evaluate(
        &self,
        rule: &dyn Rule,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        match self.call {
            Some(call) => rule.inspect(call, memory),
            None => Ok(rule.react(self.stimulus, memory)?.map(Reaction::from)),
        }
    }
}

/// The record of a reaction that was executed, or would have been in audit mode.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// One line for each action.
    pub summaries: Vec<String>,
    pub matched: Matched,
}

/// Executes a reaction: all of its actions, or none.
pub(super) trait Act<T>: Fn(&Manifest, &Reaction) -> Result<(T, Effects), Refusal> {}

impl<T, F: Fn(&Manifest, &Reaction) -> Result<(T, Effects), Refusal>> Act<T> for F {}

/// Why a reaction was not executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The explanation for the operator.
    pub reason: String,
    /// Whether the reflex misbehaved and must be suspended.
    pub is_violation: bool,
}

/// A deployed reflex.
pub(super) struct Deployed {
    pub name: Arc<str>,
    pub principal: Principal,
    pub run_log: RunLog,
    pub supervisor: Supervisor,
    /// Incremented when the trigger changes. Timers that hold an older value skip the reflex.
    pub trigger_generation: AtomicU64,
    /// The number of its outgoing calls that have not finished.
    pub in_flight: AtomicUsize,
    is_withdrawn: AtomicBool,
    current: ArcSwap<Version>,
    /// Locked for the whole run of a local reflex that has memory.
    memory: Mutex<Memory>,
    services: Services,
}

/// Services shared by all deployed reflexes.
#[derive(Clone)]
pub(super) struct Services {
    pub flusher: Arc<StateFlusher>,
    pub inbox: Arc<Inbox>,
    pub metrics: ReflexMetrics,
}

impl Deployed {
    pub fn new(
        name: Arc<str>,
        principal: Principal,
        version: Version,
        memory: Memory,
        services: Services,
    ) -> Self {
        Self {
            name,
            principal,
            run_log: RunLog::default(),
            supervisor: Supervisor::new(),
            trigger_generation: AtomicU64::new(0),
            in_flight: AtomicUsize::new(0),
            is_withdrawn: AtomicBool::new(false),
            current: ArcSwap::from_pointee(version),
            memory: Mutex::new(memory),
            services,
        }
    }

    /// The namespace of its tenant; `None` for the operator's.
    pub fn tenant(&self) -> Option<&str> {
        self.principal.namespace()
    }

    /// Returns the active version.
    pub fn version(&self) -> Arc<Version> {
        self.current.load_full()
    }

    /// Borrows the active version. Cheaper than [`Self::version`], but must not be held for long.
    pub fn current(&self) -> Guarded<Arc<Version>> {
        self.current.load()
    }

    /// Whether this version is active or was rolled back. A remote manifest is written by hand, and can
    /// change without a new version.
    pub fn is_active_or_rolled_back(&self, manifest: &Manifest) -> bool {
        let current = self.current.load();
        let version = manifest.version.as_str();
        let is_edited = current.rule.is_elsewhere() && current.manifest() != manifest;
        let refused = current.refused.as_ref();
        (current.manifest().version == version && !is_edited)
            || refused.is_some_and(|refused| refused.version == version)
    }

    /// Whether `version` is still active. It can be replaced between a run and its actions.
    pub fn is_active(&self, version: &str) -> bool {
        !self.is_withdrawn.load(Ordering::Acquire)
            && self.current.load().manifest().version == version
    }

    /// Marks the reflex as removed, so that timers that still hold it skip it.
    pub fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Release);
        self.trigger_generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Activates another version between two runs.
    pub fn replace(&self, rule: Arc<dyn Rule>, owner: Owner, now: Now) {
        // Invalidate the previous version's timers.
        self.trigger_generation.fetch_add(1, Ordering::AcqRel);
        let current = self.version();
        let before = Previous {
            rule: Arc::clone(&current.rule),
            owner: current.owner.clone(),
        };
        let probation = Some((now.steady + PROBATION, before));
        self.current
            .store(Arc::new(Version::new(rule, owner, probation, None)));
        self.supervisor.reset();
    }

    /// Returns the number of groups in memory and the number evicted.
    pub fn groups(&self) -> (usize, u64) {
        let memory = self.memory.lock();
        (memory.groups(), memory.forgotten())
    }

    /// Clears its memory and returns the number of groups cleared. Blocks on the store.
    pub fn forget(&self) -> Result<usize, store::Error> {
        let mut memory = self.memory.lock();
        let groups = self.services.flusher.forget(&self.name)?;
        memory.clear();
        Ok(groups)
    }

    /// Runs the rule and passes its reaction to `act`, which executes all of the actions or none.
    /// Memory is updated only if `act` succeeds.
    pub fn run<T>(&self, activation: &Activation<'_>, act: impl Act<T>) -> Option<T> {
        if self.supervisor.is_suspended(activation.now.steady) {
            return self.deny_while_suspended(activation, act);
        }
        self.run_log
            .record_run(activation.now.wall_ms, activation.seen);
        let version = self.current.load();
        if let Cause::Sense(sensed) = &activation.stimulus.cause
            && !version.least.is_in(sensed)
        {
            // Static analysis shows that the condition is false.
            self.supervisor.succeeded();
            return None;
        }
        if version.memory_id.is_none() {
            let reaction = self.react(&version, activation, &[])?;
            let done = self.act(&version, activation, &reaction, &act);
            return done.map_or_else(|denial| denial, Some);
        }
        let mut memory = self.memory.lock();
        // While waiting for the lock, the reflex may have been suspended or replaced.
        if self.supervisor.is_suspended(activation.now.steady) {
            return self.deny_while_suspended(activation, act);
        }
        let version = self.current.load();
        let group = activation.memory_key;
        let pause = version.pause.as_ref();
        if pause.is_some_and(|pause| pause.holds(activation.stimulus.now, memory.recall(group))) {
            self.supervisor.succeeded();
            return None;
        }
        if memory.declared != version.memory_id {
            memory.declare(&version.manifest().memory);
            memory.declared = version.memory_id;
        }
        let mut reaction = if version.rule.is_elsewhere() {
            // Holding the lock during a remote call would block the mesh's shared threads.
            let recalled = memory.recall(group).to_vec();
            MutexGuard::unlocked(&mut memory, || self.react(&version, activation, &recalled))?
        } else {
            self.react(&version, activation, memory.recall(group))?
        };
        if let Some(Err(invalid)) = reaction
            .memory
            .as_ref()
            .map(|entries| memory.check(entries))
        {
            self.refused(activation, invalid.to_string());
            // A caller's input may have made the memory too large.
            reaction = deny_unevaluated(&version, activation, UNEVALUATED)?;
        }
        let done = match self.act(&version, activation, &reaction, &act) {
            Ok(done) => done,
            Err(denial) => return denial,
        };
        if let Some(entries) = reaction.memory {
            let flusher = &self.services.flusher;
            flusher.queue_write(&self.name, group, Some(&entries));
            if let Some(evicted) = memory.remember(group, entries) {
                flusher.queue_write(&self.name, &evicted, None);
                self.record_eviction(memory.forgotten());
            }
        }
        Some(done)
    }

    /// Runs `version` on a piece of a response, and passes only its `deny` and its changes to `act`.
    /// Memory is read but not updated, and nothing is counted.
    pub fn run_without_effects<T>(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        act: impl Act<T>,
    ) -> Option<T> {
        let mut reaction = if self.supervisor.is_suspended(activation.now.steady) {
            deny_unevaluated(version, activation, UNAVAILABLE)?
        } else {
            let memory = self.memory.lock().recall(activation.memory_key).to_vec();
            self.react(version, activation, &memory)?
        };
        reaction
            .actions
            .retain(|action| matches!(action, Action::Deny(_)));
        match act(version.manifest(), &reaction) {
            Ok((done, _)) => Some(done),
            Err(refusal) => self.not_executed(version, activation, refusal, &act),
        }
    }

    /// Records what the rule matched in a response on which it never had a run with effects.
    pub fn record_matched(&self, version: &Version, at_ms: u64, matched: &Matched) {
        self.run_log.count_matched(matched);
        let outcome = Outcome::executed(version.manifest().mode, matched.summaries());
        self.services.metrics.record_outcome(outcome.name());
        self.run_log.note(at_ms, None, outcome);
    }

    /// Denies the request: a suspended deny rule cannot be evaluated, so it fails closed.
    fn deny_while_suspended<T>(&self, activation: &Activation<'_>, act: impl Act<T>) -> Option<T> {
        let version = self.current.load();
        let denial = deny_unevaluated(&version, activation, UNAVAILABLE)?;
        act(version.manifest(), &denial).ok().map(|(done, _)| done)
    }

    /// Records the `count`th eviction. A reflex with too many groups evicts on every run, so only
    /// the 1st, 10th, 100th and so on are logged.
    fn record_eviction(&self, count: u64) {
        self.services.metrics.record_eviction();
        if count.checked_ilog10().map(|digits| 10_u64.pow(digits)) == Some(count) {
            tracing::warn!(
                reflex = &*self.name,
                forgotten = count,
                "reflex exceeds the limit of {GROUPS_MAX} groups in memory; evicted groups are \
                 treated as new"
            );
        }
    }

    /// Evaluates the rule, and returns its reaction if it fired.
    fn react(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        memory: &[Entry],
    ) -> Option<Reaction> {
        match activation.evaluate(&*version.rule, memory) {
            Ok(Ok(reaction)) => {
                self.supervisor.succeeded();
                reaction.fired.then_some(reaction)
            }
            Ok(Err(fault)) => self.faulted(version, activation, fault),
            Err(error @ Error::Silent { .. }) => self.unanswered(version, activation, &error),
            Err(error) => self.failed_to_run(version, activation, &error),
        }
    }

    /// Executes a reaction and records its outcome. The error is the result of a reaction that was
    /// not executed.
    fn act<T>(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        reaction: &Reaction,
        act: &impl Act<T>,
    ) -> Result<T, Option<T>> {
        let (done, mut effects) = act(version.manifest(), reaction)
            .map_err(|refusal| self.not_executed(version, activation, refusal, act))?;
        // A rule that redacts fires on every call, and mostly finds nothing.
        if effects.summaries.is_empty() && (activation.call.is_none() || reaction.memory.is_some())
        {
            effects.summaries.push("remember".to_owned());
        }
        if !effects.summaries.is_empty() {
            self.run_log.count_matched(&effects.matched);
            let outcome = Outcome::executed(version.manifest().mode, effects.summaries);
            self.note(activation, outcome);
        }
        Ok(done)
    }

    /// Records a refused reaction. A guard that misbehaved cannot be trusted, so it denies the request.
    fn not_executed<T>(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        refusal: Refusal,
        act: &impl Act<T>,
    ) -> Option<T> {
        if !refusal.is_violation {
            self.refused(activation, refusal.reason);
            return None;
        }
        self.strike(version, activation, refusal.reason);
        let denial = deny_unevaluated(version, activation, UNAVAILABLE)?;
        act(version.manifest(), &denial).ok().map(|(done, _)| done)
    }

    fn note(&self, activation: &Activation<'_>, outcome: Outcome) {
        let group = activation.stimulus.group.as_deref();
        self.services.metrics.record_outcome(outcome.name());
        self.run_log.note(activation.now.wall_ms, group, outcome);
    }

    /// Records that one of its outgoing calls failed.
    pub fn failed(&self, at_ms: u64, reason: String) {
        let outcome = Outcome::Failed(reason);
        self.services.metrics.record_outcome(outcome.name());
        self.run_log.note(at_ms, None, outcome);
    }

    /// Whether a timer that was set at this trigger generation is still valid.
    pub fn has_trigger_generation(&self, trigger_generation: u64) -> bool {
        self.trigger_generation.load(Ordering::Acquire) == trigger_generation
    }
}
