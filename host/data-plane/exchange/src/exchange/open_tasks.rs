//! Asks agents about the tasks that keep chains open, and cancels those of stopped requests.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kgents_types::{Failure, FailureKind, Operation, Payload, ResultMetadata, TaskCall};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{Exchange, bug};
use crate::affinity::Affinity;
use crate::delegation::{OpenCall, Role};
use crate::ports::{Answer, CallContext};
use crate::trace::TraceContext;

/// Short, since the agent's own call waits for the answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const CANCELS_AT_ONCE: usize = 32;
/// How often the tasks of stopped requests are looked for.
const ROUND: Duration = Duration::from_millis(500);
/// Old calls are removed once in this many rounds.
const EXPIRY_ROUNDS: u32 = 20;

impl Exchange {
    /// Ends the chains that a finished or cancelled task has kept open.
    pub(super) fn end_task(&self, agent: &str, task: &str) {
        self.delegation.calls.end_task(agent, task);
        self.control.task_ended(agent, task);
    }

    /// Whether the agent says that the task which keeps this call open has finished.
    pub(super) async fn has_finished(&self, call: &OpenCall) -> bool {
        let Some(task) = call.task_to_check(self.clock.now_ms()) else {
            return false;
        };
        match self
            .ask(call, task, Operation::GetTask, CHECK_TIMEOUT)
            .await
        {
            Ok(task) => {
                ResultMetadata::of(&Payload::EMPTY.amended(&[("task", Some(task))])).terminal
            }
            Err(failure) => is_gone(&failure),
        }
    }

    /// Cancels the tasks of stopped requests and removes old calls, until the future is dropped.
    pub async fn maintain_chains(&self) {
        let (calls, mut cancelled) = (&self.delegation.calls, HashSet::new());
        for round in (0..EXPIRY_ROUNDS).cycle() {
            tokio::time::sleep(ROUND).await;
            if round == 0 {
                calls.expire(self.clock.now_ms(), self.delegation.settings.age_ms_max);
            }
            if self.delegation.role != Role::Nucleus {
                // Only the nucleus stores them.
                drop(calls.take_changes());
            }
            let mut stopped = calls.of_stopped_requests();
            cancelled.retain(|token| calls.get(*token).is_some());
            stopped.retain(|call| !cancelled.contains(&call.token));
            let cancelling = stream::iter(stopped).map(|call| self.cancel(call));
            let done: Vec<_> = cancelling.buffer_unordered(CANCELS_AT_ONCE).collect().await;
            cancelled.extend(done.into_iter().flatten());
        }
    }

    /// Returns the call's token once there is no point in trying again.
    async fn cancel(&self, call: Arc<OpenCall>) -> Option<crate::delegation::Token> {
        let result = self.ask(&call, call.task()?, Operation::CancelTask, CANCEL_TIMEOUT);
        match result.await {
            // Without the user's token, a later attempt would be refused too.
            Err(failure) if failure.is_undelivered && failure.kind != FailureKind::Denied => {
                return None;
            }
            Err(failure) if !is_gone(&failure) => {
                let (agent, code) = (&call.callee.name, failure.codes().reason);
                tracing::warn!(agent, code, "cannot cancel a task of a stopped request");
            }
            _ => {}
        }
        // The call stays open, so that its agent is told why its further calls are refused.
        Some(call.token)
    }

    /// Sends a task operation as the call's caller. It is the mesh's own, so no policy applies.
    async fn ask(
        &self,
        call: &OpenCall,
        task_id: String,
        operation: fn(TaskCall) -> Operation,
        patience: Duration,
    ) -> Result<Payload, Failure> {
        let caller = call.hop.callers.last().ok_or_else(bug)?;
        let (upstream, agent, affinity) = match self.control.served() {
            Some((upstream, agent)) => (upstream, agent, Affinity::default()),
            None => {
                let agent = self.router.by_name(&call.callee.name)?.0;
                let affinity = self.task_affinity(caller, &agent, &task_id);
                (Arc::clone(&self.upstream), agent, affinity)
            }
        };
        let mut random = [0; 24];
        self.random.fill(&mut random);
        let mut trace = TraceContext::new(None, random);
        trace.hop = Some(Arc::clone(&call.hop));
        let context = CallContext {
            trace: &trace,
            extensions: None,
            activated: None,
            who: Some(caller),
            deadline: Instant::now() + patience,
            activity: None,
            is_routed: false,
            origin: None,
            affinity,
        };
        let params = Payload::of(&json!({ "id": task_id }));
        let operation = operation(TaskCall { task_id, params });
        match timeout(patience, upstream.dial(&agent, &operation, &context)).await {
            Ok(Ok(Answer::Once(task))) => Ok(task),
            Ok(Ok(Answer::Events(_))) => Err(bug()),
            Ok(Err(failure)) => Err(failure),
            Err(_) => Err(Failure::new(
                FailureKind::TimedOut,
                "the agent did not answer",
            )),
        }
    }
}

/// Whether the agent or its task no longer exists, or the task has finished.
fn is_gone(failure: &Failure) -> bool {
    let kinds = [
        FailureKind::TaskNotFound,
        FailureKind::TaskNotCancelable,
        FailureKind::UnknownAgent,
    ];
    kinds
        .iter()
        .any(|kind| kind.code() == failure.codes().reason)
}
