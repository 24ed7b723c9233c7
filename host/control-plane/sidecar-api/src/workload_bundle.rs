//! Follows the trust bundle of a SPIFFE Workload API. The last bundle is stored, so that a new
//! leader admits sidecars at once, even if its own Workload API is down.

use crate::keys::Keys;
use crate::settings::Settings;
use futures_util::StreamExt as _;
use kgents_svid::{Bundles, Error, documents};
use parking_lot::Mutex;
use spiffe::transport::Endpoint;
use spiffe::{TrustDomain, WorkloadApiClient};
use std::convert::Infallible;
use std::time::Duration;

const DOCUMENT: &str = "workload-api-cas.json";
/// For the first bundle. A Workload API attests the process first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(1);

/// The CAs of the mesh's trust domain. Those of federated domains are never kept.
pub(crate) struct WorkloadBundle {
    current: Mutex<Bundles>,
    stored: Mutex<Bundles>,
}

impl WorkloadBundle {
    /// Loads the stored bundle, if a Workload API is configured.
    pub fn open(keys: &Keys, settings: &Settings) -> Result<Self, Error> {
        let stored: Bundles = documents::read_json(&keys.0, DOCUMENT)?.unwrap_or_default();
        let mut current = stored.clone();
        current.retain(|domain, _| {
            settings.spiffe_socket.is_some() && *domain == settings.trust_domain
        });
        Ok(Self {
            current: current.into(),
            stored: stored.into(),
        })
    }

    /// The CAs, in DER.
    pub fn certificates(&self) -> Vec<Vec<u8>> {
        self.current.lock().values().flatten().cloned().collect()
    }

    /// Stores the bundle, if it changed. Blocks.
    pub fn save(&self, keys: &Keys) -> Result<(), Error> {
        let mut stored = self.stored.lock();
        let current = self.current.lock().clone();
        if *stored != current {
            documents::write_json(&keys.0, DOCUMENT, &current)?;
            *stored = current;
        }
        Ok(())
    }

    /// Follows the configured Workload API until the future is dropped.
    pub async fn follow(&self, settings: &Settings) {
        let Some(socket) = &settings.spiffe_socket else {
            return;
        };
        let mut logged = String::new();
        loop {
            let Err(error) = self
                .stream(socket, &settings.trust_domain, &mut logged)
                .await;
            let problem = error.to_string();
            if problem != logged {
                tracing::error!(
                    problem,
                    "cannot follow `sidecars.spiffe_socket`, so its last CAs stay trusted; check \
                     that the Workload API runs and has an entry for the nucleus"
                );
                logged = problem;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Takes bundles until the stream fails. Each one clears the `logged` problem.
    async fn stream(
        &self,
        socket: &Endpoint,
        trust_domain: &str,
        logged: &mut String,
    ) -> Result<Infallible, Box<dyn std::error::Error + Send + Sync>> {
        let domain = TrustDomain::new(trust_domain)?;
        let opening = async {
            let client = WorkloadApiClient::connect(socket.clone()).await?;
            client.stream_x509_bundles().await
        };
        let mut updates = Box::pin(tokio::time::timeout(OPEN_TIMEOUT, opening).await??);
        loop {
            let bundles = updates.next().await.ok_or("the stream has ended")??;
            let bundle = bundles.get(&domain).ok_or_else(|| {
                format!("no bundle for the mesh's `trust_domain`, `{trust_domain}`")
            })?;
            let authorities = bundle.authorities().iter();
            let certificates: Vec<_> = authorities.map(|ca| ca.as_bytes().to_vec()).collect();
            tracing::info!(cas = certificates.len(), "got the Workload API's bundle");
            self.current
                .lock()
                .insert(trust_domain.to_owned(), certificates);
            logged.clear();
        }
    }
}

impl Settings {
    /// Connects to the Workload API, if there is one.
    ///
    /// # Errors
    /// If nothing listens there.
    pub async fn test_workload_api(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        if let Some(socket) = &self.spiffe_socket {
            WorkloadApiClient::connect(socket.clone()).await?;
        }
        Ok(())
    }
}
