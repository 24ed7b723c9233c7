//! The sentence encoder for training. Vectors are stored by content, so each text is encoded
//! once, even across restarts.

use kgents_classifier_training::{Sentences, TrainingSet};
use kgents_encoder::{DIMENSIONS, Quantized};
use kgents_registry::registry::Embedder;
use std::sync::atomic::{AtomicBool, Ordering};

/// Texts that are encoded and kept in one step: between two of them a stop is
/// noticed.
const BATCH_SIZE: usize = 32;

/// The registry's encoder and what it has kept.
pub struct Stored<'a> {
    embedder: &'a Embedder,
    name: String,
    stop: &'a AtomicBool,
}

impl<'a> Stored<'a> {
    /// None where there is no encoder. Encodes nothing more once `stop` is set.
    pub fn of(embedder: &'a Embedder, stop: &'a AtomicBool) -> Option<Self> {
        let name = embedder.name()?.to_owned();
        Some(Self {
            embedder,
            name,
            stop,
        })
    }

    /// Whether the encoder has to be asked for something to learn this lesson, which may
    /// take long; `background` is what a training asks for beside its lines.
    pub fn needs_encoding(&self, lesson: &TrainingSet, background: &[String]) -> bool {
        let lines = lesson.lines.iter().map(|line| line.text.clone());
        let lines: Vec<String> = lines.collect();
        self.embedder.lacks(&lines) || self.embedder.lacks(background)
    }

    /// Encodes and keeps what is new in a lesson, many texts in one step. Gives
    /// the number of lines that have no vector by then, because the encoder fails.
    pub fn prepare(&self, lesson: &TrainingSet) -> usize {
        let texts: Vec<&str> = lesson.lines.iter().map(|line| &*line.text).collect();
        self.keep(&texts)
    }

    fn keep(&self, texts: &[&str]) -> usize {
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
        vectors.first().map(numbers)
    }

    fn expect(&self, texts: &[&str]) {
        self.keep(texts);
    }
}

/// A kept vector as numbers.
fn numbers(of: &Quantized) -> Vec<f32> {
    let values = of.values.iter();
    values.map(|value| f32::from(*value) * of.scale).collect()
}
