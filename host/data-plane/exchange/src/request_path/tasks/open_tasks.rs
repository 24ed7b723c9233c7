//! Asks agents about the tasks that keep chains open, and cancels those that must end.

use crate::request_path::{Exchange, Notice};
use kgents_audit::DecisionOutcome;
use kgents_ports::{Effects, blocking, bug};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_types::audit::ActionType;
use kgents_types::{Failure, FailureKind, Operation, Payload, ResultMetadata, TaskCall};
use serde_json::json;
use tokio::time::{Instant, timeout};

use kgents_ports::affinity::Affinity;
use kgents_ports::delegation::{End, Hop, OpenCall, Token, UserToken};
use kgents_ports::trace::TraceContext;
use kgents_ports::{Answer, CallContext};

/// Short, since the agent's own call waits for the answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const CANCELS_AT_ONCE: usize = 32;
/// How often the tasks of stopped requests are looked for.
const ROUND: Duration = Duration::from_millis(500);
/// Old calls are removed once in this many rounds.
const EXPIRY_ROUNDS: u32 = 20;

impl Exchange {
    /// Whether the agent says that the task which keeps this call open has finished.
    pub(crate) async fn has_finished(&self, call: &OpenCall) -> bool {
        let Some(task) = call.task_to_check(self.clock.now_ms()) else {
            return false;
        };
        let asked = self
            .ask(call, task, Operation::GetTask, CHECK_TIMEOUT)
            .await;
        // An agent that is merely slow or busy keeps its chain: it could as well say "working".
        call.set_unchecked(asked.as_ref().is_err_and(lacks_user_token));
        match asked {
            Ok(task) => {
                ResultMetadata::of(&Payload::EMPTY.amended(&[("task", Some(task))])).terminal
            }
            Err(failure) => is_gone(&failure),
        }
    }

    /// Ends the tasks and approvals of stopped requests and below cancelled tasks, and removes old
    /// calls, until the future is dropped.
    pub async fn maintain_chains(&self) {
        let calls = &self.delegation.calls;
        let mut cancelled = HashSet::new();
        let mut known_stops = BTreeMap::new();
        for round in (0..EXPIRY_ROUNDS).cycle() {
            tokio::time::sleep(ROUND).await;
            if round == 0 {
                calls.expire(self.clock.now_ms(), self.delegation.settings.age_ms_max);
            }
            let stops = calls.stopped();
            if !stops.is_empty() && (round == 0 || stops != known_stops) {
                self.withdraw_approvals(stops.clone()).await;
            }
            known_stops = stops;
            let mut stopped = calls.to_end();
            for (token, _) in &cancelled {
                // Its cancellation has expired, so the ended call has to remember it.
                if calls
                    .get(*token)
                    .is_some_and(|call| calls.end_of(&call.hop).is_none())
                {
                    calls.close_as(*token, End::Cancelled);
                }
            }
            cancelled.retain(|(token, _)| calls.get(*token).is_some());
            stopped.retain(|call| !cancelled.contains(&(call.token, call.user_token())));
            let cancelling = stream::iter(stopped).map(|call| self.cancel(call));
            let done: Vec<_> = cancelling.buffer_unordered(CANCELS_AT_ONCE).collect().await;
            cancelled.extend(done.into_iter().flatten());
        }
    }

    /// Withdraws the unused approvals of stopped requests and cancelled tasks.
    async fn withdraw_approvals(&self, stops: BTreeMap<String, u64>) {
        let Some(approvals) = self.control.approvals() else {
            return;
        };
        let now_ms = self.clock.now_ms();
        let withdrawing =
            blocking(move || approvals.withdraw(|name| stops.contains_key(name), now_ms));
        if let Err(failure) = withdrawing.await {
            tracing::warn!(
                failure.message,
                "cannot withdraw an approval of a stopped request or a cancelled task; retrying"
            );
        }
    }

    /// Returns the call's token and its user's, once there is no point in trying again with these.
    async fn cancel(&self, call: Arc<OpenCall>) -> Option<(Token, Option<UserToken>)> {
        let task = call.task()?;
        let user_token = call.user_token();
        let asked = self
            .ask(&call, task.clone(), Operation::CancelTask, CANCEL_TIMEOUT)
            .await;
        let failure = asked.as_ref().err();
        if !failure.is_some_and(|failure| failure.is_undelivered) {
            self.note_cancellation(&call, task, failure);
        }
        match asked {
            Err(failure) if lacks_user_token(&failure) => {
                let agent = &call.callee.name;
                tracing::warn!(
                    agent,
                    "cannot cancel a task until its user sends a valid token"
                );
                return Some((call.token, user_token));
            }
            Err(failure) if failure.is_undelivered && failure.kind != FailureKind::Denied => {
                return None;
            }
            Err(failure) if !is_gone(&failure) => {
                let agent = &call.callee.name;
                let code = failure.codes().reason;
                tracing::warn!(
                    agent,
                    code,
                    "cannot cancel a task of a stopped request or a cancelled task"
                );
            }
            _ => {}
        }
        Some((call.token, user_token))
    }

    /// Audits a cancellation that an agent got from the mesh. It follows the call, since a failing
    /// disk must not keep a stopped request running.
    fn note_cancellation(&self, call: &OpenCall, task: String, failure: Option<&Failure>) {
        let caller = call.hop.callers.last();
        let mut event = self.event(Notice {
            kind: ActionType::CancelTask,
            svid: caller.map_or("", |caller| caller.svid()),
            target: &call.callee.name,
            operation: "the mesh cancelled a task of a stopped request or a cancelled task",
            outcome: failure.map_or(DecisionOutcome::Allowed, |_| DecisionOutcome::Failed),
            reason: failure.map(|failure| failure.codes().reason.into()),
        });
        event.spec.processing.task = Some(task);
        // The adapter logs a failure.
        let _ = self.audit.conclude(event, Effects::default());
    }

    /// Sends a task operation as the call's caller. It is the mesh's own, so no policy applies.
    async fn ask(
        &self,
        call: &OpenCall,
        task_id: String,
        operation: fn(TaskCall) -> Operation,
        patience: Duration,
    ) -> Result<Payload, Failure> {
        let caller = call.hop.callers.last().ok_or_else(|| bug())?;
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
        trace.hop = Some(Arc::new(Hop {
            user_token: call.user_token(),
            ..Hop::clone(&call.hop)
        }));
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
        match timeout(
            patience,
            upstream.send_operation(&agent, &operation, &context),
        )
        .await
        {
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

/// Whether the user's token is missing, or was refused. An outage of the authorization server passes.
fn lacks_user_token(failure: &Failure) -> bool {
    failure.kind == FailureKind::Denied
        && failure.metadata.iter().any(|(name, _)| name == USER_TOKEN)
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
