//! Finds what else happened around a call, among the latest events that the follower has in memory.

use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_engine::deciders::agents::explaining::{Call, Ending, Surroundings, Trend};
use kgents_types::audit::{ActionType, Reason};
use kgents_types::caller::{CallerRef, PrincipalKind};

use super::Asker;
use super::calls::name;

impl Asker<'_> {
    /// Only an operator learns about other callers' calls.
    pub(super) fn surroundings(&self, call: Option<&Call>) -> Surroundings {
        let state = self.follower.state.lock();
        let events = || state.recent.iter().map(|(_, event)| &**event);
        let seen = call.filter(|_| self.is_operator);
        Surroundings {
            trend: seen.and_then(|call| trend(call, events())),
            unlinked: seen.and_then(|call| unlinked(call, events())),
            has_restarted: call.is_some_and(|call| match call.ending {
                Ending::Unknown => {
                    let mut cut_off = state.unfinished.cut_off();
                    cut_off.any(|(_, intent)| intent.event == call.event)
                }
                _ => has_restarted(call, events()),
            }),
        }
    }
}

fn start_ms(event: &AgentAuditEvent) -> u64 {
    read_timestamp(&event.spec.timestamp).unwrap_or(0)
}

/// Counts the failures in a row among the latest calls to the target.
fn trend<'a>(call: &Call, events: impl Iterator<Item = &'a AgentAuditEvent>) -> Option<Trend> {
    let mut pairs = Calls::default();
    let mut trend = None;
    for event in events {
        let spec = &event.spec;
        let is_same = spec.action.target == call.target
            && spec.action.kind.as_str() == call.kind
            && (spec.processing.sent || spec.decision.cause.is_some())
            && spec.decision.outcome != DecisionOutcome::Denied
            && spec.decision.reason != Some(Reason::Cancelled);
        if !is_same || pairs.pair(event) != Pairing::First {
            continue;
        }
        let has_failed = spec.decision.outcome != DecisionOutcome::Allowed;
        let earlier = trend.filter(|trend: &Trend| trend.failed > 0 && has_failed);
        trend = Some(Trend {
            failed: earlier.map_or(u32::from(has_failed), |trend| trend.failed + 1),
            since_ms: earlier.map_or_else(|| start_ms(event), |trend| trend.since_ms),
        });
    }
    // A success before the call says nothing about a recovery.
    trend.filter(|trend| trend.failed > 0 || trend.since_ms > call.start_ms)
}

/// The last failed call that the target made during `call`, and that has no parent.
fn unlinked<'a>(
    call: &Call,
    events: impl Iterator<Item = &'a AgentAuditEvent>,
) -> Option<(String, String, String)> {
    let during = call.start_ms..=call.start_ms.saturating_add(call.duration_ms?);
    let is_target = |caller: CallerRef<'_>| {
        caller.kind() == PrincipalKind::Agent && caller.name() == call.target
    };
    let failures = events.filter(|event| {
        let chain = event.metadata.chain.as_ref();
        CallerRef::of(event.attributed_caller().1).is_some_and(is_target)
            && event.spec.decision.outcome != DecisionOutcome::Allowed
            && event.metadata.name != call.event
            && chain.is_none_or(|chain| chain.parent.is_none())
            && during.contains(&start_ms(event))
    });
    let (event, spec) = failures
        .last()
        .map(|event| (&event.metadata.name, &event.spec))?;
    let reason = spec.decision.reason.as_ref()?.as_str();
    Some((name(event), name(&spec.action.target), name(reason)))
}

/// Whether a nucleus found calls without an outcome after `call` began, and before it was recorded.
fn has_restarted<'a>(call: &Call, events: impl Iterator<Item = &'a AgentAuditEvent>) -> bool {
    let mut own = events.filter(|event| event.metadata.recorded_by.is_none());
    own.any(|event| {
        event.spec.action.kind == ActionType::Recover && start_ms(event) >= call.start_ms
    }) && own.any(|event| event.metadata.name == call.event)
}
