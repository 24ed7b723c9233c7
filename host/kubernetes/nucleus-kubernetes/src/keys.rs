//! Keeps the keys of the cluster's ServiceAccount tokens current. A stored copy
//! lets pods authenticate after a restart while the API server is down.

use std::io;
use std::time::Duration;

use crate::services::Services;
use kgents_kubernetes_api::Client;
use kgents_storage_api::Documents;
use kgents_types::error_chain;

/// Holds the issuer and the JWKS, as a JSON array.
const FILE: &str = "identity/kubernetes-keys.json";
/// How often the keys are read, so that a withdrawn key is no longer trusted.
const EVERY: Duration = Duration::from_secs(300);
/// The minimum time between two reads, however many unknown keys callers present.
const PAUSE: Duration = Duration::from_secs(3);

/// Why the keys cannot be read, trusted or stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}", .0.message)]
    ApiServer(kgents_kubernetes_api::Error),
    #[error(transparent)]
    Keys(#[from] kgents_identity::KeysError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot write `{place}`")]
    Write {
        place: String,
        #[source]
        source: io::Error,
    },
}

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
            .map_err(Error::Io)
            .and_then(|keys| trust(services, &keys));
        if let Err(error) = &trusted {
            tracing::warn!(why = %error_chain(error), "ignoring the stored keys of ServiceAccount tokens");
        }
        trusted.is_ok()
    }

    /// Reads the keys once.
    pub async fn refresh(&self, client: &Client, services: &Services) -> Result<(), Error> {
        let keys = kgents_kubernetes_api::token_issuer(client).await;
        let keys = keys.map_err(Error::ApiServer)?;
        trust(services, &keys)?;
        let text = serde_json::to_string(&keys).map_err(io::Error::from)?;
        let documents = self.documents.clone();
        let saved = tokio::task::spawn_blocking(move || documents.write(FILE, text.as_bytes()));
        let saved = saved.await.map_err(io::Error::other)?;
        saved.map_err(|source| Error::Write {
            place: self.documents.place(FILE),
            source,
        })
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
                Err(error) => tracing::warn!(
                    why = error_chain(&error),
                    "keeping the known keys of ServiceAccount tokens"
                ),
            }
        }
    }
}

fn trust(services: &Services, (issuer, jwks): &(String, String)) -> Result<(), Error> {
    let trust_domain = services.authority.trust_domain();
    let accounts = &services.service_accounts;
    Ok(accounts.trust(issuer, jwks.as_bytes(), trust_domain)?)
}
