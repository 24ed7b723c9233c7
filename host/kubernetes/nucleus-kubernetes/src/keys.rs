//! Keeps the keys of the cluster's ServiceAccount tokens current. A stored copy
//! lets pods authenticate after a restart while the API server is down.

use std::time::Duration;

use crate::services::Services;
use kgents_kubernetes_api::Client;
use kgents_storage_api::Documents;

/// Holds the issuer and the JWKS, as a JSON array.
const FILE: &str = "identity/kubernetes-keys.json";
/// How often the keys are read, so that a withdrawn key is no longer trusted.
const EVERY: Duration = Duration::from_secs(300);
/// The minimum time between two reads, however many unknown keys callers present.
const PAUSE: Duration = Duration::from_secs(3);

pub(crate) struct Keys {
    pub documents: Documents,
}

impl Keys {
    /// Trusts the keys that the last process read, and returns whether it now has any.
    pub fn restore(&self, services: &Services) -> bool {
        let Some(read) = self.documents.read(FILE).transpose() else {
            return false;
        };
        let keys = read.and_then(|bytes| Ok(serde_json::from_slice::<(String, String)>(&bytes)?));
        let trusted = keys
            .map_err(|error| error.to_string())
            .and_then(|keys| trust(services, &keys));
        if let Err(why) = &trusted {
            tracing::warn!(%why, "ignoring the stored keys of ServiceAccount tokens");
        }
        trusted.is_ok()
    }

    /// Reads the keys once.
    pub async fn refresh(&self, client: &Client, services: &Services) -> Result<(), String> {
        let keys = kgents_kubernetes_api::token_issuer(client).await;
        let keys = keys.map_err(|error| error.message)?;
        trust(services, &keys)?;
        let text = serde_json::to_string(&keys).map_err(|error| error.to_string())?;
        let documents = self.documents.clone();
        let saved = tokio::task::spawn_blocking(move || documents.write(FILE, text.as_bytes()));
        let saved = saved.await.map_err(|error| error.to_string())?;
        saved.map_err(|error| format!("cannot write `{}`: {error}", self.documents.place(FILE)))
    }

    /// Reads them periodically, and when a token names an unknown key.
    pub async fn refresh_loop(&self, client: &Client, services: &Services) {
        loop {
            services.clock.sleep(PAUSE).await;
            match self.refresh(client, services).await {
                Ok(()) => {
                    let unknown = services.service_accounts.unknown_key();
                    services.clock.timeout(EVERY, unknown).await;
                }
                Err(why) => tracing::warn!(why, "keeping the known keys of ServiceAccount tokens"),
            }
        }
    }
}

fn trust(services: &Services, (issuer, jwks): &(String, String)) -> Result<(), String> {
    let trust_domain = services.authority.trust_domain();
    let accounts = &services.service_accounts;
    accounts.trust(issuer, jwks.as_bytes(), trust_domain)
}
