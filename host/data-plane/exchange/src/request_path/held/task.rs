//! The A2A task in which a message waits for approval. The mesh itself serves it.
//!
//! The message is sent when its caller next reads the approved task, so it runs with a credential
//! that is valid then, also after a restart. If the agent starts a task, that one takes over.

use super::wait::Held;
use crate::request_path::admission::approval::{refusal, waiting};
use crate::request_path::response::Events;
use crate::request_path::tasks::not_found;
use crate::request_path::{Done, Exchange, Interaction, ReplyBody};
use futures_util::stream::{self, StreamExt as _};
use kgents_approvals::{Approval, Status};
use kgents_ports::Action;
use kgents_ports::ownership::{caller, on_behalf_of};
use kgents_ports::principal::Principal;
use kgents_ports::{blocking, bug};
use kgents_types::{
    APPROVAL_TASK_PREFIX, APPROVAL_WAIT_MS, Call, Failure, FailureKind, Operation, Payload,
    ResultMetadata, Target, TaskCall,
};
use serde_json::json;

impl Exchange {
    /// Serves a request about such a task. Returns `None` if this mesh has none of that id.
    pub(crate) async fn approval_task(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        id: &str,
        action: Action,
    ) -> Result<Option<Done>, Failure> {
        if let Some(relaying) = self.control.relay(self, interaction, call) {
            return relaying.await.map(Some);
        }
        let Some(approvals) = self
            .control
            .approvals()
            .filter(|approvals| approvals.message(id).is_some())
        else {
            return Ok(None);
        };
        let held = Held::new(interaction, approvals, principal, id.to_owned());
        let approval = held.ticket()?.approval;
        let is_elsewhere = matches!(&call.target, Target::Agent(name) if *name != approval.agent);
        let is_own = approval.caller == caller(principal)
            && approval.on_behalf_of() == on_behalf_of(principal).as_deref();
        let is_canary = is_own && is_elsewhere && {
            let verdict = self.run_pre_route_rules(interaction, principal, call)?;
            verdict
                .canary
                .is_some_and(|canary| canary.agent == approval.agent)
        };
        if !is_own || (is_elsewhere && !is_canary) {
            return Err(not_found(&held.task_id()));
        }
        let agent = self.router.by_name(&approval.agent)?.0;
        interaction.set_target(&agent.name);
        self.authorize_agent(interaction, principal, &agent, action)?;
        interaction.set_agent(&agent.name);
        interaction.context.action.approval = Some(approval.id);
        interaction.reauthorization.calls_agent(call, &agent, &[]);
        Ok(Some(match &call.operation {
            Operation::CancelTask(_) => Done::Once(held.cancel().await?),
            Operation::SubscribeToTask(_) => Done::Events(held.task_events()),
            _ => Done::Once(held.task().await?),
        }))
    }
}

impl Held {
    fn task_id(&self) -> String {
        format!("{APPROVAL_TASK_PREFIX}{}", self.id)
    }

    /// The response to the message that was just held.
    pub(crate) async fn wait_in_task(self, is_stream: bool) -> Result<Done, Failure> {
        Ok(if is_stream {
            Done::Events(self.task_events())
        } else {
            Done::Once(wrap("task", self.task().await?))
        })
    }

    /// The task's present state. Sends the message if it has been approved.
    async fn task(&self) -> Result<Payload, Failure> {
        if self.ticket()?.approval.status == Status::Approved {
            // The response is stored even if this caller disconnects.
            let sending = tokio::spawn(self.clone().send());
            if let Ok(Ok(sent)) = tokio::time::timeout(self.interval(), sending).await {
                sent?;
            }
        }
        let message = self.approvals.message(&self.id).unwrap_or_default();
        let approval = self.ticket()?.approval;
        let is_running = message.is_running
            || message.runs_elsewhere_until_ms > Some(self.exchange.clock.now_ms());
        let context = message.context.unwrap_or_else(|| self.task_id());
        let task = |state, text: &str| self.own_task(&context, state, text);
        Ok(match (message.result, approval.status) {
            (Some(Ok(response)), _) => match response.member("task") {
                Some(started) => {
                    self.agents_task(&approval, started, Operation::GetTask)
                        .await?
                }
                None => self.completed(&context, &response),
            },
            (Some(Err(failure)), _) => task("FAILED", &failure.message),
            (None, _) if is_running => task("WORKING", "approved and sent"),
            (None, Status::Pending) => self.with_wait(&task("WORKING", &waiting(&approval))),
            (None, Status::Approved) if message.call.is_some() => task("WORKING", "approved"),
            (None, Status::Approved) => task(
                "FAILED",
                "a restart interrupted the approved message; send it again",
            ),
            (None, Status::Used) => task(
                "FAILED",
                "the approved message was sent, but a restart lost its response or a repeated call got it",
            ),
            (None, Status::Cancelled) => task("CANCELED", &refusal(&approval).message),
            (None, _) => task("REJECTED", &refusal(&approval).message),
        })
    }

    async fn send(self) -> Result<(), Failure> {
        let held = self.clone();
        let now_ms = self.exchange.clock.now_ms();
        let Some(call) = blocking(move || held.approvals.take_message(&held.id, now_ms)).await?
        else {
            return Ok(());
        };
        let result = self.run_unary(call).await;
        blocking(move || {
            self.approvals.finish(&self.id, result);
            Ok(())
        })
        .await
    }

