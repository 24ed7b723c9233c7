//! Authorizes and executes the actions of a reaction, all or none. Pheromones and messages go
//! through the exchange like any other caller's.

mod authorize;

pub use self::authorize::kubernetes_request;
use self::authorize::{check_reach, declared, denial_message, policy_requests};
use super::deployed::{Activation, Deployed, Now, Refusal};
use super::limits::{Allowance, Limits, Origin, Scope};
use super::outbox::{self, Outbox, ReflexCall};
use super::owner::Owner;
use super::rule::status;
use super::run_log::summary;
use crate::metrics::ReflexMetrics;
use kgents_directory::Directory;
use kgents_engine::reflexes::{self as wit, Action, Cause, Manifest, Reaction};
use kgents_exchange::lineage::Lineage;
use kgents_exchange::ports::{Policy, PolicyRequest};
use kgents_pheromone_store::Pheromones;
use kgents_registry::health::{Health, Mark};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest time that a limit or a mark lasts.
const LASTS_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// Pheromones and messages of one reflex that are not done yet when it sends more: agents
/// that hang may not hold up what others send.
const IN_FLIGHT_MAX: usize = 32;

/// What reflexes act with.
pub(super) struct Executor {
    pub policy: Arc<dyn Policy>,
    pub directory: Box<dyn Fn() -> Arc<Directory> + Send + Sync>,
    /// `None` in a sidecar, like `health`. It deploys no reflex that needs them.
    pub pheromones: Option<Arc<Pheromones>>,
    pub health: Option<Arc<Health>>,
    pub limits: Limits,
    pub outbox: Outbox,
    pub metrics: ReflexMetrics,
}

/// What a reflex says of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestDecision {
    /// No further reflex of the same tenant, or of the operator, is asked.
    pub allows: bool,
    /// It is refused, for this reason.
    pub denies: Option<String>,
    /// It is led to this agent.
    pub leads: Option<String>,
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

/// Whether others see of an action, so that it is rationed.
fn has_external_effect(action: &Action) -> bool {
    matches!(action, Action::Emit(_) | Action::Call(_) | Action::Log(_))
}

impl Executor {
    /// Does all that a reaction wants, or nothing; tells what that was. Its word on a request
    /// counts even where it may not tell others of it now: callers could else have a rule
    /// talk until it is stopped. A denial counts whichever other action fails.
    pub fn act(
        &self,
        by: &Arc<Deployed>,
        manifest: &Manifest,
        activation: &Activation<'_>,
        reaction: &Reaction,
    ) -> Result<(RequestDecision, Vec<String>), Refusal> {
        let mut done = self.act_all(by, manifest, activation, &reaction.actions);
        if !matches!(activation.stimulus.cause, Cause::Request(_)) {
            return done;
        }
        if let Err(refusal) = &done
            && reaction.actions.iter().any(has_external_effect)
        {
            let mut quiet = reaction.actions.clone();
            quiet.retain(|action| !has_external_effect(action));
            let skipped = format!("skipped emit, call and log actions: {}", refusal.reason);
            done = self.act_all(by, manifest, activation, &quiet);
            done.iter_mut()
                .for_each(|(_, summaries)| summaries.push(skipped.clone()));
        }
        let denial = reaction
            .actions
            .iter()
            .find(|one| matches!(one, Action::Deny(_)));
        if let (Err(refusal), Some(denial)) = (&done, denial)
            && reaction.actions.len() > 1
        {
            let skipped = format!("skipped the other actions: {}", refusal.reason);
            done = self.act_all(by, manifest, activation, std::slice::from_ref(denial));
            done.iter_mut()
                .for_each(|(_, summaries)| summaries.push(skipped.clone()));
        }
        done
    }

    /// Lifts what a reflex has put in force: its limits and its marks.
    pub fn revoke(&self, reflex: &str) {
        self.limits.revoke(reflex);
        if let Some(health) = &self.health {
            health.lift(reflex);
        }
    }

    fn act_all(
        &self,
        by: &Arc<Deployed>,
        manifest: &Manifest,
        activation: &Activation<'_>,
        actions: &[Action],
    ) -> Result<(RequestDecision, Vec<String>), Refusal> {
        declared(manifest, actions)?;
        let directory = (self.directory)();
        self.judge(by, activation, actions, &directory)?;
        let summaries: Vec<String> = actions.iter().map(summary).collect();
        let lineage = self.lineage(by, activation, actions)?;
        let in_flight = by.in_flight.load(Ordering::Relaxed);
        let calls = self.outgoing_calls(by, activation, actions, &lineage)?;
        if !calls.is_empty() && in_flight > IN_FLIGHT_MAX {
            let reason =
                format!("more than {IN_FLIGHT_MAX} of its calls and pheromones are in flight");
            return Err(Refusal::new(reason));
        }
        let external = actions
            .iter()
            .filter(|action| has_external_effect(action))
            .count();
        if !by.supervisor.allows(external, activation.now.steady) {
            return Err(Refusal::violation(
                "rate limit for emit, call and log actions exceeded",
            ));
        }
        let reservation = self.outbox.reserve(calls.len());
        let reservation = reservation.ok_or_else(|| Refusal::new("the reflex outbox is full"))?;
        // What can still fail comes before what cannot.
        let mut decision = RequestDecision::default();
        let limits = actions.iter().filter_map(|action| match action {
            Action::Limit(limit) => Some(limit),
            _ => None,
        });
        for (place, limit) in limits.enumerate() {
            self.limit(by, manifest, activation.now, place, limit)?;
        }
        for action in actions {
            match action {
                Action::Mark(mark) => {
                    self.mark(by, manifest, activation.now, mark, &directory, &lineage);
                }
                Action::Log(line) => log(by, line),
                Action::Count(count) => self.metrics.count(&by.name, &count.name, count.by),
                Action::Allow => decision.allows = true,
                Action::Deny(reason) => decision.denies = Some(reason.clone()),
                Action::Route(agent) => decision.leads = Some(agent.clone()),
                Action::Emit(_) | Action::Call(_) | Action::Limit(_) => {}
            }
        }
        reservation.fill(calls);
        Ok((decision, summaries))
    }

