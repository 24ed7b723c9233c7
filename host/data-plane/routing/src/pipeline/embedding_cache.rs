//! Caches the embeddings of recent requests, so that identical concurrent requests cost one
//! encoder call. This also covers requests that the route cache cannot coalesce, because no
//! agent fits or the encoder is slow.

use super::RoutingInput;
use crate::route_cache::Scope;
use kgents_ports::Catalog;
use std::convert::Infallible;

/// Number of cached embeddings. Each takes 2 to 50 KB with its token vectors.
const QUESTIONS: usize = 256;

/// Keyed by scope as well as text, so that timing does not reveal other callers' questions.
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

    /// Returns a question's embedding, waiting for an identical request in flight.
    pub(super) fn of(
        &self,
        input: &RoutingInput,
        catalog: &dyn Catalog,
    ) -> kgents_directory::QueryEmbedding {
        if input.key.is_none() || !catalog.has_encoder() {
            return catalog.question(&input.text);
        }
        let key = (input.scope, input.text.clone());
        let encode = || Ok::<_, Infallible>(catalog.question(&input.text));
        let Ok(sentence) = self.0.get_or_insert_with(&key, encode);
        // Do not cache a failure: the waiters share it, and the next request retries.
        if sentence.degraded.is_some() {
            self.0.remove(&key);
        }
        sentence
    }
}
