//! The sentence encoder for training. Vectors are stored by content, so each text is encoded
//! once, even across restarts.

use kgents_classifier_training::{Sentences, TrainingSet};
use kgents_encoder::{DIMENSIONS, Quantized};
use kgents_registry::Embedder;
use std::sync::atomic::{AtomicBool, Ordering};

/// Texts encoded and stored per batch. A stop request is checked between batches.
const BATCH_SIZE: usize = 32;

/// The registry's encoder with its stored vectors.
pub struct Stored<'a> {
    embedder: &'a Embedder,
    name: String,
    stop: &'a AtomicBool,
}

impl<'a> Stored<'a> {
    /// Returns `None` if there is no encoder. Encoding ends once `stop` is set.
    pub fn of(embedder: &'a Embedder, stop: &'a AtomicBool) -> Option<Self> {
        let name = embedder.name()?.to_owned();
        Some(Self {
            embedder,
            name,
            stop,
        })
    }

    /// Whether any line or `background` text has no stored vector yet, so that training may be slow.
    pub fn needs_encoding(&self, training_set: &TrainingSet, background: &[String]) -> bool {
        let lines = training_set.lines.iter().map(|line| line.text.clone());
        let lines: Vec<String> = lines.collect();
        self.embedder.has_unembedded(&lines) || self.embedder.has_unembedded(background)
    }

    /// Encodes and stores the set's new lines in batches. Returns how many still lack a vector
    /// because the encoder failed.
    pub fn prepare(&self, training_set: &TrainingSet) -> usize {
        let texts: Vec<&str> = training_set.lines.iter().map(|line| &*line.text).collect();
        self.encode_and_store(&texts)
    }

    fn encode_and_store(&self, texts: &[&str]) -> usize {
        let mut missing = 0;
        for texts in texts.chunks(BATCH_SIZE) {
            if self.stop.load(Ordering::Relaxed) {
                return missing;
            }
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            let known = self.embedder.embed(&texts).len();
            missing += texts.len().saturating_sub(known);
        }
        missing
    }
}

impl Sentences for Stored<'_> {
    fn name(&self) -> &str {
        &self.name
    }

    fn dimensions(&self) -> usize {
        DIMENSIONS
    }

    fn encode(&self, text: &str) -> Option<Vec<f32>> {
        if self.stop.load(Ordering::Relaxed) {
            return None;
        }
        let vectors = self.embedder.embed(&[text.to_owned()]);
        vectors.first().map(dequantize)
    }

    fn expect(&self, texts: &[&str]) {
        self.encode_and_store(texts);
    }
}

/// Dequantizes a stored vector.
fn dequantize(of: &Quantized) -> Vec<f32> {
    let values = of.values.iter();
    values.map(|value| f32::from(*value) * of.scale).collect()
}
