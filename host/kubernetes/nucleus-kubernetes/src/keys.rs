//! Keeps the keys of the cluster's ServiceAccount tokens current. A copy in the data folder
//! lets pods authenticate after a restart while the API server is down.

use std::path::PathBuf;
use std::time::Duration;

use crate::services::Services;
use kgents_kubernetes_api::Client;

/// How often the keys are read, so that a withdrawn key is no longer trusted.
const EVERY: Duration = Duration::from_secs(300);
/// The minimum time between two reads, however many unknown keys callers present.
const PAUSE: Duration = Duration::from_secs(3);

pub(crate) struct Keys {
    /// Holds the issuer and the JWKS, as a JSON array.
    pub file: PathBuf,
}

impl Keys {
    /// Trusts the keys that the last process read, if there are any.
    pub fn restore(&self, services: &Services) {
        let Ok(bytes) = std::fs::read(&self.file) else {
            return;
        };
        let keys = serde_json::from_slice(&bytes).map_err(|error| error.to_string());
        if let Err(why) = keys.and_then(|keys| trust(services, &keys)) {
            tracing::warn!(why, "ignoring the stored keys of ServiceAccount tokens");
        }
    }

    /// Reads the keys once.
    pub async fn refresh(&self, client: &Client, services: &Services) -> Result<(), String> {
        let keys = kgents_kubernetes_api::token_issuer(client).await;
        let keys = keys.map_err(|error| error.message)?;
        trust(services, &keys)?;
        let text = serde_json::to_string(&keys).map_err(|error| error.to_string())?;
        let saved = kgents_config::templates::put_with_mode(&self.file, &text, 0o600);
        saved.map_err(|error| error.to_string())
    }

    /// Reads them periodically, and when a token names an unknown key.
    pub async fn keep_current(&self, client: &Client, services: &Services) {
        loop {
            tokio::time::sleep(PAUSE).await;
            match self.refresh(client, services).await {
                Ok(()) => {
                    let unknown = services.service_accounts.unknown_key();
                    let _ = tokio::time::timeout(EVERY, unknown).await;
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
