//! Counts the calls in flight to the agent, and admits fewer as the sidecar terminates.

use kgents_types::{Failure, FailureKind, Operation};
use tokio::sync::watch;
use tracing::debug;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    #[default]
    Serving,
    /// Not ready. Calls still pass, since their callers may have no other replica.
    Terminating,
    /// Only follow-ups pass.
    Draining,
    /// Nothing passes.
    Closed,
}

#[derive(Default)]
struct State {
    phase: Phase,
    /// Calls in flight that were admitted before [`Phase::Draining`].
    earlier: usize,
    /// Follow-ups in flight that were admitted since. They do not prolong that phase, or steady
    /// traffic would keep it going until the timeout.
    later: usize,
}

/// Clones share the state.
#[derive(Clone, Default)]
pub struct Drain(watch::Sender<State>);

/// A call to the agent, until it is dropped.
pub struct InFlight {
    drain: Drain,
    is_later: bool,
}

impl State {
    const fn count(&mut self, is_later: bool) -> &mut usize {
        if is_later {
            &mut self.later
        } else {
            &mut self.earlier
        }
    }
}

impl Drain {
    pub fn phase(&self) -> Phase {
        self.0.borrow().phase
    }

    /// Phases only advance.
    pub fn enter(&self, phase: Phase) {
        self.0.send_modify(|state| {
            if phase > state.phase {
                debug!(
                    ?phase,
                    calls = state.earlier + state.later,
                    "entering a phase of the drain"
                );
                state.phase = phase;
            }
        });
    }

    pub fn is_busy(&self) -> bool {
        let state = self.0.borrow();
        state.earlier + state.later > 0
    }

    /// # Errors
    /// An undelivered failure, if the phase does not admit the call.
    pub fn admit(&self, is_follow_up: bool) -> Result<InFlight, Failure> {
        let mut admitted = None;
        self.0.send_if_modified(|state| {
            let is_later = state.phase >= Phase::Draining;
            if !is_later || (is_follow_up && state.phase == Phase::Draining) {
                *state.count(is_later) += 1;
                admitted = Some(InFlight {
                    drain: self.clone(),
                    is_later,
                });
            }
            false
        });
        admitted.ok_or_else(|| {
            debug!(phase = ?self.phase(), is_follow_up, "refusing a call during the drain");
            shutting_down().undelivered()
        })
    }

    /// Resolves when the last call has ended. None is admitted afterwards.
    pub async fn finish(&self) {
        self.enter(Phase::Draining);
        self.until(|state| state.earlier == 0).await;
        self.enter(Phase::Closed);
        self.until(|state| state.later == 0).await;
    }

    /// Resolves at [`Phase::Closed`].
    pub async fn closed(self) {
        self.until(|state| state.phase == Phase::Closed).await;
    }

    async fn until(&self, holds: fn(&State) -> bool) {
        // Cannot fail: `self` holds the sender.
        let _ = self.0.subscribe().wait_for(holds).await;
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.drain.0.send_if_modified(|state| {
            *state.count(self.is_later) -= 1;
            state.phase >= Phase::Draining
        });
    }
}

/// Whether an operation may depend on state in this replica. Any MCP request may.
pub const fn is_follow_up(operation: &Operation) -> bool {
    match operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            message.task_id.is_some() || message.context_id.is_some()
        }
        _ => true,
    }
}

pub fn shutting_down() -> Failure {
    Failure::new(
        FailureKind::Unavailable,
        "the agent's sidecar is shutting down",
    )
    .fact(kgents_codecs::reply::RETRY_AFTER_FACT, "1")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn follow_ups_pass_until_the_earlier_calls_have_ended_and_do_not_prolong_the_drain() {
        let drain = Drain::default();
        let is_refused = |is_follow_up| {
            drain
                .admit(is_follow_up)
                .is_err_and(|failure| failure.is_undelivered)
        };
        drain.enter(Phase::Terminating);
        let earlier = drain.admit(false).unwrap();
        let mut finishing = Box::pin(drain.finish());
        assert!(finishing.as_mut().now_or_never().is_none());
        assert!(is_refused(false));
        let later = drain.admit(true).unwrap();

        drop(earlier);
        assert!(finishing.as_mut().now_or_never().is_none());
        drain.enter(Phase::Terminating);
        assert!(is_refused(true));
        drop(later);
        assert!(finishing.now_or_never().is_some());
    }
}
