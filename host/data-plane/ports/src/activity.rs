//! Idle timeouts that an agent's keep-alive comments extend.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// When an agent last sent a keep-alive comment on a stream. Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct Activity(Arc<KeepAlives>);

#[derive(Debug, Default)]
struct KeepAlives {
    last: Mutex<Option<Instant>>,
    recorded: Notify,
}

impl Activity {
    /// Records a keep-alive comment.
    pub fn record(&self) {
        *self.0.last.lock() = Some(Instant::now());
        self.0.recorded.notify_one();
    }

    /// Resolves once a keep-alive has been recorded since the last time. Each keep-alive wakes one
    /// waiter, which forwards it to the caller.
    pub async fn recorded(&self) {
        self.0.recorded.notified().await;
    }
}

/// Waits for `work` until `deadline`, or until `idle` after the last keep-alive if that is later.
///
/// # Errors
/// When both have passed.
pub async fn until_idle<T>(
    activity: Option<&Activity>,
    mut deadline: Instant,
    idle: Duration,
    work: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut work = std::pin::pin!(work);
    loop {
        let outcome = timeout_at(deadline, &mut work).await;
        let last = activity.and_then(|activity| *activity.0.last.lock());
        match last.map(|last| last + idle) {
            Some(later) if outcome.is_err() && later > deadline => deadline = later,
            _ => return outcome,
        }
    }
}
