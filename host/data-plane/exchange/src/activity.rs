//! Idle timeouts that an agent's keep-alive comments extend.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// When an agent last sent a keep-alive comment on a stream. Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct Activity(Arc<Mutex<Option<Instant>>>);

impl Activity {
    /// Records a keep-alive comment.
    pub fn record(&self) {
        *self.0.lock() = Some(Instant::now());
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
        let last = activity.and_then(|activity| *activity.0.lock());
        match last.map(|last| last + idle) {
            Some(later) if outcome.is_err() && later > deadline => deadline = later,
            _ => return outcome,
        }
    }
}
