//! Lets many requests wait for one round of a background task (singleflight).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

#[derive(Default)]
pub struct Rounds {
    started: AtomicU64,
    /// The last round that ended, and whether it went well.
    ended: watch::Sender<(u64, bool)>,
    wake: Notify,
}

impl Rounds {
    /// Requests a round, and waits for one that starts after now. Returns whether it succeeded.
    pub async fn request(&self) -> bool {
        let wanted = self.started.load(Ordering::SeqCst) + 1;
        self.wake.notify_one();
        let mut ended = self.ended.subscribe();
        ended
            .wait_for(|(round, _)| *round >= wanted)
            .await
            .is_ok_and(|round| round.1)
    }

    /// Waits until a round is asked for, or for `pause`.
    pub async fn due(&self, pause: Duration) {
        let _ = tokio::time::timeout(pause, self.wake.notified()).await;
    }

    /// Runs one round.
    pub async fn run(&self, round: impl Future<Output = bool>) {
        let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
        let is_good = round.await;
        self.ended.send_replace((number, is_good));
    }
}