    /// Asks the policies about each action, in one go.
    fn judge(
        &self,
        by: &Deployed,
        activation: &Activation<'_>,
        actions: &[Action],
        directory: &Directory,
    ) -> Result<(), Refusal> {
        let mut asks: Vec<PolicyRequest<'_>> = Vec::with_capacity(actions.len() + 1);
        let version = by.current();
        let is_request = matches!(activation.stimulus.cause, Cause::Request(_));
        let is_denial = |action: &Action| is_request && matches!(action, Action::Deny(_));
        // A sidecar does not know the agents that are hidden from it. Routing to one or limiting
        // one has no effect there, and must not void the other actions.
        let is_moot = |action: &&Action| {
            let agent = match action {
                Action::Route(agent) => Some(agent),
                Action::Limit(limit) => limit.agent.as_ref(),
                _ => None,
            };
            self.limits.is_leased() && agent.is_some_and(|name| directory.agent(name).is_none())
        };
        for action in actions.iter().filter(|action| !is_moot(action)) {
            if !(is_denial(action) && version.owner == Owner::Folder) {
                policy_requests(action, activation, directory, &mut asks)?;
            }
        }
        for ask in &asks {
            check_reach(&version.owner, ask, directory)?;
        }
        let judged = match self.policy.judge(&by.who, &asks) {
            Ok(judged) => judged,
            // A failure of the policy decider must not let a request pass.
            Err(_) if matches!(actions, [only] if is_denial(only)) => return Ok(()),
            Err(failure) => return Err(Refusal::new(failure.message)),
        };
        let denied = asks.iter().zip(&judged).find(|(_, answer)| !answer.allowed);
        match denied {
            None if judged.len() == asks.len() => Ok(()),
            None => Err(Refusal::new("policy evaluation returned no decision")),
            Some((ask, answer)) => Err(Refusal::new(denial_message(&by.name, ask, &answer.policy))),
        }
    }

    /// What led to whatever this reaction has others see.
    fn lineage(
        &self,
        by: &Deployed,
        activation: &Activation<'_>,
        actions: &[Action],
    ) -> Result<Lineage, Refusal> {
        let wakes =
            |action: &Action| matches!(action, Action::Emit(_) | Action::Call(_) | Action::Mark(_));
        if !actions.iter().any(wakes) {
            return Ok(Lineage::default());
        }
        let lineage = (activation.lineage)(&by.name).then(&by.name);
        lineage.map_err(|circle| Refusal::violation(circle.to_string()))
    }

    /// What the exchange is to do, checked as far as that goes beforehand.
    fn outgoing_calls(
        &self,
        by: &Arc<Deployed>,
        activation: &Activation<'_>,
        actions: &[Action],
        lineage: &Lineage,
    ) -> Result<Vec<ReflexCall>, Refusal> {
        let mut calls = Vec::new();
        for action in actions {
            let call = match action {
                Action::Emit(emission) if wit::kubernetes::deed(&emission.kind).is_some() => {
                    outbox::emit(outbox::draft(emission)?)
                }
                Action::Emit(emission) => {
                    let draft = outbox::draft(emission)?;
                    let pheromones = self.pheromones.as_ref();
                    let pheromones =
                        pheromones.ok_or_else(|| Refusal::new("only the nucleus can emit"))?;
                    let accepted = pheromones.accept(&by.name, &draft, activation.now.wall_ms);
                    accepted.map_err(|failure| Refusal::new(failure.message))?;
                    outbox::emit(draft)
                }
                Action::Call(message) => self.outbox.call(&by.name, message, activation.now),
                _ => continue,
            };
            calls.push(ReflexCall::new(
                by,
                call,
                lineage.clone(),
                activation.subject,
            ));
        }
        Ok(calls)
    }

    fn limit(
        &self,
        by: &Deployed,
        manifest: &Manifest,
        now: Now,
        place: usize,
        limit: &wit::Limit,
    ) -> Result<(), Refusal> {
        let origin = Origin {
            reflex: Arc::clone(&by.name),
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
        let is_in_force = || by.is_in_force(&manifest.version);
        self.limits
            .set(&origin, &scope, allowance, lasts, now.steady, is_in_force)
            .map_err(|full| Refusal::new(full.to_string()))
    }

    fn mark(
        &self,
        by: &Deployed,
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
                is_from_tenant: by.tenant().is_some(),
            },
            || by.is_in_force(&manifest.version),
        );
    }
}

/// A length of time that something can last.
fn length(field: &str, nanoseconds: wit::Span) -> Result<Duration, Refusal> {
    let length = u64::try_from(nanoseconds).ok().map(Duration::from_nanos);
    length
        .filter(|length| !length.is_zero() && *length <= LASTS_MAX)
        .ok_or_else(|| {
            Refusal::new(format!(
                "`{field}` must be greater than 0 and at most 7 days"
            ))
        })
}

fn log(by: &Deployed, line: &wit::Line) {
    let (reflex, text) = (&*by.name, line.text.as_str());
    match line.level {
        wit::Level::Debug => tracing::debug!(reflex, text, "reflex"),
        wit::Level::Info => tracing::info!(reflex, text, "reflex"),
        wit::Level::Warn => tracing::warn!(reflex, text, "reflex"),
        wit::Level::Error => tracing::error!(reflex, text, "reflex"),
    }
}
