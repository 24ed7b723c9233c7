//! Relays a streamed response event by event. The outcome is durable before the last event is
//! sent.
//!
//! - The stream ends with a terminal state, a request for input, or a failure. An earlier close
//!   is a failure: over HTTP it looks like a crash, and half a response must not pass for a
//!   whole one.
//! - A message ends the stream only if the agent then closes it, since some agents send one
//!   answer as several messages.
//! - A task that waits for credentials keeps its stream open (A2A 1.0.1 §7.6.1).
//! - A subscription ends only on a terminal state, or when the agent closes it while the task
//!   waits (A2A 1.0.1 §3.1.6).
//! - The stream's task is the one in the request, or else the first in the stream. Events about
//!   other tasks are passed on and do not end it.

use super::interaction::Interaction;
use super::stopping;
use crate::activity::until_idle;
use crate::ports::LogPosition;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use kgents_types::{
    Call, Failure, FailureKind, McpCall, Operation, Payload, ResultMetadata, TaskState,
};
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

/// How long a message is held to see whether the agent closes the stream. It then leaves as the
/// last event, after its outcome is durable.
const CLOSE_WITHIN: Duration = Duration::from_millis(100);

/// How a stream goes.
pub(super) struct StreamOptions {
    /// Between two events no more than this may pass.
    idle: Duration,
    /// Whether an event is the last.
    ends: fn(&Payload, &ResultMetadata) -> bool,
    /// The task that an event begins, where that is none of A2A's.
    begins: fn(&Payload) -> Option<String>,
    /// Its task, once the request or an event has named it.
    task: Option<String>,
}

/// Longer than anything runs: for who listens until something changes.
const FOR_EVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

impl StreamOptions {
    /// Of the answer to this call.
    pub fn of(call: &Call, idle: Duration) -> Self {
        match &call.operation {
            Operation::Mcp(asked) => Self {
                idle: if asked.listens() { FOR_EVER } else { idle },
                ends: |event, _| McpCall::is_end(event),
                begins: McpCall::begun,
                task: None,
            },
            Operation::Infer(_) => Self {
                idle,
                ends: |event, _| kgents_types::InferenceCall::is_end(event),
                begins: |_| None,
                task: None,
            },
            Operation::SubscribeToTask(asked) => Self {
                idle,
                ends: |_, facts| facts.terminal,
                begins: |_| None,
                task: Some(asked.task_id.clone()),
            },
            operation => Self {
                idle,
                ends: |_, facts| ends_stream(facts),
                begins: |_| None,
                task: continued(operation),
            },
        }
    }
}

/// An agent's events. Dropping it cancels the call, which is recorded as failed, unless the task
/// waits for somebody.
pub(super) struct Relay {
    /// Boxed, since an answer at once should not be as large as this.
    interaction: Box<Interaction>,
    events: BoxStream<'static, Result<Payload, Failure>>,
    course: StreamOptions,
    /// Whether the task waits for somebody: the agent may be silent for long then, and may
    /// end the stream.
    waits: bool,
    /// A message that may be the last event.
    held: Option<Payload>,
    /// The event that came after it.
    peeked: Option<Result<Payload, Failure>>,
    /// Whether the last event that left was a message.
    after_message: bool,
    /// Whether an event has given the state of the stream's task.
    has_task: bool,
    /// What is still to be waited for before the last event leaves.
    last: Option<(LogPosition, Result<Payload, Failure>)>,
    ended: bool,
}

impl Relay {
    pub(super) fn new(
        interaction: Interaction,
        events: BoxStream<'static, Result<Payload, Failure>>,
        course: StreamOptions,
    ) -> Self {
        Self {
            interaction: Box::new(interaction),
            events,
            course,
            waits: false,
            held: None,
            peeked: None,
            after_message: false,
            has_task: false,
            last: None,
            ended: false,
        }
    }

    /// The next event; `None` when all is said. A failure is the last event.
    /// Losing the future before it resolves loses no event.
    pub async fn next(&mut self) -> Option<Result<Payload, Failure>> {
        if let Some((place, _)) = &self.last {
            let place = *place;
            return self.leave(place).await;
        }
        if self.ended {
            return None;
        }
        if self.held.is_some() {
            return self.release().await;
        }
        let is_whole = self.after_message && !self.has_task;
        let idle = if self.waits {
            FOR_EVER
        } else {
            self.course.idle
        };
        let stopped = self.interaction.exchange.stopped();
        let arrived = tokio::select! {
            biased;
            arrived = self.arriving(idle) => arrived,
            () = stopped => Ok(Some(Err(stopping()))),
        };
        let event = match arrived {
            Ok(Some(event)) => event,
            Ok(None) if self.waits || self.after_message => return self.end_quietly().await,
            Err(_) if is_whole => return self.end_quietly().await,
            Ok(None) => Err(self.unfinished()),
            Err(_) => Err(self.silent()),
        };
        match event {
            Ok(payload) => {
                let facts = ResultMetadata::of(&payload);
                self.interaction.note(&facts);
                if let Some(task) = (self.course.begins)(&payload) {
                    self.interaction.own(&task);
                }
                if self.is_of_another(&facts) {
                    return Some(Ok(payload));
                }
                self.after_message = false;
                self.has_task |= facts.state.is_some();
                if facts.terminal && facts.state.is_none() {
                    self.held = Some(payload);
                    return self.release().await;
                }
                if !(self.course.ends)(&payload, &facts) {
                    let waits = facts.state.map(TaskState::is_interrupted);
                    self.waits = waits.unwrap_or(self.waits);
                    return Some(Ok(payload));
                }
                let recorded = self.interaction.succeed();
                self.end(recorded, Ok(payload)).await
            }
            Err(failure) => {
                let recorded = self.interaction.fail(&failure);
                self.end(recorded, Err(failure)).await
            }
        }
    }

