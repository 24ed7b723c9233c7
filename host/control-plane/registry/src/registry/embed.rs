//! Embeds texts with the configured encoder. Embeddings are cached by content, so a restart
//! does not recompute them.

use super::encode::{Encode, EncodeError, Remote};
use crate::metrics::EncoderMetrics;
use kgents_directory::{Embeddings, QueryEmbedding};
use kgents_encoder::{Embedding, Quantized, Whitening};
use kgents_store::store::Store;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Texts of cards that this process embeds in one go, which takes a core less than a
/// second. Nobody waits for more than these.
pub(super) const AT_ONCE: usize = 64;
/// How long one request to an endpoint may take that nobody waits for: many texts on
/// a small processor.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// What a question is told before an endpoint's first answer.
const NOT_YET: &str = "the encoder has not responded yet";
/// What it is told where the last answer was a failure.
const DOWN: &str = "the encoder is failing";

/// The encoder, if there is one, and where its work is kept.
#[derive(Clone)]
pub struct Embedder {
    encoder: Option<Arc<dyn Encode>>,
    store: Arc<Store>,
    /// Held for one text of a card: however many are registered at once, they
    /// take turns on one core and leave the others to questions.
    turn: Arc<Mutex<()>>,
    state: Arc<State>,
}

/// How it goes with the encoder.
#[derive(Default)]
struct State {
    /// Whether its last answer was a failure, which is said once.
    is_down: AtomicBool,
    /// Texts that it refused, by digest; they stay without a vector until they are tried again.
    refused: Mutex<HashSet<Digest>>,
    /// Whether a kept vector was damaged, which is said once.
    is_damaged: AtomicBool,
    metrics: EncoderMetrics,
}

type Digest = [u8; 32];

impl Embedder {
    /// Without an encoder nothing is embedded, and words alone decide.
    pub fn new(encoder: Option<Arc<dyn Encode>>, store: Arc<Store>) -> Self {
        Self {
            encoder,
            store,
            turn: Arc::default(),
            state: Arc::default(),
        }
    }

    /// Name of the encoder; `None` when words alone decide, which they do as well
    /// as long as an endpoint has never answered.
    pub fn name(&self) -> Option<&str> {
        self.encoder.as_ref()?.name()
    }

    /// Whether there is an encoder, be it that it has not answered yet.
    pub fn is_there(&self) -> bool {
        self.encoder.is_some()
    }

