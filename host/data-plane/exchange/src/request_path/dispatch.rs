//! Passes a request to the code for its operation, and enforces its deadline.

use super::response::Events;
use super::response::stream::{Relay, StreamOptions};
use super::{
    AuditContext, Done, EventStream, Exchange, Interaction, Reply, ReplyBody, changes_the_mesh,
};
use futures_util::FutureExt;
use kgents_codecs::Address;
use kgents_ports::activity::until_idle;
use kgents_ports::boxed::pin_in_place;
use kgents_ports::{Action, RAISE_TIMEOUT, bug, panicked, stopping};
use kgents_types::audit::ActionType;
use kgents_types::{Call, Failure, FailureKind, Operation};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// How far [`Exchange::enforce_deadline`] has taken a request.
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost every call an allocation"
)]
pub(super) enum Performed {
    /// To its end.
    Reply(Reply),
    /// To the first event of a stream, for [`Exchange::relay`].
    Events(Events),
}

impl Exchange {
    pub(super) async fn enforce_deadline(
        &self,
        interaction: &mut Interaction,
        call: &Call,
        base_url: &Address,
    ) -> Performed {
        let deadline = self.deadline(interaction);
        let idle = self.idle_timeout(interaction);
        let activity = interaction.context.timing.activity.clone();
        let reauthorization = interaction.reauthorization.clone();
        let agent_timeout = Arc::clone(&interaction.context.timing.agent_timeout);
        // Boxed, since each wrapper below would hold and copy several kilobytes.
        let dispatching = pin_in_place(|| self.dispatch_by_operation(interaction, call, base_url));
        let performing = AssertUnwindSafe(dispatching).catch_unwind();
        let performed = if changes_the_mesh(call) {
            performing.await
        } else {
            let timed = async {
                let activity = activity.as_ref();
                let mut performing = pin!(performing);
                // Needs no waker: only `performing` sets the timeout, and that is polled first.
                let replaced = poll_fn(|_| agent_timeout.get().map_or(Poll::Pending, Poll::Ready));
                let &(deadline, timeout) = tokio::select! {
                    biased;
                    performed = until_idle(activity, deadline, idle, &mut performing) => {
                        return performed.map_err(|_| self.limits.answer);
                    }
                    replaced = replaced => replaced,
                };
                until_idle(activity, deadline, timeout, performing)
                    .await
                    .map_err(|_| timeout)
            };
            tokio::select! {
                biased;
                performed = timed => performed.unwrap_or_else(|timeout| Ok(Err(timed_out(timeout)))),
                () = self.stopped() => Ok(Err(stopping())),
                refusal = reauthorization.revoked() => Ok(Err(interaction.revoke(refusal))),
            }
        };
        Performed::Reply(
            match performed.unwrap_or_else(|panic| Err(panicked(panic))) {
                Ok(Done::Events(events)) => return Performed::Events(events),
                Ok(Done::Once(payload)) => interaction.finish(Ok(payload)).await,
                Ok(Done::Recorded(payload)) => Reply {
                    head: interaction.head(),
                    body: ReplyBody::Once(Ok(payload)),
                },
                // A change whose audit record was lost has been rolled back.
                Err(failure) if !interaction.is_open() => Reply {
                    head: interaction.head(),
                    body: ReplyBody::Once(Err(interaction.identify(failure))),
                },
                Err(failure) => interaction.finish(Err(failure)).await,
            },
        )
    }

    /// Hands the interaction over to the stream of its events.
    pub(super) fn relay(&self, interaction: Interaction, events: Events, call: &Call) -> Reply {
        let head = interaction.head();
        let options = StreamOptions::of(call, self.idle_timeout(&interaction));
        let events = EventStream::relayed(Relay::new(interaction, events, options));
        let body = ReplyBody::Events(events);
        Reply { head, body }
    }

    fn idle_timeout(&self, interaction: &Interaction) -> Duration {
        match interaction.context.timing.agent_timeout.get() {
            Some((_, timeout)) => *timeout,
            None => self.limits.idle.max(timeout_min(&interaction.context)),
        }
    }

    async fn dispatch_by_operation(
        &self,
        interaction: &mut Interaction,
        call: &Call,
        base_url: &Address,
    ) -> Result<Done, Failure> {
        let Some(principal) = interaction.context.caller.principal.clone() else {
            return Err(bug());
        };
        if let Some(loading) = self.interceptor.wait_for_rules(&principal, call) {
            loading.await;
        }
        if let Some(tenant) = &call.tenant {
            let agent = self.visible(interaction, &principal, &call.target)?;
            agent.card.check_tenant(tenant)?;
        }
        match &call.operation {
            _ if self.control.performs_all(self, &interaction.context, call) => {
                self.control
                    .perform(self, interaction, &principal, call, base_url)
                    .await
            }
            Operation::SendMessage(message) | Operation::StreamMessage(message)
                if message.push.is_none() =>
            {
                self.forward_with_failover(interaction, &principal, call)
                    .await
            }
            Operation::Mcp(_) => {
                self.forward_with_failover(interaction, &principal, call)
                    .await
            }
            Operation::GetTask(task) | Operation::SubscribeToTask(task) => {
                self.task(
                    interaction,
                    &principal,
                    call,
                    &task.task_id,
                    Action::ReadTask,
                )
                .await
            }
            Operation::CancelTask(task) => {
                self.task(
                    interaction,
                    &principal,
                    call,
                    &task.task_id,
                    Action::CancelTask,
                )
                .await
            }
            // Boxed, so that rare operations do not enlarge every call's future.
            Operation::ListTasks(list) => {
                Box::pin(self.list_tasks(interaction, &principal, call, list)).await
            }
            _ => {
                self.control
                    .perform(self, interaction, &principal, call, base_url)
                    .await
            }
        }
    }

    /// The time at which the request times out.
    pub fn deadline(&self, interaction: &Interaction) -> Instant {
        let context = &interaction.context;
        match context.timing.agent_timeout.get() {
            Some((deadline, _)) => *deadline,
            None => context.timing.started + self.limits.answer.max(timeout_min(context)),
        }
    }
}

fn timed_out(timeout: Duration) -> Failure {
    let seconds = timeout.as_secs_f32();
    let message = format!("timed out after {seconds} s waiting for a response");
    Failure::new(FailureKind::TimedOut, message).hint(RAISE_TIMEOUT)
}

/// The lower limit of a request's timeouts. A sidecar leaves the timeout of a model call to the
/// nucleus, which knows the provider's, and only waits for a few of the nucleus's heartbeats.
fn timeout_min(audit_context: &AuditContext) -> Duration {
    match audit_context.action.kind {
        ActionType::Infer => kgents_codecs::ingress::HEARTBEAT_AFTER * 4,
        _ => Duration::ZERO,
    }
}
