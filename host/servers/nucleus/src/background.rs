//! The periodic background tasks and their intervals.

use super::Nucleus;
use kgents_ports::blocking;
use kgents_ports::clock::Interval;
use std::sync::Arc;
use std::time::Duration;

/// How often derived state is checkpointed to the store.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// A standby that is silent for this many checkpoints has lost its calls. They are counted rather
/// than timed, so that a pause of this process or of the database does not count.
const STANDBY_SILENT_CHECKS: u32 = 15;
/// How often the intensities of the pheromones that steer are computed again.
const DECAY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the last uses of API keys are stored, and old keys removed.
const API_KEYS_INTERVAL: Duration = Duration::from_secs(60);
/// How long a failed write of users' addresses waits for its next attempt.
const ADDRESSES_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Owners are swept sixteen times in their retention, but at least this often.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(6 * 3600);
/// The first sweep comes early, since a process may not live for a whole interval.
const FIRST_SWEEP_AFTER: Duration = Duration::from_secs(60);

impl Nucleus {
    /// Runs the background work until the future is dropped: health probes, checkpoints, embedding
    /// retries, reflex actions, push notifications, and the refresh of cards, tools and keys.
    pub async fn run(&self) {
        let admin = self.services.with(&self.exchange);
        // Concurrently, so that an unresponsive agent delays nothing else.
        tokio::join!(
            self.probe(),
            self.invalidate_routes(),
            self.steer_by_pheromones(),
            self.checkpoint_periodically(),
            self.registry.catch_up(&*self.exchange.clock),
            self.cards
                .run_key_refresh(&self.registry, &self.exchange.clock),
            admin.run_reflex_calls(),
            admin.watch_tasks(),
            self.reflexes.persist_memory_loop(),
            self.reflexes.expire_masked_values_loop(),
            self.refresh_servers(),
            self.watch_tools(),
            self.refresh_cards(),
            self.refresh_issuer_keys(),
            self.login.refresh_metadata_loop(),
            self.maintain_api_keys_periodically(),
            self.save_addresses_loop(),
            self.expire_owners(),
            self.save_sessions(),
            self.exchange.maintain_chains(),
        );
    }

    async fn expire_owners(&self) {
        let clock = &self.exchange.clock;
        let retention = self.owner_retention;
        let every = (retention.owners / 16).clamp(Duration::from_secs(1), SWEEP_INTERVAL_MAX);
        // After an upgrade, a sweep makes the ids of stored conversations their owners' at every agent.
        let store = std::sync::Arc::clone(&self.store);
        let is_upgraded = tokio::task::spawn_blocking(move || store.has_first_uses()).await;
        if !matches!(is_upgraded, Ok(Ok(false))) {
            clock.sleep(every.min(FIRST_SWEEP_AFTER)).await;
        }
        loop {
            let sweep =
                self.tasks
                    .sweep(&self.store, self.journal.calls(), retention, clock.now_ms());
            if let Err(error) = sweep.await {
                tracing::warn!(code = error.code(), %error, "failed to expire the owners of tasks");
            }
            clock.sleep(every).await;
        }
    }

    async fn save_sessions(&self) {
        if let Some(sessions) = &self.sessions {
            sessions.run().await;
        }
    }

    async fn refresh_issuer_keys(&self) {
        if let Some(issuer) = &self.issuer {
            issuer
                .refresh_keys_loop(self.exchange.upstream.as_ref(), &*self.exchange.clock)
                .await;
        }
    }

    async fn maintain_api_keys_periodically(&self) {
        let mut ticks = self.interval(API_KEYS_INTERVAL);
        loop {
            ticks.tick().await;
            self.maintain_api_keys().await;
        }
    }

    pub(super) async fn maintain_api_keys(&self) {
        let keys = Arc::clone(&self.api_keys);
        let now_ms = self.exchange.clock.now_ms();
        // A failure is logged, and the next run retries.
        let _ = blocking(move || keys.maintain(now_ms)).await;
    }

    async fn save_addresses_loop(&self) {
        loop {
            if self.save_addresses().await {
                self.api_keys.addresses.changed().await;
            } else {
                self.exchange.clock.sleep(ADDRESSES_RETRY_DELAY).await;
            }
        }
    }

    /// Returns whether they are stored.
    pub(super) async fn save_addresses(&self) -> bool {
        let keys = Arc::clone(&self.api_keys);
        let saved = blocking(move || Ok(keys.addresses.save())).await;
        if let Ok(Err(error)) = &saved {
            tracing::warn!(%error, "failed to store the addresses of users");
        }
        matches!(saved, Ok(Ok(())))
    }

    async fn probe(&self) {
        let mut rounds = self.interval(self.health.every());
        loop {
            rounds.tick().await;
            self.health.round().await;
        }
    }

    /// Passes health changes to the route cache, without waiting for the end of a round of probes.
    async fn invalidate_routes(&self) {
        loop {
            self.health.changed().await;
            self.decisions.fleet_changed(&self.registry.directory());
        }
    }

    /// Gives routing the intensities of pheromones: after each emission, and as they decay.
    async fn steer_by_pheromones(&self) {
        let clock = &self.exchange.clock;
        loop {
            let pheromones = Arc::clone(&self.pheromones);
            let directory = self.registry.directory();
            let now_ms = clock.now_ms();
            let began = std::time::Instant::now();
            // A failure is logged, and the last intensities stay.
            if let Ok(intensities) = blocking(move || pheromones.steering(&directory, now_ms)).await
            {
                self.health.steering().update(|table| {
                    let before = std::mem::replace(&mut table.pheromones, intensities);
                    before != table.pheromones
                });
            }
            // Keeps this work to a tenth of a core during a flood of pheromones.
            tokio::time::sleep(began.elapsed().saturating_mul(9).min(DECAY_INTERVAL)).await;
            clock
                .timeout(DECAY_INTERVAL, self.pheromones.changed())
                .await;
        }
    }

    async fn checkpoint_periodically(&self) {
        let mut ticks = self.interval(CHECKPOINT_INTERVAL);
        loop {
            ticks.tick().await;
            let interrupted = self.journal.expire_standbys(STANDBY_SILENT_CHECKS);
            self.exchange
                .note_interrupted_events(&self.svid, &interrupted);
            self.checkpoint().await;
            let agents = self.registry.directory().len();
            self.exchange.metrics.count_agents(agents);
        }
    }

    pub(super) async fn checkpoint(&self) {
        if let Err(error) = self.journal.write_checkpoint().await {
            tracing::warn!(code = error.code(), %error, "failed to checkpoint state to the store");
        }
        // Chains also change without a record, and a checkpoint needs a new one.
        if let Err(error) = self.journal.write_chains().await {
            tracing::warn!(code = error.code(), %error, "failed to store the chains of open tasks");
        }
        self.advance_anchors().await;
    }

    /// Stores the audit log's last head, unless another replica has taken over.
    pub async fn advance_anchors(&self) {
        if self.journal.successor().is_some() {
            return;
        }
        let anchors = Arc::clone(&self.anchors);
        let log = self.log.clone();
        // A panic in the task has already been logged.
        let _ = tokio::task::spawn_blocking(move || anchors.advance(&log)).await;
    }

    /// Returns an interval on the mesh's clock, with a period of at least 100 ms.
    pub(super) fn interval(&self, every: Duration) -> Interval<'_> {
        Interval::new(&*self.exchange.clock, every.max(Duration::from_millis(100)))
    }
}
