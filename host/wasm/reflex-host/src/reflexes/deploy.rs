//! Deploys, replaces and removes reflexes.

use super::Reflexes;
use super::deployed::{Deployed, Now, Services};
use super::inbox::Event;
use super::interceptor::RequestFilters;
use super::memory::Memory;
use super::owner::Owner;
use super::rule::{self, Rule};
use super::schedule::TimerTrigger;
use super::version::Version;
use super::views::{self, ForgottenReflex};
use kgents_engine::reflexes::{self as wit, Cron, Deed, Manifest, Schedule, Trigger};
use kgents_exchange::principal::Principal;
use kgents_store::store;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reflexes that may be deployed at once.
pub const DEPLOYED_MAX: usize = 50_000;

/// A reflex is not deployed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It is no good, or does not answer.
    #[error(transparent)]
    Rule(#[from] wit::Error),
    /// A name that cannot be one.
    #[error(
        "invalid reflex name `{0}`; use 1 to 63 characters from a-z, 0-9 and `-`, with no `-` \
         at either end (RFC 1123)"
    )]
    Name(String),
    /// A schedule that says nothing.
    #[error("reflex `{reflex}` has an invalid schedule: {reason}")]
    Schedule {
        /// Its name.
        reflex: String,
        /// What is wrong.
        reason: String,
    },
    /// There are too many.
    #[error("limit of {DEPLOYED_MAX} deployed reflexes reached")]
    Full,
    /// What it remembers cannot be read.
    #[error(transparent)]
    Store(#[from] store::Error),
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Rule(error) => error.code(),
            Self::Name(_) => "reflex-name",
            Self::Schedule { .. } => "reflex-schedule",
            Self::Full => "reflex-full",
            Self::Store(error) => error.code(),
        }
    }
}

/// What deploying came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deployment {
    /// It is new.
    New,
    /// It took over from another version.
    Replaced,
    /// This version is in force already, or was taken back because it erred.
    Unchanged,
}

