//! Serves the calls that sidecars relay.
//!
//! The nucleus learns the owner of a direct call's task from the audit records, a moment after the
//! caller has the answer. A relayed call about that task, such as one that sets up push
//! notifications or refers to it, must wait for those records.

use crate::sidecars::Sidecars;
use http::{Request, Response};
use hyper::body::Incoming;
use kgents_exchange::Peer;
use kgents_listener::http_handler::{Body, HttpHandler};
use kgents_peer::call;
use kgents_peer::server::respond;
use kgents_ports::blocking;
use kgents_ports::ownership::caller;
use kgents_types::{Call, Operation, Target, approval_of_task};
use std::sync::Arc;
use std::time::Duration;
use tracing::debug;

/// Covers a shipment that times out in a handover, after 5 s, and its repetition.
const OWNER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Sidecars ship their records at this interval.
const OWNER_POLL: Duration = Duration::from_millis(50);
/// Bounds the lookups for one call, which the budget and the rate limits have not admitted yet.
const TASKS_MAX: usize = 16;

impl Sidecars {
    pub(crate) async fn serve_relayed(
        &self,
        handler: &HttpHandler,
        peer: Peer,
        request: Request<Incoming>,
    ) -> Response<Body> {
        let reading = call::read_call(handler, &self.certificates.peers, peer, request);
        let received = match reading.await {
            Ok(received) => received,
            Err(failure) => return respond(Err(failure)),
        };
        let call = received.call.as_ref().ok();
        let own_tasks = received.own_tasks.iter().map(String::as_str);
        let tasks = own_tasks.chain(call.and_then(|call| self.direct_task(call)));
        let tasks: Vec<&str> = tasks.take(TASKS_MAX).collect();
        let waiting = async {
            for task in &tasks {
                self.wait_for_owner(caller(&received.peer.who), task).await;
            }
        };
        if tokio::time::timeout(OWNER_WAIT_MAX, waiting).await.is_err() {
            debug!(
                ?tasks,
                "no sidecar has shipped the owner of a relayed call's task"
            );
        }
        call::run(handler, received.peer, received.call).await
    }

    /// The task that a call names, if a direct call can have begun it and the sidecar has checked its owner.
    /// A sidecar of an earlier release does not name its agent's tasks.
    fn direct_task<'a>(&self, call: &'a Call) -> Option<&'a str> {
        let task = match &call.operation {
            Operation::GetTask(task)
            | Operation::CancelTask(task)
            | Operation::SubscribeToTask(task) => &task.task_id,
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                message.task_id.as_ref()?
            }
            _ => return None,
        };
        let Target::Agent(name) = &call.target else {
            return None;
        };
        let has_sidecar = self
            .services
            .registry
            .directory()
            .agent(name)
            .is_some_and(|agent| agent.origin.is_sidecar());
        (has_sidecar && approval_of_task(task).is_none()).then_some(task.as_str())
    }

    /// Returns when the caller owns the task, or the lookup fails. The exchange checks both again.
    /// A sidecar refuses an unknown task itself, so a mistaken id does not wait here.
    async fn wait_for_owner(&self, caller: String, task: &str) {
        loop {
            let catalog = Arc::clone(&self.services.exchange.catalog);
            let caller = caller.clone();
            let task = task.to_owned();
            let records = blocking(move || catalog.records(&caller, &task)).await;
            if !records.is_ok_and(|records| records.is_empty()) {
                return;
            }
            tokio::time::sleep(OWNER_POLL).await;
        }
    }
}
