//! Opens the subsystems on a replica that has won the election, and resigns if that fails.

use kgents_config::Config;
use kgents_storage_backend::postgres::Lease;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry as Metrics;
use tokio::task::block_in_place;

use crate::candidacy::note_failure;
use crate::error::describe;
use crate::handover::release;
use crate::layers::{Inputs, Layers};
use crate::settings::prepared::Prepared;
use crate::standby::{self, Standby};
use crate::{Failure, handler};

/// Registers the metric from which Prometheus learns that a leader has failed.
fn register_failover(metrics: &mut Metrics, lease: &Lease) {
    metrics.register(
        "kgents_failover_timestamp_seconds",
        "Unix time at which a replica last took over from a leader that had failed, or 0. A planned handover keeps the value. Only the leader has it",
        ConstGauge::new(lease.failover_seconds().cast_signed()),
    );
}

impl Standby {
    /// Returns the configuration that the leader runs on, and its subsystems.
    pub(crate) async fn open_layers(&mut self) -> anyhow::Result<(Config, Layers)> {
        let addresses = self.listeners.addresses()?;
        let mut config = self.config.clone();
        let term = self.shared.as_ref().zip(self.lease.as_ref());
        if let Some((shared, lease)) = term {
            let candidacy = self.candidacy.as_ref();
            if candidacy.is_some_and(|candidacy| !candidacy.preflight.verdict().is_candidate()) {
                block_in_place(|| shared.replica.lock().prefer_stored_settings());
            }
            config = block_in_place(|| shared.replica.lock().promote(lease.epoch()))?;
            self.run = handler::describe(&config, addresses, &self.options);
        }
        let prepared = block_in_place(|| Prepared::open(&config, addresses)).or_else(|error| {
            let candidacy = self.candidacy.as_ref();
            let Some(last) =
                candidacy.and_then(|candidacy| candidacy.preflight.last_prepared(&config))
            else {
                return Err(error);
            };
            let problem = describe(&error);
            tracing::error!(problem, "leading with the last good contents of the files");
            Ok(last)
        })?;
        if let Some(database) = self.state.database() {
            let Some(lease) = &self.lease else {
                anyhow::bail!("this replica is not the leader");
            };
            // The mesh may have been exported while this replica waited.
            database.require_active().map_err(Failure::from)?;
            block_in_place(|| self.state.clear_stale_caches()).map_err(Failure::from)?;
            self.state.claim_caches().map_err(Failure::from)?;
            block_in_place(|| self.preloaded.store_vectors(&self.state));
            standby::register_role(&mut self.metrics, true);
            register_failover(&mut self.metrics, lease);
        }
        let inputs = Inputs {
            config: &config,
            prepared,
            shared: self.shared.clone(),
            state: &self.state,
            options: &self.options,
            addresses,
            preloaded: &self.preloaded,
            is_failover: self.has_waited,
        };
        let layers = Layers::open(inputs, &mut self.metrics).await?;
        if let Some((shared, lease)) = term {
            block_in_place(|| shared.replica.lock().begin(lease.epoch()))?;
            // The stored version of such a file may have a permit that the folder's has lost.
            if shared.replica.lock().has_unstored_policies() {
                block_in_place(|| {
                    shared.compare()?;
                    layers.reloader.policies.reload(&layers.reloader.rules_dir);
                    anyhow::Ok(())
                })?;
            }
        }
        Ok((config, layers))
    }

    /// Releases the lease. A former standby then passes the calls that it holds to the next leader.
    pub(crate) async fn resign(mut self, error: &anyhow::Error) {
        let Some(lease) = self.lease.take() else {
            return;
        };
        release(&lease);
        if self.has_waited {
            let problem = describe(error);
            tracing::error!(problem, "cannot lead; resigning");
            note_failure(self.state.data_dir());
            self.stop(std::future::pending()).await;
        }
    }
}
