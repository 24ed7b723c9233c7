//! Relays a streamed response event by event. The outcome is durable before the last event is
//! sent.
//!
//! - The stream ends with a terminal state, a request for input, or a failure. An earlier close
//!   is a failure: over HTTP it looks like a crash, and a partial response must not appear
//!   complete.
//! - A message ends the stream only if the agent then closes it, since some agents send one
//!   answer as several messages.
//! - A task that waits for credentials keeps its stream open (A2A 1.0.1 §7.6.1).
//! - A subscription ends only on a terminal state, or when the agent closes it while the task
//!   waits (A2A 1.0.1 §3.1.6).
//! - The stream's task is the one in the request, or else the first in the stream. Events about
//!   other tasks are passed on and do not end it.

use crate::request_path::{Interaction, Refusal};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use kgents_ports::LogPosition;
use kgents_ports::activity::{Activity, until_idle};
use kgents_ports::stopping;
use kgents_types::{
    Call, Failure, FailureKind, McpCall, Operation, Payload, ResultMetadata, TaskState,
};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

/// How long a message is held back to see whether the agent closes the stream. If it does, the
/// message is sent as the last event, after the outcome is durable.
const CLOSE_WITHIN: Duration = Duration::from_millis(100);

/// The rules that depend on the operation being streamed.
pub(crate) struct StreamOptions {
    /// The idle timeout between events.
    idle: Duration,
    /// Whether an event is the last.
    is_last: fn(&Payload, &ResultMetadata) -> bool,
    /// Extracts the id of an MCP task that an event starts.
    started_task: fn(&Payload) -> Option<String>,
    /// Its task, once the request or an event has named it.
    task: Option<String>,
}

/// An idle timeout that never fires, for subscriptions and waiting tasks.
const NO_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

impl StreamOptions {
    /// Returns the options for the response to `call`.
    pub fn of(call: &Call, idle: Duration) -> Self {
        match &call.operation {
            Operation::Mcp(request) => Self {
                idle: if request.listens() { NO_TIMEOUT } else { idle },
                is_last: |event, _| McpCall::is_end(event),
                started_task: McpCall::started_task_id,
                task: None,
            },
            Operation::Infer(_) => Self {
                idle,
                is_last: |event, _| kgents_types::InferenceCall::is_end(event),
                started_task: |_| None,
                task: None,
            },
            Operation::SubscribeToTask(request) => Self {
                idle,
                is_last: |_, facts| facts.terminal,
                started_task: |_| None,
                task: Some(request.task_id.clone()),
            },
            operation => Self {
                idle,
                is_last: |_, facts| ends_stream(facts),
                started_task: |_| None,
                task: continued_task(operation),
            },
        }
    }
}

/// Relays an agent's events. Dropping it cancels the call and records a failure, unless the task
/// is waiting for input or credentials.
pub(crate) struct Relay {
    /// Boxed to keep unary replies small.
    interaction: Box<Interaction>,
    events: BoxStream<'static, Result<Payload, Failure>>,
    options: StreamOptions,
    /// Whether the task waits for input or credentials. The agent may then stay idle or close the
    /// stream.
    is_waiting: bool,
    /// A message that is held back because it may be the last event.
    held: Option<Payload>,
    /// The event that followed the held message.
    peeked: Option<Result<Payload, Failure>>,
    /// Whether the last relayed event was a message.
    after_message: bool,
    /// Whether an event has given the state of the stream's task.
    has_task: bool,
    /// The events that the response reflexes have released.
    released: VecDeque<Payload>,
    /// The log position that must be durable before the stream ends, or why there is none.
    recorded: Option<Result<LogPosition, Failure>>,
    /// The last event. A stream that ends quietly has none.
    last: Option<Result<Payload, Failure>>,
    ended: bool,
}

