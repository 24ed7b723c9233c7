//! Deploys, replaces and removes reflexes.

use super::Reflexes;
use super::deployed::{Deployed, Now, Services};
use super::inbox::Event;
use super::memory::Memory;
use super::owner::Owner;
use super::request_filters::RequestFilters;
use super::rule::{self, Rule};
use super::schedule::TimerTrigger;
use super::version::Version;
use super::views::{self, ForgottenReflex};
use kgents_engine::reflexes::{self as wit, Cron, Manifest, ReflexAction, Schedule, Trigger};
use kgents_ports::principal::Principal;
use kgents_records::store;
use kgents_types::caller::{CallerId, PrincipalKind};
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of deployed reflexes.
pub const DEPLOYED_MAX: usize = 50_000;

/// Why a reflex cannot be deployed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The component is invalid, or failed its trial run.
    #[error(transparent)]
    Rule(#[from] wit::Error),
    /// The name is not an RFC 1123 label.
    #[error(
        "invalid reflex name `{0}`; use 1 to 63 characters from a-z, 0-9 and `-`, with no `-` \
         at either end (RFC 1123)"
    )]
    Name(String),
    /// The cron expression is invalid.
    #[error("reflex `{reflex}` has an invalid schedule: {reason}")]
    Schedule {
        /// Name of the reflex.
        reflex: String,
        /// The parse error.
        reason: wit::ParseCronError,
    },
    /// [`DEPLOYED_MAX`] is reached.
    #[error("limit of {DEPLOYED_MAX} deployed reflexes reached")]
    Full,
    /// The reflex's stored memory cannot be read.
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

/// The result of a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deployment {
    /// No reflex of this name and tenant was deployed before.
    New,
    /// Another version was replaced.
    Replaced,
    /// This version is already active, or was rolled back after it failed.
    Unchanged,
}

