//! Queues the pheromones and messages that reflexes send. The exchange handles them like any
//! other call.

use super::deployed::{Deployed, Now, Refusal};
use kgents_engine::reflexes::{Emission, Message, Span};
use kgents_exchange::lineage::Lineage;
use kgents_exchange::principal::Principal;
use kgents_types::{Call, Failure, Operation, Payload, PheromoneDraft, Target};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;

/// Calls that wait, at most.
const WAITING_MAX: usize = 1_024;

/// Something that a reflex has done by the exchange.
pub struct ReflexCall {
    /// What is to be done.
    pub call: Call,
    /// The reflexes that led to it, its own included.
    pub lineage: Lineage,
    by: Arc<Deployed>,
    who: Principal,
}

impl ReflexCall {
    pub(super) fn new(
        by: &Arc<Deployed>,
        call: Call,
        lineage: Lineage,
        subject: Option<&str>,
    ) -> Self {
        let who = subject.into_iter().fold(by.who.clone(), Principal::about);
        let by = Arc::clone(by);
        by.in_flight.fetch_add(1, Ordering::Relaxed);
        Self {
            call,
            lineage,
            by,
            who,
        }
    }

    /// The reflex, as a caller.
    pub fn who(&self) -> &Principal {
        &self.who
    }

    /// It failed.
    pub fn failed(&self, failure: &Failure, now_ms: u64) {
        let what = self.call.operation.name();
        tracing::warn!(
            reflex = &*self.by.name,
            operation = what,
            code = failure.kind.code(),
            failure.message,
            "outgoing reflex call failed"
        );
        self.by
            .failed(now_ms, format!("{what}: {}", failure.message));
    }
}

impl Drop for ReflexCall {
    fn drop(&mut self) {
        self.by.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Calls between the reflexes and the exchange.
pub(super) struct Outbox {
    to: mpsc::Sender<ReflexCall>,
    from: Mutex<Option<mpsc::Receiver<ReflexCall>>>,
    number: AtomicU64,
}

/// Room for some calls.
pub(super) struct Reservation<'a>(Option<mpsc::PermitIterator<'a, ReflexCall>>);

impl Outbox {
    pub fn new() -> Self {
        let (to, from) = mpsc::channel(WAITING_MAX);
        Self {
            to,
            from: Mutex::new(Some(from)),
            number: AtomicU64::new(0),
        }
    }

    /// Where they come out; once.
    pub fn receiver(&self) -> Option<mpsc::Receiver<ReflexCall>> {
        self.from.lock().take()
    }

    /// Room for so many, if there is.
    pub fn reserve(&self, count: usize) -> Option<Reservation<'_>> {
        if count == 0 {
            return Some(Reservation(None));
        }
        let reservation = self.to.try_reserve_many(count).ok()?;
        Some(Reservation(Some(reservation)))
    }

    /// A message as a call.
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
    /// Takes them; there are as many as there is room for.
    pub fn fill(self, calls: Vec<ReflexCall>) {
        for (permit, call) in self.0.into_iter().flatten().zip(calls) {
            permit.send(call);
        }
    }
}

/// An emission as a call.
pub(super) fn emit(draft: PheromoneDraft) -> Call {
    call(Target::Mesh, Operation::Emit(draft))
}

/// An emission in the words of whoever emits.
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
