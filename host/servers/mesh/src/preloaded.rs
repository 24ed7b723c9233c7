//! Holds the parts of a mesh that are slow to load or compute. A standby loads them
//! before its election, since all calls wait while a new leader starts.

use std::sync::Arc;
use std::time::Duration;

use kgents_config::Config;
use kgents_engine::Deciders;
use kgents_nucleus::builtin_agents;
use kgents_records::store::Store;
use kgents_registry::{CardVectors, Encode, EncodeError};
use kgents_storage_backend::State;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use crate::deciders;
use crate::preflight::Preflight;
use crate::settings::encoder;
use crate::settings::prepared::Prepared;

/// How often a standby looks for new cards.
const EMBED_EVERY: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(60);

pub(crate) struct Preloaded {
    /// The embedded deciders.
    pub deciders: Deciders,
    /// Replaces them.
    pub decider_loader: Arc<deciders::Loader>,
    /// The installed sentence encoder, if the mesh uses it.
    model: Option<Arc<dyn Encode>>,
    vectors: Arc<Mutex<CardVectors>>,
}

impl Preloaded {
    /// Loads the deciders. Blocks.
    pub fn load(state: &State) -> anyhow::Result<Self> {
        let deciders = deciders::built_in()?;
        Ok(Self {
            decider_loader: deciders::Loader::new(deciders.clone(), state),
            deciders,
            model: None,
            vectors: Arc::new(Mutex::new(CardVectors::with_built_in(
                &builtin_agents::cards()?,
            ))),
        })
    }

    /// Loads the installed sentence encoder, unless mesh.yaml names an endpoint. Blocks.
    pub fn load_model(&mut self, config: &Config) {
        if config.mesh.encoder.is_none() {
            self.model = encoder::installed(config);
        }
    }

    /// The encoder for a leader's configuration, which may have changed since [`Self::load_model`].
    pub fn encoder(&self, config: &Config, prepared: &Prepared) -> Option<Arc<dyn Encode>> {
        let known = prepared.endpoint.clone().or_else(|| self.model.clone());
        known.or_else(|| encoder::installed(config))
    }

    /// Keeps the vectors of the stored cards current, until the future is dropped.
    pub fn embed_cards(
        &self,
        state: &State,
        preflight: Arc<Preflight>,
    ) -> impl Future<Output = ()> + use<> {
        let store = store(state).map(Arc::new);
        let model = self.model.clone();
        let vectors = Arc::clone(&self.vectors);
        async move {
            let Some(store) = store else {
                return;
            };
            loop {
                let mut delay = EMBED_EVERY;
                if let Some(encoder) = preflight.endpoint().or_else(|| model.clone())
                    && let Err(error) = embed_missing(&store, &encoder, &vectors).await
                {
                    let error = format!("{error:#}");
                    tracing::warn!(error, "cannot embed the cards before this replica leads");
                    delay = RETRY_DELAY;
                }
                tokio::time::sleep(delay).await;
            }
        }
    }

    /// Gives a new leader's cache the vectors that the replica made as a standby. Blocks.
    pub fn store_vectors(&self, state: &State) {
        if let Some(store) = store(state)
            && let Err(error) = self.vectors.lock().move_to(&store)
        {
            tracing::warn!(%error, "cannot keep the cards' vectors, so they are made again");
        }
    }
}

fn store(state: &State) -> Option<Store> {
    Some(Store::in_database(state.tables()?, state.data_dir()))
}

/// Embeds in batches, between which the task can end. No lock is held during a batch.
async fn embed_missing(
    store: &Arc<Store>,
    encoder: &Arc<dyn Encode>,
    vectors: &Arc<Mutex<CardVectors>>,
) -> anyhow::Result<()> {
    let store = Arc::clone(store);
    let synced = Arc::clone(vectors);
    spawn_blocking(move || synced.lock().sync(&store)).await??;
    let embed = |texts: Vec<String>| {
        let encoder = Arc::clone(encoder);
        spawn_blocking(move || CardVectors::embed(&*encoder, &texts))
    };
    if encoder.name().is_none() {
        // An endpoint's name includes the dimensions of its first response.
        embed(vec!["name".to_owned()]).await??;
    }
    let batches = vectors.lock().missing(&**encoder);
    let mut result = Ok(());
    for texts in batches {
        match embed(texts.clone()).await? {
            Ok(embedded) => vectors.lock().add(&**encoder, &texts, embedded),
            // One refused text must not hold back the other batches.
            Err(error @ EncodeError::Input(_)) => result = Err(error),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(result?)
}
