//! One deployed reflex: its active version, memory and run state. A new version takes over
//! between two runs, and is rolled back if it fails.

mod erasure;
mod faults;

use super::inbox::Inbox;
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
use kgents_engine::reflexes::{Cause, Error, Manifest, Reaction, Stimulus};
use kgents_exchange::lineage::Lineage;
use kgents_exchange::principal::Principal;
use kgents_store::store;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// How long a new version is on trial: one that errs meanwhile is taken back.
const PROBATION: Duration = Duration::from_secs(10 * 60);

/// A moment, by both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds since the Unix epoch; may go back.
    pub wall_ms: u64,
    /// Since the mesh began; never goes back.
    pub steady: Duration,
}

/// What wakes a reflex.
pub(super) struct Activation<'a> {
    pub stimulus: &'a Stimulus,
    /// Under what it remembers; empty where it runs for no group.
    pub remembered: &'a str,
    pub now: Now,
    /// The data subject of the request, which the reflex's own calls are then about.
    pub subject: Option<&'a str>,
    /// How many pheromones are in it.
    pub seen: usize,
    /// The reflexes that led to it, as far as they matter to the one of this name.
    pub lineage: &'a dyn Fn(&str) -> Lineage,
}

/// Why a reaction was not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// In words for an operator.
    pub reason: String,
    /// Whether the reflex does harm, and has to be stopped.
    pub is_violation: bool,
}

/// A deployed reflex.
pub(super) struct Deployed {
    pub name: Arc<str>,
    pub who: Principal,
    pub run_log: RunLog,
    pub supervisor: Supervisor,
    /// Number of its latest trigger: who was told to wake it by an older one does not.
    pub wake: AtomicU64,
    /// What it sent that has not come to an end.
    pub in_flight: AtomicUsize,
    is_withdrawn: AtomicBool,
    current: ArcSwap<Version>,
    /// Held while it reacts, where it remembers anything and reacts here.
    memory: Mutex<Memory>,
    services: Services,
}

/// Where a reflex leaves what others take up.
#[derive(Clone)]
pub(super) struct Services {
    pub flusher: Arc<StateFlusher>,
    pub inbox: Arc<Inbox>,
    pub metrics: ReflexMetrics,
}

impl Deployed {
    pub fn new(
        name: Arc<str>,
        who: Principal,
        version: Version,
        memory: Memory,
        services: Services,
    ) -> Self {
        Self {
            name,
            who,
            run_log: RunLog::default(),
            supervisor: Supervisor::new(),
            wake: AtomicU64::new(0),
            in_flight: AtomicUsize::new(0),
            is_withdrawn: AtomicBool::new(false),
            current: ArcSwap::from_pointee(version),
            memory: Mutex::new(memory),
            services,
        }
    }

    /// The namespace of its tenant; `None` for the operator's.
    pub fn tenant(&self) -> Option<&str> {
        self.who.namespace()
    }

    /// The version in force.
    pub fn version(&self) -> Arc<Version> {
        self.current.load_full()
    }

    /// The same, for a moment only, which costs less.
    pub fn current(&self) -> Guarded<Arc<Version>> {
        self.current.load()
    }

    /// Whether this version is in force, or was taken back.
    pub fn knows(&self, version: &str) -> bool {
        let current = self.current.load();
        let refused = current.refused.as_ref();
        current.manifest().version == version
            || refused.is_some_and(|refused| refused.version == version)
    }

    /// Whether this version is in force; one that reacts may be out by the time it acts.
    pub fn is_in_force(&self, version: &str) -> bool {
        !self.is_withdrawn.load(Ordering::Acquire)
            && self.current.load().manifest().version == version
    }

    /// Takes it out: whoever still holds it does not wake it any more.
    pub fn withdraw(&self) {
        self.is_withdrawn.store(true, Ordering::Release);
        self.wake.fetch_add(1, Ordering::AcqRel);
    }

    /// Puts another version in force, between two stimuli.
    pub fn replace(&self, rule: Arc<dyn Rule>, owner: Owner, now: Now) {
        // Whoever wakes it as the version before said does not any more.
        self.wake.fetch_add(1, Ordering::AcqRel);
        let current = self.version();
        let before = Previous {
            rule: Arc::clone(&current.rule),
            owner: current.owner.clone(),
        };
        let probation = Some((now.steady + PROBATION, before));
        self.current
            .store(Arc::new(Version::new(rule, owner, probation, None)));
        self.supervisor.forget();
    }

    /// How many groups it remembers, and how many made room for new ones.
    pub fn groups(&self) -> (usize, u64) {
        let memory = self.memory.lock();
        (memory.groups(), memory.forgotten())
    }

    /// Forgets all that it remembers; tells of how many groups that was. Blocks.
    ///
    /// # Errors
    /// When the store fails.
    pub fn forget(&self) -> Result<usize, store::Error> {
        let mut memory = self.memory.lock();
        let groups = self.services.flusher.forget(&self.name)?;
        memory.clear();
        Ok(groups)
    }

