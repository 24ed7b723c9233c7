//! The periodic background tasks and their intervals.

use super::Nucleus;
use std::time::Duration;

/// How often derived state is brought into the store.
const BRING_UP_EVERY: Duration = Duration::from_secs(2);

impl Nucleus {
    /// What goes on in the background for as long as the mesh runs: probes,
    /// bringing state into the store, vectors that an encoder did not give at
    /// once, and tasks of which somebody is notified. May be dropped at any moment.
    pub async fn tend(&self) {
        // Side by side: agents that do not answer hold nothing up.
        tokio::join!(
            self.probe(),
            self.keep_up(),
            self.registry.catch_up(),
            self.admin
                .services
                .cards
                .tend(&self.registry, &self.exchange.clock),
            self.admin.run_reflex_calls(),
            self.admin.watch_tasks(),
            self.reflexes.tend(),
            self.keep_servers(),
            self.refresh_cards(),
            self.refresh_issuer_keys(),
        );
    }

    async fn refresh_issuer_keys(&self) {
        if let Some(issuer) = &self.issuer {
            issuer.keep_up(self.exchange.dial.as_ref()).await;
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

    async fn keep_up(&self) {
        let mut batches = interval(BRING_UP_EVERY);
        loop {
            batches.tick().await;
            self.bring_up().await;
            let agents = self.registry.directory().len();
            self.exchange.metrics.count_agents(agents);
        }
    }

    pub(super) async fn bring_up(&self) {
        if let Err(error) = self.journal.bring_up().await {
            tracing::warn!(code = error.code(), %error, "failed to checkpoint state to the store");
        }
    }
}

/// Ticks that are not made up for when one comes late.
pub(super) fn interval(every: Duration) -> tokio::time::Interval {
    // A period of nothing is not one.
    let mut interval = tokio::time::interval(every.max(Duration::from_millis(100)));
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    interval
}
