//! The next leader, as the calls in flight on a former leader use it.

use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent};
use kgents_types::{Failure, Payload};
use serde::{Deserialize, Serialize};

use crate::ownership::TaskOwner;
use crate::principal::Principal;
use crate::{Effects, Reservation};

/// A write that only the leader can make.
pub enum Write {
    /// The intent of a call, and its reservation.
    Intent(Box<Intent>, Option<Reservation>),
    /// The outcome of a call.
    Outcome(Box<AgentAuditEvent>, Box<Effects>),
    /// New owners. The chains of open tasks are stored with them.
    Owners(Vec<TaskOwner>),
}

/// A caller's request for push notifications about the task in a response.
#[derive(Serialize, Deserialize)]
pub struct Subscription {
    /// The caller.
    pub principal: Principal,
    /// The agent that runs the task.
    pub agent: String,
    /// The caller's push notification config.
    pub config: Payload,
    /// The trace of the call.
    pub traceparent: String,
    /// The agent's response.
    pub response: Payload,
}

/// Makes the writes of a replica that has handed over.
pub trait Successor: Send + Sync {
    /// Queues the write that `build` returns, and returns its number. Nothing else is queued
    /// between those two steps: building a write reports caps, which the next leader knows only
    /// once it has the write.
    fn send(&self, build: Box<dyn FnOnce() -> Write + '_>) -> u64;

    /// Resolves when the write with this number is durable.
    fn durable(&self, number: u64) -> BoxFuture<'_, Result<(), Failure>>;

    /// Starts push notifications.
    fn subscribe(&self, subscription: Subscription) -> BoxFuture<'_, Result<(), Failure>>;
}
