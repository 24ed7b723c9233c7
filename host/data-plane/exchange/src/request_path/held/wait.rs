//! Waits for the decision about a held call, and then runs it.

use crate::request_path::admission::approval::{refusal, undecided, waiting};
use crate::request_path::arrival::declared::with_data_class;
use crate::request_path::audit_context::HeldCall;
use crate::request_path::response::Events;
use crate::request_path::{Exchange, Interaction, Reply, ReplyBody};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use kgents_approvals::{Approval, Approvals, Status, Ticket};
use kgents_mcp::exchange_adapter::piece;
use kgents_mcp::{Event, Object};
use kgents_ports::delegation::Hop;
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind, Operation, Payload};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a waiting caller gets an event, at most. It keeps every hop from timing out.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A call that waits for its approval.
#[derive(Clone)]
pub(crate) struct Held {
    pub exchange: Exchange,
    pub approvals: Arc<Approvals>,
    pub principal: Principal,
    pub hop: Option<Arc<Hop>>,
    pub lineage: Lineage,
    pub id: String,
    call: Arc<HeldCall>,
}

impl Held {
    pub fn new(
        interaction: &Interaction,
        approvals: Arc<Approvals>,
        principal: &Principal,
        id: String,
    ) -> Self {
        let call = HeldCall {
            event: interaction.context.event.clone(),
            caller_event: interaction.context.caller.caller_event().map(Into::into),
            approval: id.clone(),
        };
        Self {
            call: Arc::new(call),
            exchange: interaction.exchange.clone(),
            approvals,
            principal: principal.clone(),
            hop: interaction.context.trace.hop.clone(),
            lineage: interaction.context.caller.lineage.clone(),
            id,
        }
    }

    pub fn ticket(&self) -> Result<Ticket, Failure> {
        let ticket = self
            .approvals
            .ticket(&self.id, self.exchange.clock.now_ms());
        ticket.ok_or_else(|| {
            Failure::new(
                FailureKind::Denied,
                format!("approval `{}` expired", self.id),
            )
        })
    }

    pub fn interval(&self) -> Duration {
        PROGRESS_INTERVAL.min(self.exchange.limits.idle / 2)
    }

    /// Runs a call as a new interaction. Boxed, because that may hold it again.
    pub fn run(&self, call: Call) -> BoxFuture<'static, Reply> {
        let Self {
            exchange,
            principal,
            hop,
            lineage,
            call: held,
            ..
        } = self.clone();
        let (hop, caller) = hop.and_then(|hop| hop.again()).unzip();
        let hop = hop.map(Arc::new);
        let principal = caller.unwrap_or(principal);
        Box::pin(async move {
            match with_data_class(principal, &call) {
                Ok(principal) => {
                    exchange
                        .resume(principal, hop, held, &call, lineage, &"".into())
                        .await
                }
                Err(failure) => Reply::plain(Err(failure)),
            }
        })
    }

    /// Waits for the decision, and then runs the call. Gives up before the client does: most do not
    /// extend their timeout for progress.
    async fn resume(self, call: Call, requests: u64) -> Events {
        let mut changes = self.approvals.changes();
        let started = Instant::now();
        let failure = loop {
            match self.ticket() {
                Err(failure) => break failure,
                // A client that has timed out and repeats its call must be the one that gets the result.
                Ok(ticket) if ticket.requests != requests => {
                    break refusal(&Approval {
                        status: Status::Used,
                        ..ticket.approval
                    });
                }
                Ok(Ticket { approval, .. }) => match approval.status {
                    Status::Pending => {
                        let Some(left) = self.approvals.wait().checked_sub(started.elapsed())
                        else {
                            break undecided(&approval);
                        };
                        let pause = left.min(self.interval());
                        drop(tokio::time::timeout(pause, changes.changed()).await);
                    }
                    Status::Approved => match self.run(call).await.body {
                        ReplyBody::Once(result) => return stream::iter([result]).boxed(),
                        ReplyBody::Events(events) => return events.into_stream(),
                    },
                    _ => break refusal(&approval),
                },
            }
        };
        stream::iter([Err(failure)]).boxed()
    }

    pub fn wait_with_progress(self, call: Call, requests: u64) -> Events {
        let token = match &call.operation {
            Operation::Mcp(request) => request
                .params
                .member("_meta")
                .and_then(|meta| meta.member("progressToken")),
            _ => None,
        };
        let response = stream::once(self.clone().resume(call, requests))
            .flatten()
            .boxed();
        let next = move |(mut response, count): (Events, u32)| {
            let held = self.clone();
            let token = token.clone();
            async move {
                let patience = if count == 0 {
                    Duration::ZERO
                } else {
                    held.interval()
                };
                let event = match tokio::time::timeout(patience, response.next()).await {
                    Ok(event) => event?,
                    Err(_) => piece(held.progress(token, count)),
                };
                Some((event, (response, count.saturating_add(1))))
            }
        };
        stream::unfold((response, 0), next).boxed()
    }

    /// A progress notification, or else an event that only keeps the response open.
    fn progress(&self, token: Option<Payload>, count: u32) -> Event {
        let pending = self
            .ticket()
            .ok()
            .filter(|ticket| ticket.approval.status == Status::Pending);
        let Some((token, ticket)) = token.zip(pending) else {
            return Event::Opened;
        };
        // Progress must increase, and the server's own comes later, so this stays below 1.
        let progress = f64::from(count) / (f64::from(count) + 1e6);
        let mut params =
            Object::of(&json!({ "progress": progress, "message": waiting(&ticket.approval) }));
        params.set("progressToken", &token);
        Event::Notification {
            method: "notifications/progress".to_owned(),
            params,
        }
    }
}