impl Reflexes {
    /// Deploys a rule that has passed its examples, after one trial run on an empty stimulus.
    ///
    /// An active version of the same name is replaced between two runs. Its memory is kept where
    /// the types still match, and its rate limits and health marks are revoked.
    ///
    /// # Errors
    /// On any error, the previous version stays active.
    pub fn deploy(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployment, Error> {
        let manifest = rule.manifest();
        check(manifest)?;
        let _one_at_a_time = self.deploy_lock.lock();
        let existing = self.deployed.read().get(&*manifest.name).cloned();
        if existing.as_ref().is_some_and(|reflex| {
            reflex.is_active_or_rolled_back(manifest) && reflex.current().owner == owner
        }) {
            tracing::debug!(
                reflex = manifest.name,
                version = manifest.version,
                "not deploying a version that is active or was rolled back"
            );
            return Ok(Deployment::Unchanged);
        }
        rule::warm(&*rule).inspect_err(|error| {
            tracing::debug!(
                reflex = manifest.name,
                version = manifest.version,
                code = error.code(),
                kept = existing
                    .as_ref()
                    .map(|reflex| reflex.version().manifest().version.clone()),
                "refusing a reflex that failed its trial run"
            );
        })?;
        self.install(rule, owner)
    }

    /// Deploys a previously active rule without a trial run, even over the same version. Use it
    /// for a remote rule whose application is down or has moved.
    ///
    /// # Errors
    /// As [`Self::deploy`].
    pub fn redeploy(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployment, Error> {
        check(rule.manifest())?;
        let _one_at_a_time = self.deploy_lock.lock();
        self.install(rule, owner)
    }

    /// The caller must hold `deploy_lock`.
    fn install(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployment, Error> {
        let manifest = rule.manifest().clone();
        let rule = match &self.repetition {
            Some(repetition) if super::is_repeated(&manifest) => repetition.adapt(rule),
            _ => rule,
        };
        let now = self.now();
        let existing = self.deployed.read().get(&*manifest.name).cloned();
        let before = existing.as_ref().map(|existing| existing.version());
        let (reflex, deployment) = match &existing {
            // INVARIANT: all versions of a `Deployed` have one tenant, which its principal names.
            Some(existing) if existing.tenant() == owner.tenant() => {
                existing.replace(rule, owner, now);
                (Arc::clone(existing), Deployment::Replaced)
            }
            _ => (Arc::new(self.new_deployed(rule, owner)?), Deployment::New),
        };
        if let Some(existing) = existing {
            if deployment == Deployment::New {
                existing.withdraw();
            }
            self.executor.revoke(&existing.name);
        }
        if deployment == Deployment::New {
            let mut deployed = self.deployed.write();
            deployed.insert(Arc::clone(&reflex.name), Arc::clone(&reflex));
            self.executor.metrics.count_deployed(deployed.len());
        }
        let is_indexed = |version: &Version| is_indexed(version.manifest());
        if before.is_some_and(|before| is_indexed(&before)) || is_indexed(&reflex.version()) {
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

    fn new_deployed(&self, rule: Arc<dyn Rule>, owner: Owner) -> Result<Deployed, Error> {
        let manifest = rule.manifest();
        if self.deployed.read().len() >= DEPLOYED_MAX {
            return Err(Error::Full);
        }
        let name: Arc<str> = manifest.name.as_str().into();
        let id = CallerId::new(&self.trust_domain, PrincipalKind::Reflex, &name)
            .map_err(|_| Error::Name(manifest.name.clone()))?;
        let principal = Principal::new(id.parts(), &self.trust_domain);
        let principal = owner
            .tenant()
            .into_iter()
            .fold(principal, Principal::in_namespace);
        let stored = self.flusher.stored(&name)?;
        let memory = Memory::of(&manifest.memory, stored.into_iter());
        let services = Services {
            flusher: Arc::clone(&self.flusher),
            inbox: Arc::clone(&self.inbox),
            metrics: self.executor.metrics.clone(),
        };
        let version = Version::new(rule, owner, None, None);
        Ok(Deployed::new(name, principal, version, memory, services))
    }

    /// Removes a reflex and revokes its rate limits and health marks. Its memory stays in the
    /// store. Returns false if no such reflex is deployed.
    pub fn withdraw(&self, name: &str) -> bool {
        let _one_at_a_time = self.deploy_lock.lock();
        let removed = {
            let mut deployed = self.deployed.write();
            let removed = deployed.remove(name);
            self.executor.metrics.count_deployed(deployed.len());
            removed
        };
        let Some(removed) = removed else {
            return false;
        };
        removed.withdraw();
        self.rebuild_indexes();
        self.executor.revoke(name);
        self.executor.metrics.forget(name);
        tracing::info!(reflex = name, "reflex removed");
        true
    }

    /// Clears the memory of a reflex, even a removed one. Blocks until the change is durable.
    ///
    /// # Errors
    /// `InvalidParams` if the name is neither deployed nor stored, `Unavailable` if the store fails.
    pub fn forget(&self, name: &str) -> Result<ForgottenReflex, Failure> {
        // Keeps a concurrent deployment from loading the memory that is being cleared.
        let _one_at_a_time = self.deploy_lock.lock();
        let existing = self.deployed.read().get(name).cloned();
        let groups = match &existing {
            Some(reflex) => reflex.forget(),
            None => self.flusher.forget(name),
        };
        let groups = groups.map_err(|error| {
            tracing::error!(reflex = name, code = error.code(), %error, "cannot clear reflex memory");
            let message = "cannot clear the reflex's memory";
            Failure::new(FailureKind::Unavailable, message)
                .hint("check the disk that holds the data folder: kgents check")
        })?;
        if existing.is_none() && groups == 0 {
            return Err(views::not_found(name));
        }
        tracing::info!(reflex = name, groups, "reflex memory cleared");
        let name = name.to_owned();
        Ok(ForgottenReflex { name, groups })
    }

    /// Schedules the active version's timer, and invalidates the timers of earlier versions.
    pub(super) fn wake(&self, reflex: &Arc<Deployed>, now: Now) {
        let generation = reflex.trigger_generation.fetch_add(1, Ordering::AcqRel) + 1;
        let version = reflex.version();
        let trigger = match &version.manifest().trigger {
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
        if let Some(trigger) = trigger {
            let reflex = (Arc::clone(reflex), generation);
            self.timers.lock().add(trigger, reflex, now);
            self.inbox.put(Event::Look);
        }
    }

    /// Rebuilds the indexes of request reflexes and health watchers, and turns traffic counting
    /// on if any reflex may set rate limits.
    pub(super) fn rebuild_indexes(&self) {
        let deployed = self.deployed.read();
        if let Some(repetition) = &self.repetition {
            let versions = deployed.values().map(|reflex| reflex.version());
            repetition.set_rules(versions.map(|version| Arc::clone(&version.rule)));
        }
        self.request_filters
            .store(Arc::new(RequestFilters::of(deployed.values())));
        let watches_health = |reflex: &&Arc<Deployed>| {
            matches!(reflex.version().manifest().trigger, Trigger::Health { .. })
        };
        let health_watchers = deployed.values().filter(watches_health).cloned().collect();
        self.health_watchers.store(Arc::new(health_watchers));
        let limits = |reflex: &Arc<Deployed>| {
            reflex
                .version()
                .manifest()
                .may
                .contains(&ReflexAction::Limit)
        };
        self.executor.limits.count(deployed.values().any(limits));
        let kinds = deployed.values().filter_map(|reflex| {
            let kinds = reflex.current().manifest().calls.as_ref()?.kinds.clone();
            Some((Arc::clone(&reflex.name), kinds))
        });
        self.executor.limits.set_kinds(kinds.collect());
    }
}

/// Whether the reflex appears in an index: it has a request or health trigger, or may set rate
/// limits. Few reflexes do.
fn is_indexed(manifest: &Manifest) -> bool {
    let trigger = &manifest.trigger;
    matches!(trigger, Trigger::Request { .. } | Trigger::Health { .. })
        || manifest.may.contains(&ReflexAction::Limit)
}

/// Validates the name, the trigger and the cron expression in a manifest.
fn check(manifest: &Manifest) -> Result<(), Error> {
    if !kgents_types::is_label(&manifest.name) {
        return Err(Error::Name(manifest.name.chars().take(64).collect()));
    }
    if manifest.calls.is_some() && !matches!(manifest.trigger, Trigger::Request { .. }) {
        let detail = "`calls` needs a request trigger".to_owned();
        return Err(wit::Error::from(wit::manifest::Error::Unclear(detail)).into());
    }
    if let Trigger::Schedule(Schedule::Cron(line)) = &manifest.trigger {
        Cron::parse(line).map_err(|reason| Error::Schedule {
            reflex: manifest.name.clone(),
            reason,
        })?;
    }
    Ok(())
}
