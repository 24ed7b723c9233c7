//! Keeps the keys of the cluster's ServiceAccount tokens current. A copy in the data folder
//! lets pods authenticate after a restart while the API server is away.

use std::path::PathBuf;
use std::time::Duration;

use kgents_kubernetes_api::Client;
use kgents_nucleus::nucleus::Nucleus;

/// How often the keys are read, so that a withdrawn one stops counting.
const EVERY: Duration = Duration::from_secs(300);
/// The least time between two readings, whatever tokens callers send.
const PAUSE: Duration = Duration::from_secs(3);

pub(crate) struct Keys {
    /// Holds the issuer and the JWKS, as a JSON array.
    pub file: PathBuf,
}

impl Keys {
    /// Trusts the keys that the last process read, if there are any.
    pub fn restore(&self, nucleus: &Nucleus) {
        let Ok(bytes) = std::fs::read(&self.file) else {
            return;
        };
        let keys = serde_json::from_slice(&bytes).map_err(|error| error.to_string());
        if let Err(why) = keys.and_then(|keys| trust(nucleus, &keys)) {
            tracing::warn!(why, "ignoring the stored keys of ServiceAccount tokens");
        }
    }

    /// Reads the keys once.
    pub async fn refresh(&self, client: &Client, nucleus: &Nucleus) -> Result<(), String> {
        let keys = kgents_kubernetes_api::token_issuer(client).await;
        let keys = keys.map_err(|error| error.message)?;
        trust(nucleus, &keys)?;
        let text = serde_json::to_string(&keys).map_err(|error| error.to_string())?;
        let saved = kgents_config::templates::put_with_mode(&self.file, &text, 0o600);
        saved.map_err(|error| error.to_string())
    }

    /// Reads them periodically, and when a token names an unknown key.
    pub async fn keep_current(&self, client: &Client, nucleus: &Nucleus) {
        loop {
            tokio::time::sleep(PAUSE).await;
            match self.refresh(client, nucleus).await {
                Ok(()) => {
                    let unknown = nucleus.service_accounts.unknown_key();
                    let _ = tokio::time::timeout(EVERY, unknown).await;
                }
                Err(why) => tracing::warn!(why, "keeping the known keys of ServiceAccount tokens"),
            }
        }
    }
}

fn trust(nucleus: &Nucleus, (issuer, jwks): &(String, String)) -> Result<(), String> {
    let trust_domain = nucleus.authority.trust_domain();
    let accounts = &nucleus.service_accounts;
    accounts.trust(issuer, jwks.as_bytes(), trust_domain)
}
