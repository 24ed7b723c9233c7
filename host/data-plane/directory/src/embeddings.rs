//! The embeddings that the search index is built from and queried with.

use kgents_encoder::{Embedding, Quantized, Whitening};
use std::sync::Arc;

/// The result of embedding a query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryEmbedding {
    /// Its vector; `None` without an encoder, and when the encoder failed.
    pub vector: Option<Embedding>,
    /// Why the encoder gave no vector, as a sentence for the caller. A routing decision made
    /// without the vector must not be cached.
    pub degraded: Option<&'static str>,
}

/// Supplies embeddings that are already computed. It never calls an encoder.
pub trait Embeddings {
    /// One vector per text, or `None` while any is missing. Empty without an encoder.
    fn cached(&self, texts: &[String]) -> Option<Vec<Quantized>>;

    /// The transform applied to the encoder's vectors before comparison, if any.
    fn whitening(&self) -> Option<Arc<Whitening>>;
}

/// No embeddings: agents are searched by keyword only.
pub struct KeywordsOnly;

impl Embeddings for KeywordsOnly {
    fn cached(&self, _texts: &[String]) -> Option<Vec<Quantized>> {
        Some(Vec::new())
    }

    fn whitening(&self) -> Option<Arc<Whitening>> {
        None
    }
}

/// Whether the named sentence encoder, or the static one if there is none, reads only English. An
/// embeddings endpoint is assumed to read every language.
pub fn reads_only_english(encoder: Option<&str>) -> bool {
    encoder.is_none_or(|name| name == kgents_encoder::ENGLISH.name)
}