    async fn run_unary(&self, call: Call) -> Result<Payload, Failure> {
        match self.run(call).await.body {
            ReplyBody::Once(result) => result,
            ReplyBody::Events(_) => Err(bug()),
        }
    }

    /// Reads or cancels the task that the agent started, unless it had finished already.
    async fn agents_task(
        &self,
        approval: &Approval,
        started: Payload,
        operation: fn(TaskCall) -> Operation,
    ) -> Result<Payload, Failure> {
        let facts = ResultMetadata::of(&wrap("task", started.clone()));
        let Some(task_id) = facts.task_id.filter(|_| !facts.terminal) else {
            return Ok(started);
        };
        let params = Payload::of(&json!({ "id": task_id }));
        self.run_unary(Call {
            target: Target::Agent(approval.agent.clone()),
            tenant: None,
            operation: operation(TaskCall { task_id, params }),
            traceparent: None,
            propagated: Vec::new(),
            extensions: None,
            headers: Vec::new(),
        })
        .await
    }

    async fn cancel(&self) -> Result<Payload, Failure> {
        let message = self.approvals.message(&self.id).unwrap_or_default();
        if let Some(started) = message
            .result
            .and_then(|result| result.ok()?.member("task"))
        {
            return self
                .agents_task(&self.ticket()?.approval, started, Operation::CancelTask)
                .await;
        }
        let held = self.clone();
        let now_ms = self.exchange.clock.now_ms();
        let by = caller(&self.principal);
        if !blocking(move || {
            held.approvals
                .decide(&held.id, Status::Cancelled, Some(&by), None, now_ms)
        })
        .await?
        {
            let message = format!("task `{}` no longer waits for approval", self.task_id());
            return Err(Failure::new(FailureKind::TaskNotCancelable, message));
        }
        self.task().await
    }

    fn own_task(&self, context: &str, state: &str, text: &str) -> Payload {
        let id = self.task_id();
        let message = json!({
            "messageId": format!("{id}-{state}"), "taskId": id, "contextId": context,
            "role": "ROLE_AGENT", "parts": [{ "text": text }],
        });
        Payload::of(&json!({
            "id": id, "contextId": context,
            "status": { "state": format!("TASK_STATE_{state}"), "message": message },
            "metadata": { "kgents.io/approval": self.id },
        }))
    }

    /// Tells `/mcp`, which may run in another process, how long its client should wait for a task.
    fn with_wait(&self, task: &Payload) -> Payload {
        let wait_ms = u64::try_from(self.approvals.wait().as_millis()).unwrap_or(u64::MAX);
        let metadata = Payload::of(&json!({ APPROVAL_WAIT_MS: wait_ms }));
        let status = task.member("status").unwrap_or(Payload::EMPTY);
        let message = status.member("message");
        let message = message.map(|message| message.amended(&[("metadata", Some(metadata))]));
        task.amended(&[("status", Some(status.amended(&[("message", message)])))])
    }

    /// A finished task whose artifact is the agent's message.
    fn completed(&self, context: &str, response: &Payload) -> Payload {
        let parts = response
            .member("message")
            .and_then(|message| message.member("parts"));
        let artifact = Payload::of(&json!({ "artifactId": "result" })).amended(&[("parts", parts)]);
        self.own_task(context, "COMPLETED", "").amended(&[
            (
                "status",
                Some(Payload::of(&json!({ "state": "TASK_STATE_COMPLETED" }))),
            ),
            ("artifacts", Some(Payload::of(&[artifact]))),
        ])
    }

    /// The task, a status update at each interval, and its artifacts before the last.
    fn task_events(self) -> Events {
        let next = |state: Option<(Self, Option<Payload>)>| async move {
            let (held, first) = state?;
            if first.is_some() {
                let _ =
                    tokio::time::timeout(held.interval(), held.approvals.changes().changed()).await;
            }
            let task = match held.task().await {
                Ok(task) => task,
                Err(failure) => return Some((vec![Err(failure)], None)),
            };
            let facts = ResultMetadata::of(&wrap("task", task.clone()));
            let is_last = facts.terminal || facts.state.is_some_and(|state| state.is_interrupted());
            let events = match &first {
                None => vec![wrap("task", task.clone())],
                Some(first) => updates(first, &task, is_last),
            };
            let state = (!is_last).then(|| (held, first.or(Some(task))));
            Some((events.into_iter().map(Ok).collect(), state))
        };
        stream::unfold(Some((self, None)), next)
            .flat_map(stream::iter)
            .boxed()
    }
}

fn wrap(name: &str, value: Payload) -> Payload {
    Payload::EMPTY.amended(&[(name, Some(value))])
}

/// The events that report `task` under the ids with which the stream began.
fn updates(first: &Payload, task: &Payload, is_last: bool) -> Vec<Payload> {
    let update = |kind, name, value| {
        let members = [
            ("taskId", first.member("id")),
            ("contextId", first.member("contextId")),
            (name, value),
        ];
        wrap(kind, Payload::EMPTY.amended(&members))
    };
    let artifacts = task
        .member("artifacts")
        .filter(|_| is_last)
        .map(|list| list.elements());
    let artifacts = artifacts
        .into_iter()
        .flatten()
        .map(|artifact| update("artifactUpdate", "artifact", Some(artifact)));
    artifacts
        .chain([update("statusUpdate", "status", task.member("status"))])
        .collect()
}
