//! Finds the outcomes of agents' calls in the audit trail, for the health decider, the views and the
//! SCARCITY that follows a 429.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_directory::Directory;
use kgents_engine::deciders::health::{Call, Fault};
use kgents_ports::audience::Audience;
use kgents_ports::lineage::Lineage;
use kgents_ports::steering::caller_of;
use kgents_registry::health::CallOutcome;
use kgents_status::CallCounter;
use kgents_types::audit::{ActionType, Method, Reason};
use kgents_types::fault::AgentFault;
use kgents_types::{Cause, FailureKind, PheromoneDraft};
use smol_str::{SmolStr, format_smolstr};

use crate::monitor::Handles;

/// Calls that a sidecar relays through the nucleus wait for their second event; about 4 MB.
const UNPAIRED_MAX: usize = 1 << 13;
/// A fault counts from the start of its call, but at most this long before its end. With a long timeout
/// it would otherwise be too old to count.
const BACKDATE_MS_MAX: u64 = 60_000;
/// Each pheromone takes a sync. A further caller gets its own after its next 429.
const MARKS_PER_BATCH_MAX: usize = 10;

/// An agent and a caller.
type Pair = (SmolStr, SmolStr);

pub(crate) struct Outcomes {
    pub counter: CallCounter,
    pairs: Calls,
    /// Separate, since only one of a call's two events may be a denial.
    denials: Calls,
    /// The registry's revision when removed agents were last forgotten.
    revision: u64,
    batch: Batch,
}

/// What the latest events mean for routing.
#[derive(Default)]
pub(crate) struct Batch {
    /// The agents that an operator has resumed or restarted, before `calls`.
    reset: Vec<SmolStr>,
    calls: Vec<CallOutcome<SmolStr>>,
    overloads: Vec<Overload>,
}

/// An agent's 429.
struct Overload {
    pair: Pair,
    at_ms: u64,
    retry_after_seconds: Option<u32>,
}

/// The pairs that have a SCARCITY, and from when until when.
#[derive(Default)]
pub(crate) struct Scarce(HashMap<Pair, RangeInclusive<u64>>);

impl Outcomes {
    pub fn new() -> Self {
        Self {
            counter: CallCounter::default(),
            pairs: Calls::limited(UNPAIRED_MAX),
            denials: Calls::limited(UNPAIRED_MAX),
            revision: 0,
            batch: Batch::default(),
        }
    }

    /// Takes the next event of the trail of `cluster`.
    pub fn add(
        &mut self,
        event: &AgentAuditEvent,
        cluster: &str,
        directory: &Directory,
        now_ms: u64,
    ) {
        let spec = &event.spec;
        let agent = &event.spec.action.target;
        // Read from the trail, so that a restart of the mesh does not bring the faults back.
        if is_reset(event) {
            self.batch.calls.retain(|call| call.agent != *agent);
            self.counter.forget_failed_tasks(agent);
            self.batch.reset.push(agent.clone());
        }
        let began_ms = read_timestamp(&spec.timestamp).unwrap_or(0);
        let at_ms = began_ms
            .saturating_add(spec.decision.latency_ms)
            .min(now_ms);
        if is_denial(event)
            && directory.agent(agent).is_some()
            && self.denials.pair(event) == Pairing::First
        {
            self.counter.add_denial(event, at_ms, now_ms);
        }
        if !is_outcome(event)
            || directory.agent(agent).is_none()
            || self.pairs.pair(event) != Pairing::First
        {
            return;
        }
        // Another cluster could make up any number of callers.
        let is_local = spec.agent.cluster == cluster;
        let caller = if is_local {
            caller_of(event).clone()
        } else {
            format_smolstr!("cluster:{}", spec.agent.cluster)
        };
        self.counter.add(event, &caller, at_ms, now_ms);
        let fault = match spec.decision.fault.as_deref().and_then(AgentFault::of_name) {
            Some(AgentFault::Unreachable) => Some(Fault::Unreachable),
            Some(AgentFault::Timeout) => Some(Fault::Timeout),
            Some(AgentFault::ServerError) => Some(Fault::ServerError),
            Some(AgentFault::Credentials) => Some(Fault::Credentials),
            Some(AgentFault::InternalError) => Some(Fault::InternalError),
            Some(AgentFault::Malformed) => Some(Fault::Malformed),
            Some(AgentFault::Overloaded) if is_local => {
                return self.batch.overloads.push(Overload {
                    pair: (agent.clone(), caller),
                    at_ms,
                    retry_after_seconds: spec.decision.retry_after_seconds,
                });
            }
            None if has_answered(event) => None,
            Some(AgentFault::Overloaded) | None => return,
        };
        // The pause after a trial call that hangs must not begin only with its timeout.
        let failed_ms = began_ms.clamp(at_ms.saturating_sub(BACKDATE_MS_MAX), at_ms);
        let at_ms = fault.map_or(at_ms, |_| failed_ms);
        let agent = agent.clone();
        let call = Call { at_ms, fault };
        self.batch.calls.push(CallOutcome {
            agent,
            caller,
            call,
        });
    }

