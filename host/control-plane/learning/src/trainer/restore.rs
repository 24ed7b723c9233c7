//! Activates the stored model at a start, and keeps the stored model up to date.

use super::Shared;
use crate::sources::Sources;
use crate::stored_model::Header;
use kgents_classifier_training::Classifier;
use kgents_routing::model::{TrainedModel, load};
use kgents_types::{Failure, FailureKind};
use std::io;
use std::sync::Arc;
use std::time::Duration;

impl Shared {
    /// Activates the stored model, or removes it if it does not fit. Blocks.
    pub(super) fn restore(&self) {
        if let Err(error) = self.try_restore() {
            tracing::warn!(%error, "cannot use the stored routing model; training a new one");
            self.clear_stored();
        }
    }

    fn try_restore(&self) -> io::Result<()> {
        let Some(stored) = &self.stored else {
            return Ok(());
        };
        let Some((header, classifier)) = stored.load()? else {
            return Ok(());
        };
        if classifier.report.encoder.as_deref() != self.registry.embedder().name() {
            return Err(io::Error::other(
                "the sentence encoder is another one, or is unavailable",
            ));
        }
        let (directory, files, feedback) = self.inputs();
        if let Some(misfit) = header
            .sources
            .misfit(&Sources::of(&directory, &files, &feedback))
        {
            return Err(io::Error::other(misfit));
        }
        let router = load(&self.router, &classifier.tables).map_err(io::Error::other)?;
        tracing::info!(
            version = classifier.report.version,
            "routing model restored"
        );
        let revision = header.sources.revision(&directory);
        let base = header.base.as_str().into();
        let model = TrainedModel::new(
            Arc::new(classifier),
            router,
            (1, revision),
            base,
            Duration::ZERO,
        );
        self.trained_model.store(Some(Arc::new(model)));
        *self.restored.lock() = Some(header);
        Ok(())
    }

    /// Stores a model. A failure costs only a training after the next start, so it is logged.
    pub(super) fn store(&self, header: Header, classifier: &Classifier) {
        let Some(stored) = &self.stored else { return };
        if let Err(error) = stored.save(header, classifier, &self.feedback) {
            tracing::warn!(%error, "cannot store the routing model; the next start trains it again");
            self.clear_stored();
        }
    }

    pub(super) fn clear_stored(&self) {
        if let Some(Err(error)) = self.stored.as_ref().map(|stored| stored.clear()) {
            tracing::warn!(%error, "cannot remove the stored routing model");
        }
    }

    /// Removes the stored model if it was trained on deleted feedback.
    pub(super) fn purge_stored(&self) -> Result<(), Failure> {
        let Some(stored) = &self.stored else {
            return Ok(());
        };
        stored.purge(&self.feedback).map_err(|error| {
            tracing::error!(%error, "cannot remove the stored routing model");
            let message = "the feedback is deleted, but the stored routing model cannot be removed";
            Failure::new(FailureKind::Unavailable, message)
                .hint("run `kgents check`; the next training or start removes the model")
        })
    }
}
