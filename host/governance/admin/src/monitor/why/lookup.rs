//! Finds the event that an id stands for, among those that the asker may read.

use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_compliance::tree::Part;
use kgents_compliance::{Filter, Period};
use kgents_types::audit::{ActionType, Method, Reason};
use kgents_types::json::clip;
use kgents_types::{AdminOperation, Failure, FailureKind, approval_of_task};

use super::Asker;
use crate::monitor::follower::time;
use crate::monitor::{events, requests};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// How far back a trace or a task is looked for. An event's name has its own time.
const SEARCHED_DAYS: u64 = 7;

const ID_CHARS_MAX: usize = 80;

impl Asker<'_> {
    /// Finds the event with this name, the latest call of this trace or task, or the last failure.
    pub(super) async fn find_event(
        &self,
        id: Option<&str>,
    ) -> Result<Option<AgentAuditEvent>, Failure> {
        let now_ms = self.handles.context.now_ms();
        let Some(id) = id else {
            return self.last_failure(now_ms.saturating_sub(DAY_MS)).await;
        };
        if let Some(start_ms) = requests::start_ms(id) {
            let id = id.to_owned();
            let is_named = move |event: &AgentAuditEvent| {
                event.metadata.name == id || Part::caller_event_of(event) == Some(&id)
            };
            return self.latest(start_ms, is_named).await;
        }
        let from_ms = now_ms.saturating_sub(SEARCHED_DAYS * DAY_MS);
        let trace = trace_of(id);
        let id = id.to_owned();
        let wanted = trace.clone();
        let is_part = move |event: &AgentAuditEvent| {
            let spec = &event.spec;
            let approval = spec.action.approval.as_deref();
            let is_of_task = spec.processing.task.as_ref() == Some(&id)
                || approval == approval_of_task(&id).or(Some(&id));
            is_of_task && (is_call(event) || saw_failed_task(event)) || spec.trace.trace_id == trace
        };
        let Some(latest) = self.latest(from_ms, is_part).await? else {
            return Ok(None);
        };
        if has_failed(&latest) || latest.spec.trace.trace_id != wanted {
            return Ok(Some(latest));
        }
        // One trace may span several requests.
        let has_trace = move |event: &AgentAuditEvent| {
            event.spec.trace.trace_id == wanted && has_failed(event) && is_first(event)
        };
        let from_ms = requests::start_ms(&latest.metadata.name).unwrap_or(from_ms);
        Ok(self.latest(from_ms, has_trace).await?.or(Some(latest)))
    }

    /// Finds the latest message of the task that `read` has seen fail.
    pub(super) async fn find_message(
        &self,
        read: &AgentAuditEvent,
    ) -> Result<Option<AgentAuditEvent>, Failure> {
        let now_ms = self.handles.context.now_ms();
        let read = read.spec.clone();
        let is_message = move |event: &AgentAuditEvent| {
            let spec = &event.spec;
            is_call(event)
                && spec.processing.task.is_some()
                && spec.processing.task == read.processing.task
                && (&spec.action.target, &spec.agent) == (&read.action.target, &read.agent)
        };
        let from_ms = now_ms.saturating_sub(SEARCHED_DAYS * DAY_MS);
        self.latest(from_ms, is_message).await
    }

    /// The last failure of the asker, or of a call that an agent made for her. An operator without
    /// one gets the last of any caller.
    async fn last_failure(&self, from_ms: u64) -> Result<Option<AgentAuditEvent>, Failure> {
        let is_failure = |event: &AgentAuditEvent| {
            let method = Method::Admin(AdminOperation::ExplainRequest);
            // Clients end their idle streams by disconnecting.
            let is_routine =
                event.spec.decision.reason == Some(Reason::Cancelled) && !is_call(event);
            // Somebody who looks into a failure may ask for a name that is not loaded.
            let is_lookup = event.spec.action.kind == ActionType::Observe
                && event.spec.decision.reason == Some(Reason::Failure(FailureKind::InvalidParams));
            has_failed(event) && !is_routine && !is_lookup && event.spec.action.method != method
        };
        let svid = self.principal.shared_svid();
        let user = svid.clone();
        let is_by_or_for = move |event: &AgentAuditEvent| {
            let is_for = event
                .served_user()
                .is_some_and(|served| served.svid == user);
            is_failure(event) && (event.attributed_caller().1 == user || is_for && is_call(event))
        };
        let is_own =
            move |event: &AgentAuditEvent| is_failure(event) && event.attributed_caller().1 == svid;
        let is_serving = self.principal.chain().is_some();
        let found = if is_serving || !self.principal.is_identified() {
            self.latest(from_ms, is_own).await?
        } else {
            match self.search(from_ms, is_by_or_for).await? {
                Some(event) if self.is_hidden(&event)? => self.latest(from_ms, is_own).await?,
                found => found,
            }
        };
        match found {
            None if self.is_operator => self.latest(from_ms, is_failure).await,
            found => Ok(found),
        }
    }

    /// Whether the event is an agent's call to a target that the asker may not know.
    fn is_hidden(&self, event: &AgentAuditEvent) -> Result<bool, Failure> {
        let is_inner = event.served_user().is_some();
        Ok(is_inner && !self.is_operator && !self.may_know(&event.spec.action.target)?)
    }

    /// The latest readable event that `is_wanted`, from the day of `from_ms` on.
    async fn latest(
        &self,
        from_ms: u64,
        is_wanted: impl Fn(&AgentAuditEvent) -> bool + Send + 'static,
    ) -> Result<Option<AgentAuditEvent>, Failure> {
        let principal = self.principal.clone();
        let is_operator = self.is_operator;
        let is_match = move |event: &AgentAuditEvent| {
            let chain = event.metadata.chain.as_ref();
            let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
            let origin = origin.map(|origin| origin.svid.as_str());
            let is_own = || super::calls::is_own(&principal, event.attributed_caller().1, origin);
            is_wanted(event) && (is_operator || is_own())
        };
        self.search(from_ms, is_match).await
    }

    /// Like [`Self::latest`], among the events of all callers.
    async fn search(
        &self,
        from_ms: u64,
        is_match: impl Fn(&AgentAuditEvent) -> bool + Send + 'static,
    ) -> Result<Option<AgentAuditEvent>, Failure> {
        let filter = Filter::of(Period::from_day_of(time(from_ms)));
        let found = events::find(
            self.handles,
            self.follower,
            self.principal,
            filter,
            is_match,
            0,
            1,
        );
        let mut found = found.await?;
        if found.events.is_empty() && !found.complete {
            let message = "the search of the audit trail reached its time limit";
            return Err(Failure::new(FailureKind::TimedOut, message)
                .hint("name a recent event, or use `kgents audit tree EVENT`"));
        }
        Ok(found.events.pop())
    }

    pub(super) fn not_found(&self, id: &str) -> Failure {
        let whose = if self.is_operator { "" } else { " of yours" };
        let message = format!(
            "found no call{whose} with the event, trace or task `{}`",
            clip(id, ID_CHARS_MAX)
        );
        Failure::new(FailureKind::Refused, message).hint(format!(
            "an error and the header `kgents-event` name the event; traces and tasks are searched \
             for {SEARCHED_DAYS} days, and a sidecar's events arrive a moment later"
        ))
    }
}

/// The trace that `id` may name. A whole `traceparent` header has the trace as its second field.
fn trace_of(id: &str) -> String {
    let field = id.split('-').nth(1).filter(|part| part.len() == 32);
    field.unwrap_or(id).to_lowercase()
}

fn has_failed(event: &AgentAuditEvent) -> bool {
    event.spec.decision.outcome != DecisionOutcome::Allowed || saw_failed_task(event)
}

/// Whether the event is a read of a task that had failed after its message was answered.
pub(super) fn saw_failed_task(event: &AgentAuditEvent) -> bool {
    let cause = event.spec.decision.cause.as_ref();
    cause.is_some_and(|cause| cause.code.as_deref() == Some(Reason::TaskFailed.as_str()))
}

fn is_call(event: &AgentAuditEvent) -> bool {
    matches!(
        event.spec.action.kind,
        ActionType::Invoke | ActionType::Infer | ActionType::HoldCall
    )
}

/// Whether the event is the first call of its request.
fn is_first(event: &AgentAuditEvent) -> bool {
    event
        .metadata
        .chain
        .as_ref()
        .is_none_or(|chain| chain.parent.is_none())
}
