//! The periodic background tasks and their intervals.

use super::Nucleus;
use std::time::Duration;

/// How often derived state is checkpointed to the store.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

impl Nucleus {
    /// Runs the background work until the future is dropped: health probes, checkpoints, embedding
    /// retries, reflex actions, push notifications, and the refresh of cards, tools and keys.
    pub async fn run(&self) {
        let admin = self.services.with(&self.exchange);
        // Concurrently, so that an unresponsive agent delays nothing else.
        tokio::join!(
            self.probe(),
            self.checkpoint_periodically(),
            self.registry.catch_up(),
            self.cards.tend(&self.registry, &self.exchange.clock),
            admin.run_reflex_calls(),
            admin.watch_tasks(),
            self.reflexes.tend(),
            self.refresh_servers(),
            self.refresh_cards(),
            self.refresh_issuer_keys(),
        );
    }

    async fn refresh_issuer_keys(&self) {
        if let Some(issuer) = &self.issuer {
            issuer.keep_up(self.exchange.upstream.as_ref()).await;
        }
    }

    async fn probe(&self) {
        let mut rounds = interval(self.health.every());
        loop {
            let changed = tokio::select! {
                _ = rounds.tick() => self.health.round().await,
                () = self.health.marked() => true,
            };
            if changed {
                self.decisions.fleet_changed(&self.registry.directory());
            }
        }
    }

    async fn checkpoint_periodically(&self) {
        let mut ticks = interval(CHECKPOINT_INTERVAL);
        loop {
            ticks.tick().await;
            self.checkpoint().await;
            let agents = self.registry.directory().len();
            self.exchange.metrics.count_agents(agents);
        }
    }

    pub(super) async fn checkpoint(&self) {
        if let Err(error) = self.journal.write_checkpoint().await {
            tracing::warn!(code = error.code(), %error, "failed to checkpoint state to the store");
        }
    }
}

/// Returns an interval that does not catch up on missed ticks.
pub(super) fn interval(every: Duration) -> tokio::time::Interval {
    // Tokio panics on a zero period.
    let mut interval = tokio::time::interval(every.max(Duration::from_millis(100)));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    interval
}
