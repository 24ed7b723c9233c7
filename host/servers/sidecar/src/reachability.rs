//! Tracks whether the nucleus answers, and lets a call wait through an election.

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long after the start of an outage calls still wait: an election and the next leader's start.
const FAILOVER_TIME: Duration = Duration::from_secs(10);

pub struct Reachability {
    /// The time of the first failed request since the last answer.
    down_since: watch::Sender<Option<Instant>>,
}

impl Default for Reachability {
    fn default() -> Self {
        let down_since = watch::Sender::new(None);
        Self { down_since }
    }
}

impl Reachability {
    pub fn is_up(&self) -> bool {
        self.down_since.borrow().is_none()
    }

    /// Notes whether a request got a response.
    pub fn note(&self, is_answered: bool) {
        self.down_since.send_if_modified(|since| {
            let is_changed = since.is_none() != is_answered;
            if is_changed {
                *since = (!is_answered).then(Instant::now);
            }
            is_changed
        });
    }

    /// Returns whether the nucleus answers. Waits for it only at the start of an outage.
    pub async fn wait_through_failover(&self) -> bool {
        let Some(since) = *self.down_since.borrow() else {
            return true;
        };
        let mut changes = self.down_since.subscribe();
        let answered = changes.wait_for(Option::is_none);
        tokio::time::timeout_at(since + FAILOVER_TIME, answered)
            .await
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_the_next_leader() {
        let (nucleus, began) = (Reachability::default(), Instant::now());
        assert!(nucleus.wait_through_failover().await);
        nucleus.note(false);
        assert!(!nucleus.is_up());
        let (is_up, ()) = tokio::join!(nucleus.wait_through_failover(), async {
            sleep(4 * SECOND).await;
            nucleus.note(true);
        });
        assert!(is_up);
        assert_eq!(began.elapsed(), 4 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_seconds_of_each_outage_delay_a_refusal() {
        let nucleus = Reachability::default();
        for _ in 0..2 {
            let began = Instant::now();
            nucleus.note(false);
            sleep(3 * SECOND).await;
            for _ in 0..2 {
                nucleus.note(false);
                assert!(!nucleus.wait_through_failover().await);
                assert_eq!(began.elapsed(), FAILOVER_TIME);
            }
            nucleus.note(true);
        }
    }
}
