//! Caches the embeddings of recent requests, so that identical concurrent requests cost one
//! encoder call. This also covers requests that the route cache cannot coalesce, because no
//! agent fits or the encoder is slow.

use super::RoutingInput;
use crate::route_cache::Scope;
use kgents_exchange::ports::Catalog;
use std::convert::Infallible;

/// Questions whose vectors are kept, of 2 to 50 KB each with their token vectors.
const QUESTIONS: usize = 256;

/// By scope too: how soon an answer comes tells nobody what others have asked.
pub(super) struct EmbeddingCache(
    quick_cache::sync::Cache<(Scope, String), kgents_directory::QueryEmbedding>,
);

impl Default for EmbeddingCache {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(QUESTIONS))
    }
}

impl EmbeddingCache {
    pub(super) fn clear(&self) {
        self.0.clear();
    }

    /// What the encoder makes of a question. Waits for who is asking it the same.
    pub(super) fn of(
        &self,
        asked: &RoutingInput,
        evidence: &dyn Catalog,
    ) -> kgents_directory::QueryEmbedding {
        if asked.key.is_none() || !evidence.has_encoder() {
            return evidence.question(&asked.text);
        }
        let key = (asked.scope, asked.text.clone());
        let encode = || Ok::<_, Infallible>(evidence.question(&asked.text));
        let Ok(sentence) = self.0.get_or_insert_with(&key, encode);
        // Those who waited have the failure; who comes next tries again.
        if sentence.degraded.is_some() {
            self.0.remove(&key);
        }
        sentence
    }
}