impl Reflexes {
    /// Puts a reflex in force that was tried on its examples: under its name, in place of
    /// the version that may be there, between two stimuli. What it remembers stays, as far
    /// as it fits; the limits and marks that it had set do not. It is run once on nothing in
    /// particular first.
    ///
    /// # Errors
    /// Why it is not; the version that was in force stays.
    pub fn deploy(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployment, Error> {
        let manifest = rule.manifest();
        check(manifest)?;
        let _one_at_a_time = self.changing.lock();
        let known = self.deployed.read().get(&*manifest.name).cloned();
        if known.is_some_and(|one| one.knows(&manifest.version) && one.current().owner == owner) {
            return Ok(Deployment::Unchanged);
        }
        rule::warm(&*rule)?;
        self.install(rule, owner)
    }

    /// Deploys a rule that was in force before, without a trial run, and also in place of the
    /// same version. It is for a rule whose application is down, or has moved.
    ///
    /// # Errors
    /// As [`Self::deploy`].
    pub fn redeploy(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployment, Error> {
        check(rule.manifest())?;
        let _one_at_a_time = self.changing.lock();
        self.install(rule, owner)
    }

    /// Call it while holding `changing`.
    fn install(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployment, Error> {
        let (manifest, now) = (rule.manifest().clone(), self.now());
        let known = self.deployed.read().get(&*manifest.name).cloned();
        let before = known.as_ref().map(|known| known.version());
        let (reflex, deployment) = match &known {
            // INVARIANT: all versions of a `Deployed` have one tenant, which its principal names.
            Some(known) if known.tenant() == owner.tenant() => {
                known.replace(rule, owner, now);
                (Arc::clone(known), Deployment::Replaced)
            }
            _ => (Arc::new(self.fresh(rule, owner)?), Deployment::New),
        };
        if let Some(known) = known {
            if deployment == Deployment::New {
                known.withdraw();
            }
            self.executor.revoke(&known.name);
        }
        if deployment == Deployment::New {
            let mut deployed = self.deployed.write();
            deployed.insert(Arc::clone(&reflex.name), Arc::clone(&reflex));
            self.executor.metrics.count_deployed(deployed.len());
        }
        let is_listed = |version: &Version| is_listed(version.manifest());
        if before.is_some_and(|before| is_listed(&before)) || is_listed(&reflex.version()) {
            self.rebuild_indexes();
        }
        self.wake(&reflex, now);
        tracing::info!(
            reflex = manifest.name,
            version = manifest.version,
            "reflex deployed"
        );
        Ok(deployment)
    }

    fn fresh(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployed, Error> {
        let manifest = rule.manifest();
        if self.deployed.read().len() >= DEPLOYED_MAX {
            return Err(Error::Full);
        }
        let name: Arc<str> = manifest.name.as_str().into();
        let svid = format!("spiffe://{}/reflexes/{name}", self.trust_domain);
        let who = Principal::parse(&svid, &self.trust_domain)
            .map_err(|_| Error::Name(manifest.name.clone()))?;
        let who = owner
            .tenant()
            .into_iter()
            .fold(who, Principal::in_namespace);
        let stored = self.flusher.stored(&name)?;
        let memory = Memory::of(&manifest.memory, stored.into_iter());
        let services = Services {
            flusher: Arc::clone(&self.flusher),
            inbox: Arc::clone(&self.inbox),
            metrics: self.executor.metrics.clone(),
        };
        let version = Version::new(rule, owner, None, None);
        Ok(Deployed::new(name, who, version, memory, services))
    }

    /// Takes a reflex out, with the limits and marks it had set; what it remembers stays
    /// stored. False when there is none.
    pub fn withdraw(&self, name: &str) -> bool {
        let _one_at_a_time = self.changing.lock();
        let gone = {
            let mut deployed = self.deployed.write();
            let gone = deployed.remove(name);
            self.executor.metrics.count_deployed(deployed.len());
            gone
        };
        let Some(gone) = gone else {
            return false;
        };
        gone.withdraw();
        self.rebuild_indexes();
        self.executor.revoke(name);
        self.executor.metrics.forget(name);
        tracing::info!(reflex = name, "reflex removed");
        true
    }

    /// Has the reflex of this name forget what it remembers, also if it is not there any more;
    /// durable when it returns. Blocks.
    ///
    /// # Errors
    /// `InvalidParams` when there is none, and nothing that one remembered, `Unavailable` when
    /// the store fails.
    pub fn forget(&self, name: &str) -> Result<ForgottenReflex, Failure> {
        // None comes into force meanwhile with what is forgotten.
        let _one_at_a_time = self.changing.lock();
        let known = self.deployed.read().get(name).cloned();
        let groups = match &known {
            Some(reflex) => reflex.forget(),
            None => self.flusher.forget(name),
        };
        let groups = groups.map_err(|error| {
            tracing::error!(reflex = name, code = error.code(), %error, "cannot clear reflex memory");
            let message = "cannot clear the reflex's memory";
            Failure::new(FailureKind::Unavailable, message)
                .hint("check the disk that holds the data folder: kgents check")
        })?;
        if known.is_none() && groups == 0 {
            return Err(views::none(name));
        }
        tracing::info!(reflex = name, groups, "reflex memory cleared");
        let name = name.to_owned();
        Ok(ForgottenReflex { name, groups })
    }

    /// Has a reflex woken as its version in force says, and not as one before it said.
    pub(super) fn wake(&self, reflex: &Arc<Deployed>, now: Now) {
        let wake = reflex.wake.fetch_add(1, Ordering::AcqRel) + 1;
        let version = reflex.version();
        let wakes = match &version.manifest().trigger {
            Trigger::Sense {
                kind,
                every,
                group_by,
            } => Some(TimerTrigger::Sense {
                kind: kind.clone(),
                every: *every,
                group_by: *group_by,
            }),
            Trigger::Schedule(schedule) => Some(TimerTrigger::Schedule(schedule.into())),
            Trigger::Request { .. } | Trigger::Health { .. } => None,
        };
        if let Some(wakes) = wakes {
            let reflex = (Arc::clone(reflex), wake);
            self.timers.lock().add(wakes, reflex, now);
            self.inbox.put(Event::Look);
        }
    }

    /// Finds anew which reflexes see requests, heed agents' health, and may limit.
    pub(super) fn rebuild_indexes(&self) {
        let deployed = self.deployed.read();
        self.request_filters
            .store(Arc::new(RequestFilters::of(deployed.values())));
        let watches_health = |one: &&Arc<Deployed>| {
            matches!(one.version().manifest().trigger, Trigger::Health { .. })
        };
        let health_watchers = deployed.values().filter(watches_health).cloned().collect();
        self.health_watchers.store(Arc::new(health_watchers));
        let limits = |one: &Arc<Deployed>| one.version().manifest().may.contains(&Deed::Limit);
        self.executor.limits.count(deployed.values().any(limits));
    }
}

/// Whether lists are kept of such reflexes, which are few: those that see requests or
/// heed agents' health, and those that may limit.
fn is_listed(manifest: &Manifest) -> bool {
    let trigger = &manifest.trigger;
    matches!(trigger, Trigger::Request { .. } | Trigger::Health { .. })
        || manifest.may.contains(&Deed::Limit)
}

/// What a component may say of itself that no reflex can be.
fn check(manifest: &Manifest) -> Result<(), Error> {
    if !kgents_types::is_label(&manifest.name) {
        return Err(Error::Name(manifest.name.chars().take(64).collect()));
    }
    if let Trigger::Schedule(Schedule::Cron(line)) = &manifest.trigger {
        Cron::parse(line).map_err(|reason| Error::Schedule {
            reflex: manifest.name.clone(),
            reason,
        })?;
    }
    Ok(())
}
