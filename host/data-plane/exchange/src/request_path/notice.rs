//! Audit events that do not belong to a call, such as for a refused connection.

use super::Exchange;
use kgents_audit::{
    Action, Agent, AgentAuditEvent, Decision, DecisionOutcome, Trace, event_name, timestamp,
};
use kgents_ports::Effects;
use kgents_ports::metrics::Refused;
use kgents_ports::trace::TraceContext;
use kgents_types::FailureKind;
use kgents_types::audit::{ActionType, Method, Reason};
use kgents_types::caller::recorded_name;
use tokio::time::Instant;

/// The most event names in one `RECOVER` event, which keeps its record at about 64 KiB.
const INTERRUPTED_NAMES_MAX: usize = 2048;

/// The contents of such an event.
#[derive(Clone, Debug)]
pub struct Notice<'a> {
    /// The action type.
    pub kind: ActionType,
    /// The SPIFFE ID of the actor; empty if it is unknown.
    pub svid: &'a str,
    /// What was acted on.
    pub target: &'a str,
    /// Details, in a phrase.
    pub operation: &'a str,
    /// How it ended.
    pub outcome: DecisionOutcome,
    /// The code of a denial or failure.
    pub reason: Option<Reason>,
}

impl Exchange {
    /// Builds the event for a notice at the current time, without recording it.
    pub fn event(&self, notice: Notice<'_>) -> AgentAuditEvent {
        let mut trace_random = [0; 24];
        let mut name_random = [0; 5];
        self.random.fill(&mut trace_random);
        self.random.fill(&mut name_random);
        let TraceContext {
            trace_id, span_id, ..
        } = TraceContext::new(None, trace_random);
        let name = recorded_name(notice.svid);
        let now_ms = self.clock.now_ms();
        let spec = kgents_audit::event::Spec {
            processing: kgents_audit::Processing::default(),
            timestamp: timestamp(now_ms),
            agent: Agent {
                name: name.into(),
                svid: notice.svid.into(),
                cluster: self.cluster.as_str().into(),
            },
            action: Action {
                kind: notice.kind,
                target: notice.target.into(),
                method: Method::Sidecar,
                operation: Some(notice.operation.to_owned()),
                input_hash: self.audit.input_hash(&[]),
                ..Default::default()
            },
            decision: Decision {
                outcome: notice.outcome,
                policy: "mesh".into(),
                policies_checked: Vec::new(),
                latency_ms: 0,
                reason: notice.reason,
                shadow: None,
                audit_required: false,
                fault: None,
                retry_after_seconds: None,
                cause: None,
            },
            routing: None,
            trace: Trace { trace_id, span_id },
        };
        AgentAuditEvent::new(event_name(now_ms, name_random), spec)
    }

    /// Audits that the process `svid` has restarted, and that its log has `count` intents without
    /// an outcome. Readers then treat those calls as cut off. Call it before the first request.
    pub fn note_interrupted(&self, svid: &str, count: usize) {
        if count > 0 {
            self.note_recovery(svid, count, None);
        }
    }

    /// Like [`Self::note_interrupted`], for only the calls of these events. Others are still running.
    pub fn note_interrupted_events(&self, svid: &str, events: &[String]) {
        for events in events.chunks(INTERRUPTED_NAMES_MAX) {
            self.note_recovery(svid, events.len(), Some(events.join("\n")));
        }
    }

    fn note_recovery(&self, svid: &str, count: usize, names: Option<String>) {
        let mut event = self.event(Notice {
            kind: ActionType::Recover,
            svid,
            target: "audit:log",
            operation: &format!("{count} earlier calls have no outcome"),
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        event.spec.action.method = Method::Recovery;
        event.spec.action.diff = names;
        // The adapter logs a failure, and the next start tries again.
        let _ = self.audit.conclude(event, Effects::default());
    }

    /// Audits that a peer was refused before it made a call, up to the rate for unauthenticated
    /// callers. `svid` is empty unless it is verified.
    pub fn refuse_peer(&self, svid: &str, target: &str, operation: &str, reason: Reason) {
        let Some(left_out) = self.0.unauthenticated_limit.record(Instant::now()) else {
            let code = FailureKind::Unauthenticated.code();
            self.metrics.refused.get_or_create(&Refused { code }).inc();
            return;
        };
        let reason = super::audit_context::with_count(reason, left_out);
        let event = self.event(Notice {
            kind: ActionType::Connect,
            svid,
            target,
            operation,
            outcome: DecisionOutcome::Denied,
            reason: Some(reason),
        });
        // The adapter logs a failure, and the peer is refused either way.
        let _ = self.audit.conclude(event, Effects::default());
    }
}
