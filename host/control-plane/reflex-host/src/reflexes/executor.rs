//! Authorizes and executes the actions of a reaction, all or none. Pheromones and messages go
//! through the exchange like any other caller's.

mod authorize;
mod changes;
mod overrides;

pub use self::authorize::kubernetes_request;
use self::authorize::{check_tenant_scope, declared, denial_message, policy_requests};
use super::deployed::{Activation, Deployed, Effects, Refusal};
use super::limits::Limits;
use super::matched::Matched;
use super::outbox::{self, Outbox, ReflexCall};
use super::owner::Owner;
use super::run_log::summary;
use crate::metrics::ReflexMetrics;
use kgents_directory::Directory;
use kgents_engine::reflexes::call::{Change, Reaction};
use kgents_engine::reflexes::{self as wit, Action, Cause, LimitTarget, Manifest, Mode};
use kgents_pheromone_store::Pheromones;
use kgents_ports::lineage::Lineage;
use kgents_ports::{Policy, PolicyRequest, Reports};
use kgents_registry::health::Health;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum duration of a rate limit or health mark.
const DURATION_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Maximum number of unfinished pheromones and messages per reflex, so that an agent that hangs
/// cannot block the calls of other reflexes.
pub(super) const IN_FLIGHT_MAX: usize = 32;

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
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RequestDecision {
    /// Skip the remaining reflexes of the same tenant, or of the operator.
    pub allows: bool,
    /// Deny the request, with this reason.
    pub denies: Option<String>,
    /// Route the request to this agent.
    pub route: Option<String>,
    /// The changes to apply. In audit mode, only the holds and redactions, which the caller must not
    /// apply to what it forwards.
    pub changes: Vec<Change>,
    pub matched: Matched,
    /// Its `log` and `count` actions. They run when the decision is dropped, unless they are taken.
    pub reports: Reports,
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

/// Whether a reflex is the operator's, and only emits when an agent's health changes. The number of
/// agents then limits its rate, unless another reflex has caused the change.
pub(super) fn follows_probes(reflex: &Deployed) -> bool {
    let version = reflex.current();
    let manifest = version.manifest();
    matches!(manifest.trigger, wit::Trigger::Health { .. })
        && manifest.may == [wit::ReflexAction::Emit]
        && version.owner.tenant().is_none()
}

impl Executor {
    /// Executes a reaction. In audit mode it only reports what would happen.
    ///
    /// The changes to a call apply even if its actions are refused, since they guard its content.
    pub fn act(
        &self,
        reflex: &Arc<Deployed>,
        manifest: &Manifest,
        activation: &Activation<'_>,
        reaction: &Reaction,
    ) -> Result<(RequestDecision, Effects), Refusal> {
        let mut matched = declared(manifest, &reaction.actions)?;
        let mut changes = changes::applicable(manifest, activation, &reaction.changes)?;
        let (mut decision, mut summaries) = if manifest.mode == Mode::Audit {
            let summaries = reaction.actions.iter().map(summary).collect();
            (RequestDecision::default(), summaries)
        } else {
            let permitted = self.authorize_changes(reflex, activation, &mut changes);
            match (
                self.act_in_parts(reflex, manifest, activation, reaction),
                permitted,
            ) {
                (Ok(done), Ok(())) => done,
                (Ok((decision, mut summaries)), Err(refusal))
                    if decision.denies.is_some() || !changes.is_empty() =>
                {
                    summaries.push(format!("skipped a change: {}", refusal.reason));
                    (decision, summaries)
                }
                (Err(refusal), _) if !changes.is_empty() && !refusal.is_violation => {
                    matched = Matched::default();
                    let skipped = format!("skipped the other actions: {}", refusal.reason);
                    (RequestDecision::default(), vec![skipped])
                }
                (Err(refusal), _) | (_, Err(refusal)) => return Err(refusal),
            }
        };
        changes::record(&changes, &mut matched, &mut summaries);
        if manifest.mode == Mode::Audit {
            changes.retain(|change| matches!(change, Change::Hold(_) | Change::Redact(_)));
        }
        decision.changes = changes;
        decision.matched = matched.clone();
        Ok((decision, Effects { summaries, matched }))
    }

    /// Executes all actions of a reaction or none, and returns their summaries.
    ///
    /// For a request, the decision still applies when emit, call or log actions are refused.
    /// Otherwise callers could flood a rule until it is suspended. A denial applies even if every
    /// other action fails.
    fn act_in_parts(
        &self,
        reflex: &Arc<Deployed>,
        manifest: &Manifest,
        activation: &Activation<'_>,
        reaction: &Reaction,
    ) -> Result<(RequestDecision, Vec<String>), Refusal> {
        if reaction.actions.is_empty() {
            return Ok(Default::default());
        }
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
            .find(|action| matches!(action, Action::Deny(_)));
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
        let is_exempt =
            external > 0 && follows_probes(reflex) && (activation.lineage)(&reflex.name).is_empty();
        if !is_exempt && !reflex.supervisor.allows(external, activation.now.steady) {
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
                Action::Log(line) => {
                    let name = Arc::clone(&reflex.name);
                    let line = line.clone();
                    let span = tracing::Span::current();
                    let write = move || span.in_scope(|| log(&name, &line));
                    decision.reports.push(&reflex.name, write);
                }
                Action::Count(count) => {
                    let name = Arc::clone(&reflex.name);
                    let count = count.clone();
                    let metrics = self.metrics.clone();
                    let add = move || metrics.count(&name, &count.name, count.by);
                    decision.reports.push(&reflex.name, add);
                }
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
                Action::Route(agent) => Some(agent.as_str()),
                Action::Limit(limit) => limit
                    .agent
                    .as_deref()
                    .and_then(|target| LimitTarget::parse(target).agent()),
                _ => None,
            };
            self.limits.is_in_sidecar() && agent.is_some_and(|name| directory.agent(name).is_none())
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

fn log(reflex: &str, line: &wit::Line) {
    let text = line.text.as_str();
    match line.level {
        wit::Level::Debug => tracing::debug!(reflex, text, "reflex"),
        wit::Level::Info => tracing::info!(reflex, text, "reflex"),
        wit::Level::Warn => tracing::warn!(reflex, text, "reflex"),
        wit::Level::Error => tracing::error!(reflex, text, "reflex"),
    }
}
