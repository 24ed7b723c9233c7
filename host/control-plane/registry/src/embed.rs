//! Embeds texts with the configured encoder. Embeddings are cached by content, so a restart
//! does not recompute them.

use super::encode::{Encode, EncodeError, Remote};
use crate::metrics::EncoderMetrics;
use kgents_directory::{Embeddings, QueryEmbedding};
use kgents_encoder::{Embedding, Quantized, Whitening};
use kgents_records::store::{self, Store};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The batch size of the local encoder, which takes one core less than a second. Registration
/// never waits for more texts than this.
pub(super) const LOCAL_BATCH: usize = 64;
/// The texts that are embedded locally under one lock. They fill about one forward pass.
const TEXTS_PER_LOCK: usize = 10;
/// The timeout of a background request to an endpoint, enough for a full batch on a slow CPU.
pub(super) const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// The degradation reason before an endpoint's first response.
const NOT_YET: &str = "the encoder has not responded yet";
/// The degradation reason after a failed request.
const DOWN: &str = "the encoder is failing";

/// The optional encoder and its embedding cache.
#[derive(Clone)]
pub struct Embedder {
    encoder: Option<Arc<dyn Encode>>,
    store: Arc<Store>,
    /// Held while a few card texts are embedded locally, so that registrations use at most one core
    /// and leave the others to queries.
    cpu_lock: Arc<Mutex<()>>,
    state: Arc<State>,
}

/// The encoder's failure state.
#[derive(Default)]
struct State {
    /// Whether the last request failed. Only changes are logged.
    is_down: AtomicBool,
    /// Texts that it refused, by digest; they stay without a vector until they are tried again.
    refused: Mutex<HashSet<Digest>>,
    /// Whether a corrupt cached vector was found. Only the first is logged.
    is_damaged: AtomicBool,
    metrics: EncoderMetrics,
}

type Digest = [u8; 32];

impl Embedder {
    /// Creates an embedder. Without an encoder, routing uses lexical search only.
    pub fn new(encoder: Option<Arc<dyn Encode>>, store: Arc<Store>) -> Self {
        Self {
            encoder,
            store,
            cpu_lock: Arc::default(),
            state: Arc::default(),
        }
    }

    /// Returns the encoder's name; `None` if there is none, or an endpoint has not responded yet.
    pub fn name(&self) -> Option<&str> {
        self.encoder.as_ref()?.name()
    }

    /// Whether an encoder is configured, even if it has not responded yet.
    pub fn is_configured(&self) -> bool {
        self.encoder.is_some()
    }

