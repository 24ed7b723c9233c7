//! Request reflexes in sidecars, and the rate limits that they share with the nucleus.

use super::executor::Executor;
use super::limits::{LimitSpec, Limits, PermitGrant, PermitRequest};
use super::outbox::Outbox;
use super::repetition::{phase, sees};
use super::second_run::{End, Repetition};
use super::{Owner, Reflexes, Rule};
use crate::metrics::ReflexMetrics;
use kgents_directory::Directory;
use kgents_engine::reflexes::{
    CallKind, Input, LimitTarget, Manifest, Phase, ReflexAction, Trigger,
};
use kgents_ports::clock::Clock;
use kgents_ports::principal::Principal;
use kgents_ports::{Interceptor as _, LimitedCall, Policy, Throttled};
use std::sync::Arc;

impl Reflexes {
    /// Creates the reflexes of a sidecar. Their memory is not persisted, and their rate limits get
    /// permits from the nucleus.
    pub fn in_sidecar(
        policy: Arc<dyn Policy>,
        directory: Box<dyn Fn() -> Arc<Directory> + Send + Sync>,
        clock: Arc<dyn Clock>,
        trust_domain: String,
        metrics: ReflexMetrics,
    ) -> Self {
        let executor = Executor {
            policy,
            directory,
            pheromones: None,
            health: None,
            limits: Limits::leased(),
            outbox: Outbox::new(),
            metrics,
        };
        Self::without_state(executor, clock, trust_domain)
    }

    /// Makes these the caller's rules in its own sidecar, which the callee's sidecar runs too.
    #[must_use]
    pub fn at_caller(self) -> Self {
        Self {
            repetition: Some(Repetition::at(End::Caller)),
            ..self
        }
    }

    /// Makes these the callers' rules in the callee's sidecar. They take no permits from the nucleus,
    /// and count nothing. Call it before the first deployment.
    #[must_use]
    pub fn at_callee(self) -> Self {
        let own = Arc::clone(&self.executor);
        let executor = Executor {
            policy: Arc::clone(&own.policy),
            directory: Box::new(move || (own.directory)()),
            pheromones: None,
            health: None,
            limits: Limits::repeated(),
            outbox: Outbox::new(),
            metrics: ReflexMetrics::default(),
        };
        Self {
            executor: Arc::new(executor),
            repetition: Some(Repetition::at(End::Callee)),
            ..self
        }
    }

    /// Counts a request against these limits and those of `other`, or against none.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check_rate_limit_with(
        &self,
        other: &Self,
        call: LimitedCall<'_>,
        caller: &Principal,
    ) -> Result<(), Throttled> {
        let check_other = || other.check_rate_limit(call, caller);
        let now = self.started.elapsed();
        let limits = &self.executor.limits;
        limits.check_rate_limit_and(call, caller.entity(), now, check_other)
    }

    /// Whether a sidecar has every input of this reflex, and can execute every action that it declares.
    /// Only the nucleus knows the budgets, and the conversations that a canary holds.
    pub fn fits_sidecar(manifest: &Manifest) -> bool {
        let needs_nucleus = manifest.calls.as_ref().is_some_and(|calls| {
            calls.reads(Input::Budget) || manifest.may.contains(&ReflexAction::Route)
        });
        !needs_nucleus
            && manifest
                .may
                .iter()
                .all(|required_action| match required_action {
                    ReflexAction::Route
                    | ReflexAction::Allow
                    | ReflexAction::Deny
                    | ReflexAction::Limit
                    | ReflexAction::Log
                    | ReflexAction::Count
                    | ReflexAction::Redact
                    | ReflexAction::Set => true,
                    ReflexAction::Emit
                    | ReflexAction::Call
                    | ReflexAction::Mark
                    | ReflexAction::Event
                    | ReflexAction::Annotate
                    | ReflexAction::Scale
                    | ReflexAction::Propose => false,
                })
    }

    /// Returns the active request-triggered rules, with their owners.
    pub fn request_rules(&self) -> Vec<(Arc<dyn Rule>, Owner)> {
        let filters = self.request_filters.load();
        filters
            .each()
            .map(|one| one.version())
            .map(|version| (Arc::clone(&version.rule), version.owner.clone()))
            .collect()
    }

    /// Whether a request rule can redact, log or count an A2A message, or audit it.
    pub fn may_change_or_record_messages(&self) -> bool {
        let traces = [ReflexAction::Redact, ReflexAction::Log, ReflexAction::Count];
        self.request_filters.load().each().any(|reflex| {
            let version = reflex.current();
            let manifest = version.manifest();
            let leaves_trace = traces.iter().any(|action| manifest.may.contains(action));
            (leaves_trace || !manifest.mode.is_enforce())
                && phase(manifest) == Phase::Request
                && sees(manifest, CallKind::Messages)
        })
    }

    /// The name that stands for every model in [`Self::limited`].
    pub const ANY_MODEL: &str = "model:";

    /// Returns the agent and the caller of each active limit; `None` is any agent or caller.
    pub fn limited(&self) -> std::collections::BTreeSet<(Option<String>, Option<String>)> {
        let limits = &self.executor.limits;
        let mut limited = std::collections::BTreeSet::new();
        for limit in limits.active(self.started.elapsed()) {
            let target = limit.agent.as_deref().map(LimitTarget::parse);
            let is_for_model = matches!(target, Some(LimitTarget::Model(_)));
            if is_for_model || (target.is_none() && limits.covers(&limit.reflex, CallKind::Models))
            {
                limited.insert((Some(Self::ANY_MODEL.to_owned()), limit.caller.clone()));
            }
            if !is_for_model {
                limited.insert((limit.agent_name().map(str::to_owned), limit.caller));
            }
        }
        limited
    }

    /// Returns the active limits that sidecars cannot set themselves, since no request caused them.
    pub fn published_limits(&self) -> Vec<LimitSpec> {
        let mut limits = self.executor.limits.active(self.started.elapsed());
        let deployed = self.deployed.read();
        limits.retain(|limit| {
            let reflex = deployed.get(&*limit.reflex);
            reflex.is_some_and(|one| {
                !matches!(one.current().manifest().trigger, Trigger::Request { .. })
            })
        });
        limits
    }

    /// In a sidecar: replaces the limits `before`, which the nucleus published, by `limits`.
    pub fn adopt_limits(&self, before: &[LimitSpec], limits: &[LimitSpec]) {
        self.executor
            .limits
            .adopt(before, limits, self.started.elapsed());
    }

    /// In the nucleus: takes permits from a limit's bucket. `None` if the reflex may not set limits.
    pub fn lend_permits(&self, request: &PermitRequest) -> Option<PermitGrant> {
        let reflex = self.deployed.read().get(&*request.limit.reflex).cloned()?;
        let may_limit = reflex
            .current()
            .manifest()
            .may
            .contains(&ReflexAction::Limit);
        may_limit.then(|| self.executor.limits.lend(request, self.started.elapsed()))?
    }

    /// In a sidecar: the permits to ask the nucleus for now.
    pub fn permit_requests(&self) -> Vec<PermitRequest> {
        self.executor.limits.requests(self.started.elapsed())
    }

    /// In a sidecar: applies the nucleus's response. Without one, the limit continues at its rate
    /// divided by `processes`.
    pub fn permits_answered(
        &self,
        request: &PermitRequest,
        lent: Option<PermitGrant>,
        processes: u32,
    ) {
        self.executor
            .limits
            .answered(request, lent, processes, self.started.elapsed());
    }
}
