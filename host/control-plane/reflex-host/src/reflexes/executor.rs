//! Authorizes and executes the actions of a reaction, all or none. Pheromones and messages go
//! through the exchange like any other caller's.

mod authorize;

pub use self::authorize::kubernetes_request;
use self::authorize::{check_tenant_scope, declared, denial_message, policy_requests};
use super::deployed::{Activation, Deployed, Now, Refusal};
use super::limits::{Allowance, Limits, Origin, Scope};
use super::outbox::{self, Outbox, ReflexCall};
use super::owner::Owner;
use super::rule::status;
use super::run_log::summary;
use crate::metrics::ReflexMetrics;
use kgents_directory::Directory;
use kgents_engine::reflexes::{self as wit, Action, Cause, Manifest, Reaction};
use kgents_pheromone_store::Pheromones;
use kgents_ports::lineage::Lineage;
use kgents_ports::{Policy, PolicyRequest};
use kgents_registry::health::{Health, Mark};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum duration of a rate limit or health mark.
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Maximum number of unfinished pheromones and messages per reflex, so that an agent that hangs
/// cannot block the calls of other reflexes.
const IN_FLIGHT_MAX: usize = 32;

/// Executes reflex actions against the rest of the mesh.
pub(super) struct Executor {
    pub policy: Arc<dyn Policy>,
    pub directory: Box<dyn Fn() -> Arc<Directory> + Send + Sync>,
    /// `None` in a sidecar, like `health`. A sidecar deploys no reflex that needs either.
    pub pheromones: Option<Arc<Pheromones>>,
    pub health: Option<Arc<Health>>,
    pub limits: Limits,
    pub outbox: Outbox,
    pub metrics: ReflexMetrics,
}

/// A reflex's decision about a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestDecision {
    /// Skip the remaining reflexes of the same tenant, or of the operator.
    pub allows: bool,
    /// Deny the request, with this reason.
    pub denies: Option<String>,
    /// Route the request to this agent.
    pub route: Option<String>,
}

impl Refusal {
    pub(super) fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            is_violation: false,
        }
    }

    fn violation(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            is_violation: true,
        }
    }
}

/// Whether an action is visible outside the reflex, and is therefore rate-limited.
fn has_external_effect(action: &Action) -> bool {
    matches!(action, Action::Emit(_) | Action::Call(_) | Action::Log(_))
}

impl Executor {
    /// Executes all actions of a reaction or none, and returns their summaries.
    ///
    /// For a request, the decision still applies when emit, call or log actions are refused.
    /// Otherwise callers could flood a rule until it is suspended. A denial applies even if every
    /// other action fails.
    pub fn act(
        &self,
        reflex: &Arc<Deployed>,
        manifest: &Manifest,
        activation: &Activation<'_>,
        reaction: &Reaction,
    ) -> Result<(RequestDecision, Vec<String>), Refusal> {
        let mut result = self.act_all(reflex, manifest, activation, &reaction.actions);
        if !matches!(activation.stimulus.cause, Cause::Request(_)) {
            return result;
        }
        if let Err(refusal) = &result
            && reaction.actions.iter().any(has_external_effect)
        {
            let mut internal_actions = reaction.actions.clone();
            internal_actions.retain(|action| !has_external_effect(action));
            let skipped = format!("skipped emit, call and log actions: {}", refusal.reason);
            result = self.act_all(reflex, manifest, activation, &internal_actions);
            result
                .iter_mut()
                .for_each(|(_, summaries)| summaries.push(skipped.clone()));
        }
        let denial = reaction
            .actions
            .iter()
            .find(|one| matches!(one, Action::Deny(_)));
        if let (Err(refusal), Some(denial)) = (&result, denial)
            && reaction.actions.len() > 1
        {
            let skipped = format!("skipped the other actions: {}", refusal.reason);
            result = self.act_all(reflex, manifest, activation, std::slice::from_ref(denial));
            result
                .iter_mut()
                .for_each(|(_, summaries)| summaries.push(skipped.clone()));
        }
        result
    }

    /// Revokes a reflex's rate limits and health marks.
    pub fn revoke(&self, reflex: &str) {
        self.limits.revoke(reflex);
        if let Some(health) = &self.health {
            health.remove_reflex_marks(reflex);
        }
    }

