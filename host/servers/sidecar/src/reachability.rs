//! Tracks whether the nucleus answers, and lets a call wait through an election.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long after the start of an outage calls still wait: an election and the next leader's start.
const FAILOVER_TIME: Duration = Duration::from_secs(10);
/// The same once a request has timed out, as it does at a standby that holds it. Other callers of a
/// standby wait at least as long.
const HELD_TIME: Duration = Duration::from_secs(30);
/// A request that fails later than this was not refused.
const HELD_AFTER: Duration = Duration::from_secs(1);

/// How often a request is tried, each time after waiting for the nucleus.
const ATTEMPTS_MAX: usize = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A nucleus that ends each connection with its response for this long is a leader of a release that
/// drains without handing over.
const DRAINING_AFTER: Duration = Duration::from_secs(2);
/// How long new calls wait for such a leader to end.
const DRAIN_TIME: Duration = Duration::from_secs(25);

#[derive(Default)]
pub struct Reachability {
    /// The time of the first failed request since the last answer.
    down_since: watch::Sender<Option<Instant>>,
    /// Whether a request of this outage has failed by a timeout. A refusal after that may be from a
    /// replica that has stopped while the next leader starts.
    is_held: AtomicBool,
    /// Since when each response has ended its connection.
    closing_since: watch::Sender<Option<Instant>>,
}

impl Reachability {
    pub fn is_up(&self) -> bool {
        self.down_since.borrow().is_none()
    }

    /// Notes a request that was `sent` at this time, and has timed out or was not delivered.
    pub fn note_unanswered(&self, sent: Instant) {
        self.is_held
            .fetch_or(sent.elapsed() > HELD_AFTER, Ordering::Relaxed);
        self.note(false);
    }

    /// Notes whether a request got a response.
    pub fn note(&self, is_answered: bool) {
        if is_answered {
            self.is_held.store(false, Ordering::Relaxed);
        }
        if self.is_up() != is_answered {
            tracing::debug!(
                is_up = is_answered,
                "the nucleus's reachability has changed"
            );
        }
        track(&self.down_since, !is_answered);
        if !is_answered {
            self.note_closing(false);
        }
    }

    /// Notes whether a response has ended its connection.
    pub fn note_closing(&self, is_closing: bool) {
        track(&self.closing_since, is_closing);
    }

    /// Waits while a leader drains without handing over. New calls would keep that leader busy until
    /// it aborts them.
    pub async fn wait_through_drain(&self) {
        let since = *self.closing_since.borrow();
        if let Some(since) = since.filter(|since| since.elapsed() >= DRAINING_AFTER) {
            tracing::debug!("holding a call while the leader drains");
            let mut changes = self.closing_since.subscribe();
            let _ = tokio::time::timeout_at(since + DRAIN_TIME, changes.wait_for(Option::is_none))
                .await;
        }
    }

    /// Repeats `attempt` through an election, until it returns something.
    pub async fn through_failover<T, F>(&self, attempt: impl Fn() -> F) -> Option<T>
    where
        F: Future<Output = Option<T>>,
    {
        for _ in 0..ATTEMPTS_MAX {
            if !self.wait_through_failover().await {
                break;
            }
            if let Some(result) = attempt().await {
                return Some(result);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        None
    }

    /// Returns whether the nucleus answers. Waits for it only at the start of an outage.
    async fn wait_through_failover(&self) -> bool {
        let Some(since) = *self.down_since.borrow() else {
            return true;
        };
        tracing::debug!(down_for = ?since.elapsed(), "waiting for the nucleus");
        let mut changes = self.down_since.subscribe();
        for limit in [FAILOVER_TIME, HELD_TIME] {
            let answered = changes.wait_for(Option::is_none);
            let is_up = tokio::time::timeout_at(since + limit, answered)
                .await
                .is_ok();
            if is_up || !self.is_held.load(Ordering::Relaxed) {
                return is_up;
            }
        }
        false
    }
}

/// Keeps the time since which a condition holds.
fn track(since: &watch::Sender<Option<Instant>>, holds: bool) {
    since.send_if_modified(|since| {
        let is_changed = since.is_some() != holds;
        if is_changed {
            *since = holds.then(Instant::now);
        }
        is_changed
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_the_next_leader() {
        let nucleus = Reachability::default();
        let began = Instant::now();
        assert!(nucleus.wait_through_failover().await);
        nucleus.note_unanswered(Instant::now());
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
            nucleus.note_unanswered(Instant::now());
            sleep(3 * SECOND).await;
            for _ in 0..2 {
                nucleus.note_unanswered(Instant::now());
                assert!(!nucleus.wait_through_failover().await);
                assert_eq!(began.elapsed(), FAILOVER_TIME);
            }
            nucleus.note(true);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_longer_once_a_standby_has_held_a_request() {
        let nucleus = Reachability::default();
        let sent = Instant::now();
        sleep(HELD_AFTER * 2).await;
        nucleus.note_unanswered(sent);
        let lost = Instant::now();
        // The replica that has stopped refuses the next request.
        nucleus.note_unanswered(Instant::now());
        assert!(!nucleus.wait_through_failover().await);
        assert_eq!(lost.elapsed(), HELD_TIME);

        nucleus.note(true);
        nucleus.note(false);
        assert!(!nucleus.wait_through_failover().await);
        assert_eq!(lost.elapsed(), HELD_TIME + FAILOVER_TIME);
    }
}
