//! Queues the pheromones and messages that reflexes send. The exchange handles them like any
//! other call.

use super::deployed::{Deployed, Now, Refusal};
use kgents_engine::reflexes::{Emission, Message, Span};
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, Operation, Payload, PheromoneDraft, Target};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

/// Maximum number of queued calls.
const QUEUE_MAX: usize = 1_024;

/// A call that a reflex sends through the exchange.
pub struct ReflexCall {
    /// The operation and its target.
    pub call: Call,
    /// The chain of reflexes that caused the call, including the sender.
    pub lineage: Lineage,
    reflex: Arc<Deployed>,
    principal: Principal,
}

impl ReflexCall {
    pub(super) fn new(
        reflex: &Arc<Deployed>,
        call: Call,
        lineage: Lineage,
        subject: Option<&str>,
    ) -> Self {
        let principal = subject
            .into_iter()
            .fold(reflex.principal.clone(), Principal::about);
        let reflex = Arc::clone(reflex);
        reflex.in_flight.fetch_add(1, Ordering::Relaxed);
        Self {
            call,
            lineage,
            reflex,
            principal,
        }
    }

    /// Returns the principal that makes the call.
    pub fn who(&self) -> &Principal {
        &self.principal
    }

    /// Logs a failure of the call, and records it in the reflex's run log.
    pub fn failed(&self, failure: &Failure, now_ms: u64) {
        let operation_name = self.call.operation.name();
        tracing::warn!(
            reflex = &*self.reflex.name,
            operation = operation_name,
            code = failure.kind.code(),
            failure.message,
            "outgoing reflex call failed"
        );
        self.reflex
            .failed(now_ms, format!("{operation_name}: {}", failure.message));
    }
}

impl Drop for ReflexCall {
    fn drop(&mut self) {
        self.reflex.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The queue of calls from reflexes to the exchange.
pub(super) struct Outbox {
    sender: mpsc::Sender<ReflexCall>,
    receiver: Mutex<Option<mpsc::Receiver<ReflexCall>>>,
    number: AtomicU64,
}

/// Reserved slots in the queue.
pub(super) struct Reservation<'a>(Option<mpsc::PermitIterator<'a, ReflexCall>>);

impl Outbox {
    pub fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        Self {
            sender,
            receiver: Mutex::new(Some(receiver)),
            number: AtomicU64::new(0),
        }
    }

    /// Takes the receiving end; `None` after the first call.
    pub fn receiver(&self) -> Option<mpsc::Receiver<ReflexCall>> {
        self.receiver.lock().take()
    }

    /// Reserves `count` slots; `None` if the queue is too full.
    pub fn reserve(&self, count: usize) -> Option<Reservation<'_>> {
        if count == 0 {
            return Some(Reservation(None));
        }
        let reservation = self.sender.try_reserve_many(count).ok()?;
        Some(Reservation(Some(reservation)))
    }

    /// Builds the `SendMessage` call for a message.
    pub fn call(&self, reflex: &str, message: &Message, now: Now) -> Call {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let id = format!("{reflex}-{}-{number}", now.wall_ms);
        let params = serde_json::json!({ "message": {
            "messageId": id, "role": "ROLE_USER", "parts": [{ "text": message.text }],
        } });
        let operation = Operation::SendMessage(kgents_types::Message {
            params: Payload::of(&params),
            text: message.text.clone(),
            data: None,
            task_id: None,
            context_id: None,
            skill: None,
            message_id: id,
            reference_task_ids: Vec::new(),
            push: None,
        });
        call(Target::Agent(message.agent.clone()), operation)
    }
}

impl Reservation<'_> {
    /// Enqueues `calls`, one for each reserved slot.
    pub fn fill(self, calls: Vec<ReflexCall>) {
        for (permit, call) in self.0.into_iter().flatten().zip(calls) {
            permit.send(call);
        }
    }
}

/// Builds the call that emits a pheromone.
pub(super) fn emit(draft: PheromoneDraft) -> Call {
    call(Target::Mesh, Operation::Emit(draft))
}

/// Converts a reflex's emission to a pheromone draft.
pub(super) fn draft(emission: &Emission) -> Result<PheromoneDraft, Refusal> {
    let seconds = |span: Span| span as f64 / 1e9;
    let payload = emission.payload.as_ref().map(|text| {
        Payload::parse(text.clone().into())
            .map_err(|error| Refusal::new(format!("`emit.payload` is not valid JSON: {error}")))
    });
    Ok(PheromoneDraft {
        kind: emission.kind.clone(),
        intensity: emission.intensity,
        half_life_minutes: emission.half_life.map(|span| seconds(span) / 60.0),
        target: emission.target.clone(),
        ttl_seconds: emission.ttl.map(seconds),
        payload: payload.transpose()?,
    })
}

fn call(target: Target, operation: Operation) -> Call {
    Call {
        target,
        operation,
        tenant: None,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    }
}