    fn act_all(
        &self,
        reflex: &Arc<Deployed>,
        manifest: &Manifest,
        activation: &Activation<'_>,
        actions: &[Action],
    ) -> Result<(RequestDecision, Vec<String>), Refusal> {
        declared(manifest, actions)?;
        let directory = (self.directory)();
        self.authorize(reflex, activation, actions, &directory)?;
        let summaries: Vec<String> = actions.iter().map(summary).collect();
        let lineage = self.lineage(reflex, activation, actions)?;
        let in_flight = reflex.in_flight.load(Ordering::Relaxed);
        let calls = self.outgoing_calls(reflex, activation, actions, &lineage)?;
        if !calls.is_empty() && in_flight > IN_FLIGHT_MAX {
            let reason =
                format!("more than {IN_FLIGHT_MAX} of its calls and pheromones are in flight");
            return Err(Refusal::new(reason));
        }
        let external = actions
            .iter()
            .filter(|action| has_external_effect(action))
            .count();
        if !reflex.supervisor.allows(external, activation.now.steady) {
            return Err(Refusal::violation(
                "rate limit for emit, call and log actions exceeded",
            ));
        }
        let reservation = self.outbox.reserve(calls.len());
        let reservation = reservation.ok_or_else(|| Refusal::new("the reflex outbox is full"))?;
        // Setting a limit can fail, so it comes before the actions that cannot.
        let mut decision = RequestDecision::default();
        let limits = actions.iter().filter_map(|action| match action {
            Action::Limit(limit) => Some(limit),
            _ => None,
        });
        for (place, limit) in limits.enumerate() {
            self.limit(reflex, manifest, activation.now, place, limit)?;
        }
        for action in actions {
            match action {
                Action::Mark(mark) => {
                    self.mark(reflex, manifest, activation.now, mark, &directory, &lineage);
                }
                Action::Log(line) => log(reflex, line),
                Action::Count(count) => self.metrics.count(&reflex.name, &count.name, count.by),
                Action::Allow => decision.allows = true,
                Action::Deny(reason) => decision.denies = Some(reason.clone()),
                Action::Route(agent) => decision.route = Some(agent.clone()),
                Action::Emit(_) | Action::Call(_) | Action::Limit(_) => {}
            }
        }
        reservation.fill(calls);
        Ok((decision, summaries))
    }

    /// Authorizes all actions with one batch of policy requests.
    fn authorize(
        &self,
        reflex: &Deployed,
        activation: &Activation<'_>,
        actions: &[Action],
        directory: &Directory,
    ) -> Result<(), Refusal> {
        let mut requests: Vec<PolicyRequest<'_>> = Vec::with_capacity(actions.len() + 1);
        let version = reflex.current();
        let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
        let is_denial = |action: &Action| is_request && matches!(action, Action::Deny(_));
        // A sidecar's directory omits the agents that are hidden from it. An action that routes to or
        // limits such an agent has no effect there, and must not cause the other actions to be refused.
        let is_irrelevant = |action: &&Action| {
            let agent = match action {
                Action::Route(agent) => Some(agent),
                Action::Limit(limit) => limit.agent.as_ref(),
                _ => None,
            };
            self.limits.is_leased() && agent.is_some_and(|name| directory.agent(name).is_none())
        };
        for action in actions.iter().filter(|action| !is_irrelevant(action)) {
            if !(is_denial(action) && version.owner == Owner::Folder) {
                policy_requests(action, activation, directory, &mut requests)?;
            }
        }
        for request in &requests {
            check_tenant_scope(&version.owner, request, directory)?;
        }
        let decisions = match self.policy.judge(&reflex.principal, &requests) {
            Ok(decisions) => decisions,
            // A failure of the policy decider must not let a request pass.
            Err(_) if matches!(actions, [only] if is_denial(only)) => return Ok(()),
            Err(failure) => return Err(Refusal::new(failure.message)),
        };
        let denied = requests
            .iter()
            .zip(&decisions)
            .find(|(_, decision)| !decision.allowed);
        match denied {
            None if decisions.len() == requests.len() => Ok(()),
            None => Err(Refusal::new("policy evaluation returned no decision")),
            Some((request, decision)) => Err(Refusal::new(denial_message(
                &reflex.name,
                request,
                &decision.policy,
            ))),
        }
    }

