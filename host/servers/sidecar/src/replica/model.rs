//! The replicated routing model. It is loaded with the first question that needs it, so a
//! sidecar whose agent calls by name does not pay for it.

use super::{Agents, Changes};
use arc_swap::ArcSwap;
use kgents_classifier::{Classifier, Table};
use kgents_engine::Router;
use kgents_peer::items::{self, ModelItem, ModelState};
use kgents_routing::model::{self, ModelSource, Overrides, TrainedModel};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub struct Model {
    router: Router,
    current: ArcSwap<Version>,
    state: ArcSwap<ModelState>,
    /// `ModelState::revision` in the replica's revisions.
    revision: AtomicU64,
    overrides: ArcSwap<Overrides>,
}

#[derive(Default)]
struct Version {
    tables: Option<Arc<[u8]>>,
    embeddings: Option<Arc<[u8]>>,
    loaded: OnceLock<Option<Arc<TrainedModel>>>,
}

impl Model {
    pub(super) fn new(router: Router) -> Self {
        Self {
            router,
            current: ArcSwap::default(),
            state: ArcSwap::default(),
            revision: 0.into(),
            overrides: ArcSwap::default(),
        }
    }

    pub(super) fn apply(&self, changes: &Changes<'_>, agents: &Agents) -> anyhow::Result<()> {
        let tables = changes.bytes(items::MODEL);
        let embeddings = changes.bytes(items::MODEL_EMBEDDINGS);
        if tables.is_some() || embeddings.is_some() {
            let before = self.current.load_full();
            let version = Version {
                tables: tables.map_or_else(|| before.tables.clone(), |bytes| bytes.map(Arc::from)),
                embeddings: embeddings
                    .map_or_else(|| before.embeddings.clone(), |bytes| bytes.map(Arc::from)),
                loaded: OnceLock::new(),
            };
            // If routing is in use, load the model now so that no request waits for it.
            if before.loaded.get().is_some() {
                self.loaded(&version);
            }
            self.current.store(Arc::new(version));
        }
        if let Some(overrides) = changes.json(items::OVERRIDES)? {
            self.overrides.store(Arc::new(overrides));
        }
        if let Some(state) = changes.json(items::MODEL_STATE)? {
            self.state.store(Arc::new(state));
        }
        self.revision.store(
            agents.revision_known_at(self.state.load().revision),
            Ordering::Relaxed,
        );
        Ok(())
    }

    fn loaded(&self, version: &Version) -> Option<Arc<TrainedModel>> {
        let load = || {
            let loaded = self.load(version.tables.as_ref()?, version.embeddings.as_ref()?);
            loaded.inspect_err(|error| tracing::error!(%error, "cannot load the routing model; routing by search alone")).ok()
        };
        version.loaded.get_or_init(load).clone()
    }

    fn load(&self, tables: &[u8], embeddings: &[u8]) -> anyhow::Result<Arc<TrainedModel>> {
        let ModelItem {
            tables,
            report,
            number,
            base,
        } = postcard::from_bytes(tables)?;
        let router = model::load(&self.router, &tables)?;
        let classifier = Classifier {
            table: Table::shipped()?,
            tuned: postcard::from_bytes(embeddings)?,
            tables,
            report: serde_json::from_str(&report)?,
        };
        Ok(Arc::new(TrainedModel::new(
            Arc::new(classifier),
            router,
            (number, 0),
            base.into(),
            Duration::ZERO,
        )))
    }
}

impl ModelSource for Model {
    fn trained_model(&self) -> Option<Arc<TrainedModel>> {
        let model = self.loaded(&self.current.load())?;
        model
            .revision
            .store(self.revision.load(Ordering::Relaxed), Ordering::Relaxed);
        Some(model)
    }

    fn rejections(&self) -> Arc<Overrides> {
        self.overrides.load_full()
    }

    fn feedback_digest(&self) -> Arc<[u8; 32]> {
        Arc::new(self.state.load().says)
    }

    fn is_settled(&self) -> bool {
        self.state.load().is_settled
    }
}