    /// Ends a batch of events.
    pub fn take_batch(&mut self, directory: &Directory) -> Batch {
        if std::mem::replace(&mut self.revision, directory.revision) != directory.revision {
            self.counter.retain(|name| directory.agent(name).is_some());
        }
        std::mem::take(&mut self.batch)
    }
}

impl Scarce {
    /// Returns the pairs that become scarce, and for how many seconds. None does if the decider fails.
    fn mark(
        &mut self,
        mut overloads: Vec<Overload>,
        handles: &Handles,
        now_ms: u64,
    ) -> Vec<(Pair, u32)> {
        self.0.retain(|_, period| period.contains(&now_ms));
        overloads.retain(|overload| !self.0.contains_key(&overload.pair));
        let mut marks = Vec::new();
        if overloads.is_empty() {
            return marks;
        }
        let retry_after: Vec<_> = overloads
            .iter()
            .map(|one| one.retry_after_seconds)
            .collect();
        let durations = handles.health.scarce_seconds(&retry_after);
        let durations = durations.unwrap_or_else(|error| {
            tracing::error!(code = error.code(), %error, "cannot mark overloaded agents as scarce");
            Vec::new()
        });
        for (Overload { pair, at_ms, .. }, seconds) in overloads.into_iter().zip(durations) {
            let until_ms = at_ms + u64::from(seconds) * 1000;
            let is_due = until_ms > now_ms && !self.0.contains_key(&pair);
            if is_due && marks.len() < MARKS_PER_BATCH_MAX {
                tracing::debug!(agent = %pair.0, seconds, "marking an overloaded agent as scarce");
                self.0.insert(pair.clone(), at_ms..=until_ms);
                marks.push((pair, seconds));
            }
        }
        marks
    }
}

impl Batch {
    /// Passes the calls to the health decider, and emits the pheromones. Blocks.
    pub fn publish(self, handles: &Handles, scarce: &mut Scarce, now_ms: u64) {
        let directory = handles.registry.directory();
        let reset = self.reset.iter().filter_map(|name| directory.agent(name));
        reset.for_each(|agent| handles.health.forget_calls(agent));
        handles.health.record_calls(&self.calls);
        for ((agent, caller), seconds) in scarce.mark(self.overloads, handles, now_ms) {
            let draft = PheromoneDraft {
                kind: "SCARCITY".to_owned(),
                intensity: None,
                half_life_minutes: None,
                target: Some(agent.to_string()),
                ttl_seconds: Some(seconds.into()),
                payload: None,
            };
            let cause = (Lineage::default().steering(Audience::only(&caller)), None);
            if let Err(failure) =
                handles
                    .pheromones
                    .emit("n-gent", &draft, cause, handles.context.now_ms())
            {
                tracing::warn!(failure.message, %agent, "cannot mark an agent as scarce");
            }
        }
    }
}

/// Whether an agent was asked to work, and the caller waited for the result. Lists and reads of tasks
/// are left out, since they succeed at most broken agents. So is the event of a callee's sidecar: the
/// caller's has the same call, and also those that never arrived.
fn is_outcome(event: &AgentAuditEvent) -> bool {
    let metadata = &event.metadata;
    let spec = &event.spec;
    let action = &event.spec.action;
    let is_work = matches!(
        action.method,
        Method::SendMessage | Method::SendStreamingMessage
    ) || action.tool.is_some()
        || action.prompt.is_some()
        || action.resource.is_some();
    let is_callees = metadata.caller_unverified
        || (metadata.recorded_by.is_some() && metadata.caller_event.is_some());
    let cause = spec.decision.cause.as_ref();
    let is_cut_short = spec.decision.outcome == DecisionOutcome::Denied
        || cause.is_some_and(|cause| cause.code.as_deref() == Some(Cause::SidecarRefused.code()))
        || matches!(
            spec.decision.reason,
            Some(Reason::Cancelled | Reason::Failure(FailureKind::Unavailable))
        );
    action.kind == ActionType::Invoke
        && spec.processing.sent
        && is_work
        && !is_callees
        && !is_cut_short
}

fn is_denial(event: &AgentAuditEvent) -> bool {
    event.spec.action.kind == ActionType::Invoke
        && event.spec.decision.outcome == DecisionOutcome::Denied
}

/// Whether an operator has told the mesh to forget an agent's calls.
fn is_reset(event: &AgentAuditEvent) -> bool {
    matches!(
        event.spec.action.kind,
        ActionType::ResumeAgent | ActionType::RestartAgent
    ) && event.spec.decision.outcome == DecisionOutcome::Allowed
        && event.metadata.recorded_by.is_none()
}

/// Whether the call shows that the agent works.
fn has_answered(event: &AgentAuditEvent) -> bool {
    matches!(event.spec.decision.reason, None | Some(Reason::ToolError))
}