    /// Returns the lineage to attach to actions that can trigger other reflexes. Fails on a cycle.
    fn lineage(
        &self,
        reflex: &Deployed,
        activation: &Activation<'_>,
        actions: &[Action],
    ) -> Result<Lineage, Refusal> {
        let can_trigger =
            |action: &Action| matches!(action, Action::Emit(_) | Action::Call(_) | Action::Mark(_));
        if !actions.iter().any(can_trigger) {
            return Ok(Lineage::default());
        }
        let lineage = (activation.lineage)(&reflex.name).then(&reflex.name);
        lineage.map_err(|cycle| Refusal::violation(cycle.to_string()))
    }

    /// Builds the calls for the exchange, and validates them as far as possible in advance.
    fn outgoing_calls(
        &self,
        reflex: &Arc<Deployed>,
        activation: &Activation<'_>,
        actions: &[Action],
        lineage: &Lineage,
    ) -> Result<Vec<ReflexCall>, Refusal> {
        let mut calls = Vec::new();
        for action in actions {
            let call = match action {
                Action::Emit(emission)
                    if wit::kubernetes::reflex_action(&emission.kind).is_some() =>
                {
                    outbox::emit(outbox::draft(emission)?)
                }
                Action::Emit(emission) => {
                    let draft = outbox::draft(emission)?;
                    let pheromones = self.pheromones.as_ref();
                    let pheromones =
                        pheromones.ok_or_else(|| Refusal::new("only the nucleus can emit"))?;
                    let accepted = pheromones.accept(&reflex.name, &draft, activation.now.wall_ms);
                    accepted.map_err(|failure| Refusal::new(failure.message))?;
                    outbox::emit(draft)
                }
                Action::Call(message) => self.outbox.call(&reflex.name, message, activation.now),
                _ => continue,
            };
            calls.push(ReflexCall::new(
                reflex,
                call,
                lineage.clone(),
                activation.subject,
            ));
        }
        Ok(calls)
    }

    fn limit(
        &self,
        reflex: &Deployed,
        manifest: &Manifest,
        now: Now,
        place: usize,
        limit: &wit::Limit,
    ) -> Result<(), Refusal> {
        let origin = Origin {
            reflex: Arc::clone(&reflex.name),
            place,
        };
        let scope = Scope {
            agent: limit.agent.clone(),
            caller: limit.caller.clone(),
        };
        let allowance = match &limit.allowance {
            wit::Allowance::Factor(factor) => Allowance::Factor(*factor),
            wit::Allowance::Rate(rate) => Allowance::Rate {
                requests: rate.requests,
                per: length("limit.per", rate.per)?,
                burst: rate.burst,
            },
        };
        let lasts = length("limit.for", limit.lasts)?;
        let is_active = || reflex.is_active(&manifest.version);
        self.limits
            .set(&origin, &scope, allowance, lasts, now.steady, is_active)
            .map_err(|full| Refusal::new(full.to_string()))
    }

    fn mark(
        &self,
        reflex: &Deployed,
        manifest: &Manifest,
        now: Now,
        mark: &wit::Mark,
        directory: &Directory,
        lineage: &Lineage,
    ) {
        let (Some(agent), Some(health)) = (directory.agent(&mark.agent), &self.health) else {
            return;
        };
        let lasts = length("mark.for", mark.lasts).unwrap_or_default();
        health.mark(
            agent,
            Mark {
                status: status(mark.status),
                reason: mark.reason.clone(),
                until: now.steady.saturating_add(lasts),
                reflexes: lineage.clone(),
                is_from_tenant: reflex.tenant().is_some(),
            },
            || reflex.is_active(&manifest.version),
        );
    }
}

/// Converts a span to a duration, which must be positive and at most [`DURATION_MAX`].
fn length(field: &str, nanoseconds: wit::Span) -> Result<Duration, Refusal> {
    let length = u64::try_from(nanoseconds).ok().map(Duration::from_nanos);
    length
        .filter(|length| !length.is_zero() && *length <= DURATION_MAX)
        .ok_or_else(|| {
            Refusal::new(format!(
                "`{field}` must be greater than 0 and at most 7 days"
            ))
        })
}

fn log(reflex: &Deployed, line: &wit::Line) {
    let (reflex, text) = (&*reflex.name, line.text.as_str());
    match line.level {
        wit::Level::Debug => tracing::debug!(reflex, text, "reflex"),
        wit::Level::Info => tracing::info!(reflex, text, "reflex"),
        wit::Level::Warn => tracing::warn!(reflex, text, "reflex"),
        wit::Level::Error => tracing::error!(reflex, text, "reflex"),
    }
}