impl Relay {
    pub(crate) fn new(
        interaction: Interaction,
        events: BoxStream<'static, Result<Payload, Failure>>,
        options: StreamOptions,
    ) -> Self {
        Self {
            interaction: Box::new(interaction),
            events,
            options,
            is_waiting: false,
            held: None,
            peeked: None,
            after_message: false,
            has_task: false,
            released: VecDeque::new(),
            recorded: None,
            last: None,
            ended: false,
        }
    }

    pub(crate) fn activity(&self) -> Option<Activity> {
        self.interaction.context.timing.activity.clone()
    }

    /// Returns the next event, or `None` at the end. A failure is the last event. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Payload, Failure>> {
        loop {
            if let Some(event) = self.released.pop_front() {
                return Some(Ok(event));
            }
            if self.ended {
                return self.send_last().await;
            }
            let Some(event) = self.advance().await else {
                continue;
            };
            if !self.interaction.has_response_rules() {
                return Some(Ok(event));
            }
            match self.interaction.push_to_response_rules(event) {
                // A keep-alive stands in for a held event, so that the next hop does not time out.
                Ok(events) if events.is_empty() => {
                    self.activity().iter().for_each(Activity::record)
                }
                Ok(events) => self.released.extend(events),
                Err(failure) => self.fail(failure),
            }
        }
    }

    /// Returns the agent's next event, unless it ends the stream. Cancel-safe.
    async fn advance(&mut self) -> Option<Payload> {
        if self.held.is_some() {
            return self.release_held().await;
        }
        let is_complete = self.after_message && !self.has_task;
        let idle = if self.is_waiting {
            NO_TIMEOUT
        } else {
            self.options.idle
        };
        let stopped = self.interaction.exchange.stopped();
        let received = tokio::select! {
            biased;
            received = self.receive(idle) => received,
            () = stopped => Ok(Some(Err(stopping()))),
        };
        let event = match received {
            Ok(Some(event)) => event,
            Ok(None) if self.is_waiting || self.after_message => return self.succeed(None),
            Err(_) if is_complete => return self.succeed(None),
            Ok(None) => Err(self.unfinished()),
            Err(_) => Err(self.idle_timeout()),
        };
        let payload = match event.and_then(|event| self.interaction.run_response_steps(event)) {
            Ok(payload) => payload,
            Err(failure) => {
                self.fail(failure);
                return None;
            }
        };
        let facts = ResultMetadata::of(&payload);
        self.interaction.note(&facts, &payload);
        if let Some(task) = (self.options.started_task)(&payload) {
            self.interaction.own(&task);
        }
        if self.is_other_task(&facts) {
            return Some(payload);
        }
        self.after_message = false;
        self.has_task |= facts.state.is_some();
        if facts.terminal && facts.state.is_none() {
            self.held = Some(payload);
            return self.release_held().await;
        }
        if !(self.options.is_last)(&payload, &facts) {
            let is_waiting = facts.state.map(TaskState::is_interrupted);
            self.is_waiting = is_waiting.unwrap_or(self.is_waiting);
            return Some(payload);
        }
        self.interaction.note_tool_result(&payload);
        self.succeed(Some(payload))
    }

    /// Returns the held message, unless the agent closes the stream right after it. It is then the last.
    async fn release_held(&mut self) -> Option<Payload> {
        let next = timeout(CLOSE_WITHIN, self.events.next()).await;
        let message = self.held.take()?;
        match next {
            Ok(None) => return self.succeed(Some(message)),
            Ok(Some(event)) => self.peeked = Some(event),
            Err(_) => {}
        }
        self.after_message = true;
        Some(message)
    }

    /// Waits for the next upstream event, and checks that the caller is still authorized.
    async fn receive(
        &mut self,
        idle: Duration,
    ) -> Result<Option<Result<Payload, Failure>>, Elapsed> {
        let interaction = &mut self.interaction;
        let activity = interaction.context.timing.activity.as_ref();
        let deadline = Instant::now() + idle;
        let received = match self.peeked.take() {
            Some(event) => Ok(Ok(Some(event))),
            None => tokio::select! {
                biased;
                received = until_idle(activity, deadline, idle, self.events.next()) => Ok(received),
                refusal = interaction.reauthorization.revoked() => Err(refusal),
            },
        };
        let checked = received.and_then(|received| {
            interaction.reauthorization.check()?;
            match received {
                // The sidecar or cluster at the other end detected the revocation first.
                Ok(Some(Err(failure))) if failure.kind == FailureKind::Denied => {
                    Err(Refusal::by_named_rule(failure))
                }
                received => Ok(received),
            }
        });
        checked.unwrap_or_else(|refusal| Ok(Some(Err(interaction.revoke(refusal)))))
    }

    /// Whether an event reports the state of a task other than the stream's.
    fn is_other_task(&mut self, facts: &ResultMetadata) -> bool {
        let Some(task) = &facts.task_id else {
            return false;
        };
        let stream_task = self.options.task.get_or_insert_with(|| task.clone());
        facts.state.is_some() && *stream_task != *task
    }

    /// Ends the stream with `last`, or quietly. Returns `None`, as `advance` does at the end.
    fn succeed(&mut self, last: Option<Payload>) -> Option<Payload> {
        let has_last = last.is_some();
        match self.interaction.flush_response_rules(last) {
            Ok(mut events) => {
                let last = events.pop_if(|_| has_last);
                self.released.extend(events);
                let recorded = self.interaction.succeed();
                self.end(recorded, last.map(Ok));
            }
            Err(failure) => self.fail(failure),
        }
        None
    }

    fn fail(&mut self, failure: Failure) {
        let failure = self.interaction.fail_response_rules(failure);
        let recorded = self.interaction.fail(&failure);
        self.end(recorded, Some(Err(failure)));
    }

    fn end(
        &mut self,
        recorded: Result<LogPosition, Failure>,
        last: Option<Result<Payload, Failure>>,
    ) {
        self.ended = true;
        self.recorded = Some(recorded);
        self.last = last;
        // Closes the upstream connection.
        self.events = stream::empty().boxed();
    }

    /// Returns the last event, if there is one, once the outcome is durable.
    async fn send_last(&mut self) -> Option<Result<Payload, Failure>> {
        let durable = match self.recorded.clone()? {
            Ok(place) => self.interaction.kept(place).await,
            Err(failure) => Err(failure),
        };
        self.recorded = None;
        let last = durable.map_or_else(|failure| Some(Err(failure)), |()| self.last.take())?;
        Some(last.map_err(|failure| self.interaction.identify(failure)))
    }

    fn agent(&self) -> &str {
        self.interaction
            .context
            .action
            .agent
            .as_deref()
            .unwrap_or("the agent")
    }

    fn unfinished(&self) -> Failure {
        let message = format!(
            "`{}` closed the stream before its task finished",
            self.agent()
        );
        Failure::new(FailureKind::InvalidAgentResponse, message)
            .hint("the task may still be running: check it with GetTask")
    }

    fn idle_timeout(&self) -> Failure {
        let agent = self.agent();
        let seconds = self.options.idle.as_secs_f32();
        let message =
            format!("timed out after {seconds} s waiting for the next event from `{agent}`");
        Failure::new(FailureKind::TimedOut, message).hint(kgents_ports::RAISE_TIMEOUT)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // The response is complete, so a disconnect here is not a cancellation.
        if (self.is_waiting || self.after_message) && self.interaction.is_open() {
            let _ = self.interaction.succeed();
        }
    }
}

/// Returns the task that a message continues.
fn continued_task(operation: &Operation) -> Option<String> {
    match operation {
        Operation::StreamMessage(message) => message.task_id.clone(),
        _ => None,
    }
}

fn ends_stream(facts: &ResultMetadata) -> bool {
    facts.terminal || facts.state == Some(TaskState::InputRequired)
}
