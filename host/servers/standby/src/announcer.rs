//! Collects the changes of chains that one attempt must send to the leader.

use std::sync::Arc;

use kgents_ports::delegation::{OpenCall, OpenCalls};

use crate::messages::ChainChange;

/// The open call of an attempt, and the leader's knowledge of it.
#[derive(Default)]
pub struct Announcer {
    call: Option<Arc<OpenCall>>,
    sent: Sent,
    of_tasks: Vec<ChainChange>,
}

/// The last state of the call that was queued for the leader.
#[derive(Default, PartialEq, Eq)]
enum Sent {
    #[default]
    Nothing,
    /// It is in flight, with this task.
    Open(Option<String>),
    Returned,
}

impl Announcer {
    pub fn open(&mut self, call: Arc<OpenCall>) {
        self.call = Some(call);
        self.sent = Sent::Nothing;
    }

    /// Whether the end of the call has been taken, or there was nothing to announce.
    pub fn is_done(&self) -> bool {
        !matches!(self.sent, Sent::Open(_))
    }

    /// Queues a change of a task that the call is about.
    pub fn change_task(&mut self, change: ChainChange) {
        self.of_tasks.push(change);
    }

    /// Takes the changes since the last time.
    pub fn take_changes(&mut self) -> Vec<ChainChange> {
        self.changes(self.call.as_ref().is_some_and(|call| call.has_returned()))
    }

    /// Takes the last changes, and removes the call from this standby's `calls`. The leader keeps its
    /// chain for a task.
    pub fn finish(&mut self, calls: &OpenCalls) -> Vec<ChainChange> {
        let changes = self.changes(true);
        if let Some(call) = self.call.take() {
            calls.close(call.token);
            drop(calls.take_changes());
        }
        changes
    }

    fn changes(&mut self, has_returned: bool) -> Vec<ChainChange> {
        let mut changes = std::mem::take(&mut self.of_tasks);
        let is_due = match self.sent {
            Sent::Nothing => !has_returned,
            Sent::Open(_) => true,
            Sent::Returned => false,
        };
        let Some(call) = self.call.as_ref().filter(|_| is_due) else {
            return changes;
        };
        let task = call.task();
        // A new leader may not know the call yet, and it is not announced again after its return.
        let outlives_call = has_returned && task.is_some();
        let now = Sent::Open(task);
        if self.sent != now || outlives_call {
            changes.push(ChainChange::Open {
                call: Box::new(call.record()),
                user_token: call.hop.user_token.as_ref().map(|it| it.0.to_string()),
            });
        }
        self.sent = now;
        if has_returned {
            changes.push(ChainChange::Returned(call.hop.event.to_string()));
            self.sent = Sent::Returned;
        }
        changes
    }
}