    /// Lets the held message go: as the last event if the agent closes the stream right after it.
    async fn release(&mut self) -> Option<Result<Payload, Failure>> {
        let next = timeout(CLOSE_WITHIN, self.events.next()).await;
        let message = Ok(self.held.take()?);
        match next {
            Ok(None) => {
                let recorded = self.interaction.succeed();
                return self.end(recorded, message).await;
            }
            Ok(Some(event)) => self.peeked = Some(event),
            Err(_) => {}
        }
        self.after_message = true;
        Some(message)
    }

    /// What comes next, unless the caller may not have it any more.
    async fn arriving(
        &mut self,
        idle: Duration,
    ) -> Result<Option<Result<Payload, Failure>>, Elapsed> {
        let interaction = &mut self.interaction;
        let (activity, deadline) = (interaction.activity.as_ref(), Instant::now() + idle);
        let arrived = match self.peeked.take() {
            Some(event) => Ok(Ok(Some(event))),
            None => tokio::select! {
                biased;
                arrived = until_idle(activity, deadline, idle, self.events.next()) => Ok(arrived),
                revocation = interaction.reauthorization.revoked() => Err(revocation),
            },
        };
        let checked = arrived.and_then(|arrived| {
            interaction.reauthorization.check()?;
            match arrived {
                // The sidecar or cluster at the other end saw the change first.
                Ok(Some(Err(failure))) if failure.kind == FailureKind::Denied => {
                    Err(failure.into())
                }
                arrived => Ok(arrived),
            }
        });
        checked.unwrap_or_else(|revocation| Ok(Some(Err(interaction.revoke(revocation)))))
    }

    /// Whether an event tells how another task is doing.
    fn is_of_another(&mut self, facts: &ResultMetadata) -> bool {
        let Some(task) = &facts.task_id else {
            return false;
        };
        let own = self.course.task.get_or_insert_with(|| task.clone());
        facts.state.is_some() && *own != *task
    }

    async fn end(
        &mut self,
        recorded: Result<LogPosition, Failure>,
        event: Result<Payload, Failure>,
    ) -> Option<Result<Payload, Failure>> {
        self.ended = true;
        // The agent has nothing more to say to this caller: hang up.
        self.events = stream::empty().boxed();
        match recorded {
            Ok(place) => {
                self.last = Some((place, event));
                self.leave(place).await
            }
            Err(lost) => Some(Err(lost)),
        }
    }

    /// Ends without a last event, once the outcome cannot be lost.
    async fn end_quietly(&mut self) -> Option<Result<Payload, Failure>> {
        self.ended = true;
        let kept = match self.interaction.succeed() {
            Ok(place) => self.interaction.kept(place).await,
            Err(lost) => Err(lost),
        };
        kept.err().map(Err)
    }

    /// Lets the last event go, once its outcome cannot be lost.
    async fn leave(&mut self, place: LogPosition) -> Option<Result<Payload, Failure>> {
        let kept = self.interaction.kept(place).await;
        let (_, event) = self.last.take()?;
        Some(kept.and(event))
    }

    fn agent(&self) -> &str {
        self.interaction.agent.as_deref().unwrap_or("the agent")
    }

    fn unfinished(&self) -> Failure {
        let message = format!(
            "`{}` closed the stream before its task finished",
            self.agent()
        );
        Failure::new(FailureKind::InvalidAgentResponse, message)
            .hint("the task may still be running: check it with GetTask")
    }

    fn silent(&self) -> Failure {
        let agent = self.agent();
        let seconds = self.course.idle.as_secs_f32();
        let message =
            format!("timed out after {seconds} s waiting for the next event from `{agent}`");
        Failure::new(FailureKind::TimedOut, message)
            .hint("raise `upstreams.timeout` in mesh.yaml if it needs longer")
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // Who goes to get the credentials, or to answer, has heard all there was.
        if (self.waits || self.after_message) && self.interaction.is_open() {
            let _ = self.interaction.succeed();
        }
    }
}

/// The task that a message goes on with.
fn continued(operation: &Operation) -> Option<String> {
    match operation {
        Operation::StreamMessage(message) => message.task_id.clone(),
        _ => None,
    }
}

fn ends_stream(facts: &ResultMetadata) -> bool {
    facts.terminal || facts.state == Some(TaskState::InputRequired)
}