    /// Returns why the encoder is unavailable, as in [`QueryEmbedding::degraded`]; `None` if it
    /// works or is not configured.
    pub fn failure(&self) -> Option<&'static str> {
        if self.encoder.as_ref()?.name().is_none() {
            return Some(NOT_YET);
        }
        self.state.is_down.load(Ordering::Relaxed).then_some(DOWN)
    }

    /// Returns the error of an installed model that has failed, unless it works again. Blocks.
    pub fn model_error(&self) -> Option<EncodeError> {
        let encoder = self.encoder.as_ref()?;
        if encoder.remote().is_some() || !self.state.is_down.load(Ordering::Relaxed) {
            return None;
        }
        self.record_outcome(encoder.encode(&["name"])).err()
    }

    /// Returns the encoder's metrics.
    pub fn metrics(&self) -> &EncoderMetrics {
        &self.state.metrics
    }

    /// Embeds a query. Takes milliseconds of CPU, or blocks up to the endpoint's timeout. An
    /// endpoint that has never responded is skipped: no card has its vectors yet, and the
    /// backfill keeps trying it.
    pub fn question(&self, text: &str) -> QueryEmbedding {
        let Some(encoder) = &self.encoder else {
            return QueryEmbedding::default();
        };
        if encoder.name().is_none() {
            return QueryEmbedding {
                vector: None,
                degraded: Some(NOT_YET),
            };
        }
        match self.record_outcome(encoder.encode_question(text)) {
            Ok(mut vectors) => QueryEmbedding {
                vector: vectors.pop(),
                degraded: None,
            },
            Err(error) => QueryEmbedding {
                vector: None,
                degraded: Some(error.note()),
            },
        }
    }

    /// Returns one vector per text, omitting texts that an endpoint rejects; empty if the encoder
    /// is missing or fails. Blocks while uncached texts are embedded, so keep it off the request
    /// path.
    pub fn embed(&self, texts: &[String]) -> Vec<Quantized> {
        self.prepare(texts, Duration::MAX);
        self.cached(texts).unwrap_or_default()
    }

    /// Deletes the cached vectors of these texts. Blocks.
    ///
    /// # Errors
    /// When the cache cannot be written.
    pub fn forget<'a>(&self, texts: impl Iterator<Item = &'a str>) -> Result<(), store::Error> {
        let Some(name) = self.name() else {
            return Ok(());
        };
        let digests: Vec<Digest> = texts.map(|text| digest(name, text)).collect();
        self.store.remove_vectors(&digests)
    }

    /// Whether any of these texts still needs to be embedded.
    pub fn has_unembedded(&self, texts: &[String]) -> bool {
        !self.unknown(texts).is_empty()
    }

    /// Embeds and caches texts. Stops early if a remote encoder fails or exceeds `limit` in total.
    pub(super) fn prepare(&self, texts: &[String], limit: Duration) {
        let started = Instant::now();
        if self.ensure_name(limit.min(BACKGROUND_TIMEOUT)).is_err() {
            return;
        }
        let remote = self.remote();
        let size = remote.map_or(LOCAL_BATCH, |remote| remote.batch.max(1));
        for texts in self.unknown(texts).chunks(size) {
            let remaining = limit.saturating_sub(started.elapsed());
            let is_late = remote.is_some() && remaining.is_zero();
            if is_late || self.make(texts, remaining.min(BACKGROUND_TIMEOUT)).is_err() {
                return;
            }
        }
    }

    /// Ensures that the encoder's name is known, by sending a test request if necessary.
    pub(super) fn ensure_name(&self, limit: Duration) -> Result<(), EncodeError> {
        match &self.encoder {
            Some(encoder) if encoder.name().is_none() => self
                .record_outcome(encoder.encode_within(&["name"], limit))
                .map(drop),
            _ => Ok(()),
        }
    }

    /// Returns the encoder's limits, if it is remote.
    pub(super) fn remote(&self) -> Option<Remote> {
        self.encoder.as_ref()?.remote()
    }

    /// Returns the distinct texts that are neither cached nor rejected.
    pub(super) fn unknown<'a>(&self, texts: &'a [String]) -> Vec<&'a str> {
        let Some(name) = self.name() else {
            return Vec::new();
        };
        let mut seen = HashSet::new();
        let is_unknown = |text: &&String| {
            let digest = digest(name, text);
            seen.insert(digest)
                && self.cached_vector(&digest).is_none()
                && !self.state.refused.lock().contains(&digest)
        };
        let unknown = texts.iter().filter(is_unknown);
        unknown.map(String::as_str).collect()
    }

    /// Embeds and caches one batch. `limit` is the timeout for a remote encoder.
    pub(super) fn make(&self, texts: &[&str], limit: Duration) -> Result<(), EncodeError> {
        let Some(encoder) = self.encoder.as_deref() else {
            return Ok(());
        };
        if encoder.remote().is_none() {
            return texts
                .chunks(TEXTS_PER_LOCK)
                .try_for_each(|texts| self.compute(encoder, texts));
        }
        let vectors = self.record_outcome(encoder.encode_within(texts, limit))?;
        let vectors: Vec<Quantized> = vectors.iter().map(Embedding::quantised).collect();
        self.cache_vectors(texts, &vectors);
        Ok(())
    }

    /// Whether the encoder accepts a trivial text. If not, the key or the settings are wrong.
    pub(super) fn accepts_test_text(&self) -> bool {
        let encoder = self.encoder.as_ref();
        let accepts = encoder
            .is_some_and(|encoder| encoder.encode_within(&["name"], BACKGROUND_TIMEOUT).is_ok());
        if !accepts && !self.state.is_down.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the encoder rejects every text; check `key_file`, `model` and `dimensions`"
            );
        }
        accepts
    }

    /// Whether the encoder has refused one of these texts.
    pub(super) fn has_refused(&self, mut texts: impl Iterator<Item = String>) -> bool {
        let refused = self.state.refused.lock();
        let name = self.name().unwrap_or_default();
        !refused.is_empty() && texts.any(|text| refused.contains(&digest(name, &text)))
    }

    /// Allows rejected texts to be sent again.
    pub(super) fn forget_refusals(&self) {
        self.state.refused.lock().clear();
    }

    /// Skips a rejected text until [`Embedder::forget_refusals`].
    pub(super) fn mark_refused(&self, text: &str) {
        if let Some(name) = self.name() {
            self.state.refused.lock().insert(digest(name, text));
        }
    }

    /// Embeds and caches card texts locally. Checks the cache again under the lock, because
    /// the registry and the trainer embed the same texts.
    fn compute(&self, encoder: &dyn Encode, texts: &[&str]) -> Result<(), EncodeError> {
        let cpu_lock = self.cpu_lock.lock();
        let name = self.name().unwrap_or_default();
        let mut missing = texts.to_vec();
        missing.retain(|text| self.cached_vector(&digest(name, text)).is_none());
        if missing.is_empty() {
            return Ok(());
        }
        let result = self
            .record_outcome(encoder.encode(&missing))
            .and_then(|vectors| {
                if vectors.len() != missing.len() {
                    return Err(EncodeError::Answer("the wrong number of vectors"));
                }
                let vectors: Vec<Quantized> = vectors.iter().map(Embedding::quantised).collect();
                self.cache_vectors(&missing, &vectors);
                Ok(())
            });
        MutexGuard::unlock_fair(cpu_lock);
        result
    }

    /// Reads a vector from the cache. A corrupt one counts as a miss, so it is recomputed.
    fn cached_vector(&self, digest: &Digest) -> Option<Quantized> {
        let bytes = self.store.vector(digest).ok().flatten()?;
        let vector = Quantized::from_bytes(&bytes);
        if let Err(error) = &vector
            && !self.state.is_damaged.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                %error,
                "cached embeddings are corrupt; recomputing them from the cards"
            );
        }
        vector.ok()
    }

    fn cache_vectors(&self, texts: &[&str], vectors: &[Quantized]) {
        let name = self.name().unwrap_or_default();
        let rows: Vec<_> = texts
            .iter()
            .zip(vectors)
            .map(|(text, vector)| (digest(name, text), vector.to_bytes().to_vec()))
            .collect();
        self.store.put_vectors(&rows);
    }

    /// Counts failures, and logs when the encoder starts failing or recovers.
    fn record_outcome<T>(&self, outcome: Result<T, EncodeError>) -> Result<T, EncodeError> {
        match &outcome {
            Ok(_) => {
                if self.state.is_down.swap(false, Ordering::Relaxed) {
                    tracing::info!("the encoder has recovered");
                }
            }
            Err(error) => {
                self.state.metrics.failed(error.code());
                // A rejected text does not mean that the encoder is down.
                let is_down = !matches!(error, EncodeError::Input(_));
                if is_down && !self.state.is_down.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        code = error.code(),
                        %error,
                        "routing by lexical search only until the encoder recovers"
                    );
                }
            }
        }
        outcome
    }
}

/// Computes the cache key of a text for the named encoder.
pub(super) fn digest(name: &str, text: &str) -> Digest {
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    context.update(name.as_bytes());
    context.update(&[0]);
    context.update(text.as_bytes());
    let mut out = [0; 32];
    out.copy_from_slice(context.finish().as_ref());
    out
}

impl Embeddings for Embedder {
    /// Returns the cached vectors, omitting rejected texts; `None` if any other text is missing.
    fn cached(&self, texts: &[String]) -> Option<Vec<Quantized>> {
        if self.encoder.is_none() || texts.is_empty() {
            return Some(Vec::new());
        }
        let name = self.name()?;
        let mut vectors = Vec::with_capacity(texts.len());
        for text in texts {
            let digest = digest(name, text);
            if let Some(vector) = self.cached_vector(&digest) {
                vectors.push(vector);
            } else if !self.state.refused.lock().contains(&digest) {
                return None;
            }
        }
        Some(vectors)
    }

    /// See [`Encode::whitening`].
    fn whitening(&self) -> Option<Arc<Whitening>> {
        self.encoder.as_ref()?.whitening()
    }
}
