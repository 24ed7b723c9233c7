//! Assembles the parts, and runs their periodic work.

use std::sync::Arc;
use std::time::Duration;

use kgents_federation::Federation;
use kgents_nucleus::nucleus::Nucleus;

use crate::api::Service;
use crate::mesh::{Mesh, Settings};

const PROPOSALS_EVERY: Duration = Duration::from_secs(2);

/// Serves the operations of [`kgents_types::AdminOperation`].
#[derive(Clone)]
pub struct Governance(Arc<Service>);

impl Governance {
    /// Opens the stored proposals.
    ///
    /// # Errors
    /// When a stored proposal is unreadable, or a setting is invalid.
    pub async fn open(
        nucleus: Arc<Nucleus>,
        federation: Option<Arc<Federation>>,
        settings: Settings,
    ) -> Result<Self, String> {
        let service = Arc::new(
            Service::open(Arc::new(Mesh {
                nucleus,
                federation,
                settings,
            }))
            .await?,
        );
        Ok(Self(service))
    }

    /// Returns the port through which the nucleus sends its requests.
    pub fn port(&self) -> Arc<dyn kgents_nucleus::admin::Governance> {
        Arc::clone(&self.0) as _
    }

    /// Registers the status gauges and the anomaly counter.
    pub fn register(&self, metrics: &mut prometheus_client::registry::Registry) {
        let service = Arc::clone(&self.0);
        metrics.register(
            "kgents_anomalies",
            "Anomalies found in the audit trail, by kind",
            service.follower.anomalies.clone(),
        );
        metrics.register_collector(Box::new(kgents_status::StatusCollector(Box::new(
            move || service.statuses.local(),
        ))));
    }

    /// Runs for as long as the mesh does. May be dropped at any moment.
    pub async fn tend(&self) {
        let Service {
            follower,
            retention,
            budgets,
            proposals,
            cluster,
            ..
        } = &*self.0;
        let proposing = async {
            loop {
                proposals.tend();
                if let Some(cluster) = cluster {
                    cluster.sync(proposals).await;
                }
                tokio::time::sleep(PROPOSALS_EVERY).await;
            }
        };
        tokio::join!(
            Arc::clone(follower).run(),
            retention.run(),
            budgets.run(),
            proposing
        );
    }
}
