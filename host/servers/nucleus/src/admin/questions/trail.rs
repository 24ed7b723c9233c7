//! Reads the audit events that a caller may see.

use super::Admin;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_engine::deciders::agents::{Event, EventOutcome, EventQuery, Events, Search};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::audit::Reason;
use kgents_types::{Cause, Failure, FailureKind};

/// Limit of each field of an event. A sidecar writes its own events, and 2,000 of them must fit
/// in the decider's memory.
const FIELD_BYTES_MAX: usize = 512;

/// Stands for the names in the calls that agents made for a user without `audit`, as in statistics.
const ON_BEHALF: &str = "(on your behalf)";

impl Admin {
    /// Returns the events, and whether they are all that match.
    pub(super) async fn readable_events(
        &self,
        principal: &Principal,
        queries: &[EventQuery],
        search: &Search,
    ) -> Result<(Events, bool), Failure> {
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let is_auditor = self.is_permitted(principal, audit)?;
        let mut all = Vec::new();
        let mut is_complete = true;
        for query in queries {
            let query = crate::admin::EventQuery {
                target: query.target.clone(),
                outcome: query.outcome.map(|outcome| match outcome {
                    EventOutcome::Allowed => DecisionOutcome::Allowed,
                    EventOutcome::Denied => DecisionOutcome::Denied,
                    EventOutcome::Failed => DecisionOutcome::Failed,
                }),
                actions: query.actions.clone(),
                search: search.clone(),
            };
            let (mut found, is_all) = self.governance()?.recent_events(principal, query).await?;
            is_complete &= is_all;
            if !is_auditor {
                found.retain(|event| reveals_nothing(event) && is_same_origin(event, principal));
            }
            all.extend(found.iter().map(|event| {
                let converted = for_decider(event, principal);
                if is_auditor || event.attributed_caller().1 == principal.svid() {
                    converted
                } else {
                    without_names(converted)
                }
            }));
        }
        Ok((Events { all, is_auditor }, is_complete))
    }
}

/// An agent's own events include what it has done for other callers.
fn is_same_origin(event: &AgentAuditEvent, principal: &Principal) -> bool {
    let chain = event.metadata.chain.as_ref();
    let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
    let origin = origin.map(|origin| origin.svid.as_str());
    let pair = origin.or(event.unverified_origin()).zip(principal.chain());
    pair.is_none_or(|(origin, current)| origin == current.origin.svid())
}

/// Whether the caller was told this outcome. The trail tells a hidden agent from one that
/// does not exist, so the events of both are left out.
fn reveals_nothing(event: &AgentAuditEvent) -> bool {
    let told = [
        FailureKind::Denied,
        FailureKind::BudgetExhausted,
        FailureKind::RateLimited,
        FailureKind::LoopDetected,
        FailureKind::NobodyFound,
        FailureKind::Unreachable,
        FailureKind::TimedOut,
        FailureKind::Agent,
    ];
    let reason = event.spec.decision.reason.as_ref();
    reason.is_none_or(|reason| {
        matches!(reason, Reason::Failure(kind) if told.contains(kind))
            || reason.as_str() == Cause::CredentialsRejected.code()
    })
}

/// Keeps only the figures of a call.
fn without_names(event: Event) -> Event {
    Event {
        caller: ON_BEHALF.to_owned(),
        target: ON_BEHALF.to_owned(),
        model: event.model.as_ref().map(|_| ON_BEHALF.to_owned()),
        detail: None,
        reason: None,
        policy: String::new(),
        ..event
    }
}

fn for_decider(event: &AgentAuditEvent, principal: &Principal) -> Event {
    let field = |text: &str| {
        text.split_at(text.floor_char_boundary(FIELD_BYTES_MAX))
            .0
            .to_owned()
    };
    let action = &event.spec.action;
    let decision = &event.spec.decision;
    let (caller, svid) = event.attributed_caller();
    let detail = action.tool.as_deref().or(action.operation.as_deref());
    let inference = event.spec.processing.inference.as_ref();
    let chain = event.metadata.chain.as_deref();
    let served = event.served_user();
    Event {
        name: field(&event.metadata.name),
        timestamp: field(&event.spec.timestamp),
        caller: field(caller),
        is_own: svid == principal.svid()
            || served.is_some_and(|user| user.svid == principal.svid()),
        kind: field(action.kind.as_str()),
        method: field(action.method.as_str()),
        target: field(&action.target),
        detail: detail.map(field),
        has_approval: action.approval.is_some(),
        outcome: match decision.outcome {
            DecisionOutcome::Allowed => EventOutcome::Allowed,
            DecisionOutcome::Denied => EventOutcome::Denied,
            DecisionOutcome::Failed => EventOutcome::Failed,
        },
        reason: decision
            .reason
            .as_ref()
            .map(|reason| field(reason.as_str())),
        policy: field(&decision.policy),
        latency_ms: decision.latency_ms,
        model: inference.map(|inference| field(&inference.model)),
        tokens: event.spec.processing.tokens.unwrap_or(0),
        cost_micros: inference.and_then(|inference| inference.cost_micros),
        request: field(chain.map_or(&event.metadata.name, |chain| &chain.request)),
        on_behalf_of: served.map(|user| field(&user.name)),
    }
}