    /// Lets it react. What it wants is handed to `act`, which does all of it or nothing;
    /// only what was done is remembered.
    pub fn run<T>(
        &self,
        activation: &Activation<'_>,
        act: impl FnOnce(&Manifest, &Reaction) -> Result<(T, Vec<String>), Refusal>,
    ) -> Option<T> {
        if self.supervisor.is_suspended(activation.now.steady) {
            return self.deny_while_suspended(activation, act);
        }
        self.run_log.ran(activation.now.wall_ms, activation.seen);
        let version = self.current.load();
        if let Cause::Sense(sensed) = &activation.stimulus.cause
            && !version.least.is_in(sensed)
        {
            // Its condition is false, as running it would tell.
            self.supervisor.succeeded();
            return None;
        }
        if version.remembers.is_none() {
            let reaction = self.react(&version, activation, &[])?;
            return self.act(&version, activation, &reaction, act);
        }
        let mut memory = self.memory.lock();
        // It may have been stopped, or another version have come, while this one waited.
        if self.supervisor.is_suspended(activation.now.steady) {
            return self.deny_while_suspended(activation, act);
        }
        let version = self.current.load();
        let group = activation.remembered;
        let pause = version.pause.as_ref();
        if pause.is_some_and(|pause| pause.holds(activation.stimulus.now, memory.recall(group))) {
            self.supervisor.succeeded();
            return None;
        }
        if memory.declared != version.remembers {
            memory.declare(&version.manifest().memory);
            memory.declared = version.remembers;
        }
        let mut reaction = if version.rule.is_elsewhere() {
            // Others would wait on the threads that the whole mesh runs on.
            let known = memory.recall(group).to_vec();
            MutexGuard::unlocked(&mut memory, || self.react(&version, activation, &known))?
        } else {
            self.react(&version, activation, memory.recall(group))?
        };
        let mut remembers = reaction.memory.take();
        if let Some(Err(invalid)) = remembers.as_ref().map(|entries| memory.check(entries)) {
            self.refused(activation, invalid.to_string());
            // A caller may have written what is too much.
            (reaction, remembers) = (deny_unevaluated(&version, activation, UNEVALUATED)?, None);
        }
        let done = self.act(&version, activation, &reaction, act)?;
        if let Some(entries) = remembers {
            let flusher = &self.services.flusher;
            flusher.keep(&self.name, group, Some(&entries));
            if let Some(forgotten) = memory.remember(group, entries) {
                flusher.keep(&self.name, &forgotten, None);
                self.forgot(memory.forgotten());
            }
        }
        Some(done)
    }

    /// A suspended rule cannot tell which requests it would deny, so it denies all that it sees.
    fn deny_while_suspended<T>(
        &self,
        activation: &Activation<'_>,
        act: impl FnOnce(&Manifest, &Reaction) -> Result<(T, Vec<String>), Refusal>,
    ) -> Option<T> {
        let version = self.current.load();
        let denial = deny_unevaluated(&version, activation, UNAVAILABLE)?;
        act(version.manifest(), &denial).ok().map(|(done, _)| done)
    }

    /// It forgot a group, so many by now. With more groups than it remembers that goes on
    /// at each look: it is logged at the first, the tenth, the hundredth and so on.
    fn forgot(&self, count: u64) {
        self.services.metrics.forgot();
        if count.checked_ilog10().map(|digits| 10_u64.pow(digits)) == Some(count) {
            tracing::warn!(
                reflex = &*self.name,
                forgotten = count,
                "reflex exceeds the limit of {GROUPS_MAX} groups in memory; evicted groups are \
                 treated as new"
            );
        }
    }

    /// What it wants, if it fired.
    fn react(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        memory: &[kgents_engine::reflexes::Entry],
    ) -> Option<Reaction> {
        match version.rule.react(activation.stimulus, memory) {
            Ok(Ok(reaction)) => {
                self.supervisor.succeeded();
                reaction.fired.then_some(reaction)
            }
            Ok(Err(fault)) => self.faulted(version, activation, fault),
            Err(error @ Error::Silent { .. }) => self.unanswered(version, activation, &error),
            Err(error) => self.failed_to_run(version, activation, &error),
        }
    }

    fn act<T>(
        &self,
        version: &Version,
        activation: &Activation<'_>,
        reaction: &Reaction,
        act: impl FnOnce(&Manifest, &Reaction) -> Result<(T, Vec<String>), Refusal>,
    ) -> Option<T> {
        match act(version.manifest(), reaction) {
            Ok((done, mut effects)) => {
                if effects.is_empty() {
                    effects.push("remember".to_owned());
                }
                self.note(activation, Outcome::Done(effects));
                Some(done)
            }
            Err(refusal) if refusal.is_violation => {
                self.strike(version, activation, refusal.reason);
                None
            }
            Err(refusal) => {
                self.refused(activation, refusal.reason);
                None
            }
        }
    }

    fn note(&self, activation: &Activation<'_>, came: Outcome) {
        let group = activation.stimulus.group.as_deref();
        self.services.metrics.came(came.name());
        self.run_log.note(activation.now.wall_ms, group, came);
    }

    /// Something that it sent out failed.
    pub fn failed(&self, at_ms: u64, what: String) {
        let came = Outcome::Failed(what);
        self.services.metrics.came(came.name());
        self.run_log.note(at_ms, None, came);
    }

    /// Whether it is still woken by the trigger of this number.
    pub fn is_woken_by(&self, wake: u64) -> bool {
        self.wake.load(Ordering::Acquire) == wake
    }
}