    /// Why it gives no vectors as far as is known, as [`QueryEmbedding::degraded`] says it; none where
    /// there is no encoder.
    pub fn failure(&self) -> Option<&'static str> {
        if self.encoder.as_ref()?.name().is_none() {
            return Some(NOT_YET);
        }
        self.state.is_down.load(Ordering::Relaxed).then_some(DOWN)
    }

    /// What is counted of the encoder.
    pub fn metrics(&self) -> &EncoderMetrics {
        &self.state.metrics
    }

    /// The vector of a question; takes milliseconds of a core, or waits for an
    /// endpoint as long as is configured. One that has never answered is not asked:
    /// no card has vectors of it, and the background asks until it does.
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

    /// Vectors of texts, from the store where they are known: as many as there are
    /// texts, or none where there is no encoder or it fails; a text that an endpoint
    /// refuses has none either. One that is not known takes milliseconds of a core,
    /// or a request to the endpoint together with others: for who is in no hurry.
    pub fn embed(&self, texts: &[String]) -> Vec<Quantized> {
        self.prepare(texts, Duration::MAX);
        self.cached(texts).unwrap_or_default()
    }

    /// Whether an encoder is there that still has to be asked for some of these texts.
    pub fn lacks(&self, texts: &[String]) -> bool {
        !self.unknown(texts).is_empty()
    }

    /// Makes vectors of texts known, unless the encoder is remote and fails or needs
    /// more than `limit` for all together.
    pub(super) fn prepare(&self, texts: &[String], limit: Duration) {
        let begun = Instant::now();
        if self.has_name(limit.min(PATIENCE)).is_err() {
            return;
        }
        let remote = self.remote();
        let size = remote.map_or(AT_ONCE, |remote| remote.batch.max(1));
        for texts in self.unknown(texts).chunks(size) {
            let left = limit.saturating_sub(begun.elapsed());
            let is_late = remote.is_some() && left.is_zero();
            if is_late || self.make(texts, left.min(PATIENCE)).is_err() {
                return;
            }
        }
    }

    /// Sees to it that the encoder's name is known, which takes an answer of an
    /// endpoint that has not given one yet.
    ///
    /// # Errors
    /// When it does not answer.
    pub(super) fn has_name(&self, limit: Duration) -> Result<(), EncodeError> {
        match &self.encoder {
            Some(encoder) if encoder.name().is_none() => self
                .record_outcome(encoder.encode_within(&["name"], limit))
                .map(drop),
            _ => Ok(()),
        }
    }

    /// How the encoder is to be treated, if it is remote.
    pub(super) fn remote(&self) -> Option<Remote> {
        self.encoder.as_ref()?.remote()
    }

    /// Those texts, each once, whose vectors are neither known nor refused.
    pub(super) fn unknown<'a>(&self, texts: &'a [String]) -> Vec<&'a str> {
        let Some(name) = self.name() else {
            return Vec::new();
        };
        let mut seen = HashSet::new();
        let is_unknown = |text: &&String| {
            let digest = digest(name, text);
            seen.insert(digest)
                && self.known(&digest).is_none()
                && !self.state.refused.lock().contains(&digest)
        };
        let unknown = texts.iter().filter(is_unknown);
        unknown.map(String::as_str).collect()
    }

    /// Makes and keeps the vectors of these texts; a remote encoder gets so long.
    ///
    /// # Errors
    /// When the encoder fails.
    pub(super) fn make(&self, texts: &[&str], limit: Duration) -> Result<(), EncodeError> {
        let Some(encoder) = self.encoder.as_deref() else {
            return Ok(());
        };
        if encoder.remote().is_none() {
            return texts
                .iter()
                .try_for_each(|text| self.compute(encoder, text));
        }
        let vectors = self.record_outcome(encoder.encode_within(texts, limit))?;
        let vectors: Vec<Quantized> = vectors.iter().map(Embedding::quantised).collect();
        self.keep(texts, &vectors);
        Ok(())
    }

    /// Whether the encoder takes a harmless text. If not, it refuses the key or the settings.
    pub(super) fn accepts_test_text(&self) -> bool {
        let encoder = self.encoder.as_ref();
        let takes =
            encoder.is_some_and(|encoder| encoder.encode_within(&["name"], PATIENCE).is_ok());
        if !takes && !self.state.is_down.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "the encoder rejects every text; check `key_file`, `model` and `dimensions`"
            );
        }
        takes
    }

    /// Whether the encoder has refused one of these texts.
    pub(super) fn has_refused(&self, mut texts: impl Iterator<Item = String>) -> bool {
        let (refused, name) = (self.state.refused.lock(), self.name().unwrap_or_default());
        !refused.is_empty() && texts.any(|text| refused.contains(&digest(name, &text)))
    }

    /// Has the refused texts asked for again.
    pub(super) fn forget_refusals(&self) {
        self.state.refused.lock().clear();
    }

    /// Notes that a text is not asked for until [`Embedder::forget_refusals`].
    pub(super) fn give_up(&self, text: &str) {
        if let Some(name) = self.name() {
            self.state.refused.lock().insert(digest(name, text));
        }
    }

    /// Makes and keeps the vector of one text of a card, in turn with others: the registry
    /// and the trainer go through the same texts, and one of them may have made it.
    fn compute(&self, encoder: &dyn Encode, text: &str) -> Result<(), EncodeError> {
        let turn = self.turn.lock();
        let known = self.known(&digest(self.name().unwrap_or_default(), text));
        let made = match known {
            Some(_) => Ok(()),
            None => encoder.encode(&[text]).and_then(|vectors| {
                let vector = vectors.first().ok_or(EncodeError::Answer("no vector"))?;
                self.keep(&[text], &[vector.quantised()]);
                Ok(())
            }),
        };
        MutexGuard::unlock_fair(turn);
        made
    }

    /// What is kept, unless it is damaged: then it is made anew from the text.
    fn known(&self, digest: &Digest) -> Option<Quantized> {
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

    fn keep(&self, texts: &[&str], vectors: &[Quantized]) {
        let name = self.name().unwrap_or_default();
        let rows: Vec<_> = texts
            .iter()
            .zip(vectors)
            .map(|(text, vector)| (digest(name, text), vector.to_bytes().to_vec()))
            .collect();
        self.store.put_vectors(&rows);
    }

    /// Counts a failure, and says once that the encoder fails and once that it
    /// works again.
    fn record_outcome<T>(&self, outcome: Result<T, EncodeError>) -> Result<T, EncodeError> {
        match &outcome {
            Ok(_) => {
                if self.state.is_down.swap(false, Ordering::Relaxed) {
                    tracing::info!("the encoder has recovered");
                }
            }
            Err(error) => {
                self.state.metrics.failed(error.code());
                // A text that is refused says nothing of the encoder.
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

/// Digest of a text under the encoder of this name.
fn digest(name: &str, text: &str) -> Digest {
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    context.update(name.as_bytes());
    context.update(&[0]);
    context.update(text.as_bytes());
    let mut out = [0; 32];
    out.copy_from_slice(context.finish().as_ref());
    out
}

impl Embeddings for Embedder {
    /// Vectors that are made already, without those of texts that an endpoint refuses.
    /// `None` when one is missing.
    fn cached(&self, texts: &[String]) -> Option<Vec<Quantized>> {
        if self.encoder.is_none() || texts.is_empty() {
            return Some(Vec::new());
        }
        let name = self.name()?;
        let mut vectors = Vec::with_capacity(texts.len());
        for text in texts {
            let digest = digest(name, text);
            if let Some(vector) = self.known(&digest) {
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
