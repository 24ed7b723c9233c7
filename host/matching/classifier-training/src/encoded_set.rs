//! A training set, tokenized and embedded.

use std::collections::HashMap;
use std::sync::Arc;

use kgents_classifier::Error;
use kgents_classifier::Table;
use kgents_classifier::Tuned;
use kgents_classifier::bag::Bag;
use kgents_classifier::simd;
use kgents_classifier::tables::{Examples, Vectors, WORDS_DIMENSIONS};

use crate::ports::Sentences;
use crate::training_set::TrainingSet;

/// Maximum dimensions of a sentence vector, which is the router's limit.
const DIMENSIONS_MAX: usize = 4_096;

/// A training set with its precomputed tokens and embeddings.
#[derive(Debug)]
pub(crate) struct EncodedSet {
    /// Lines are sorted by route.
    pub(crate) training_set: TrainingSet,
    /// One per line.
    pub(crate) bags: Vec<Bag>,
    /// Lines whose text occurs in several routes, by line index.
    pub(crate) shared: HashMap<usize, Arc<Shared>>,
    /// Each line's embedding from the built-in, untuned table.
    pub(crate) plain: Examples,
    pub(crate) sentences: Option<SentenceVectors>,
}

/// A text that occurs in several routes. It is trained with soft targets, because otherwise
/// the route trained last would win it.
#[derive(Debug, PartialEq)]
pub(crate) struct Shared {
    /// Index of the first line with this text.
    pub(crate) first: usize,
    /// Each route that has the text, with the total weight of its matching lines.
    pub(crate) routes: Vec<(usize, f32)>,
}

/// The sentence embeddings of the lines.
#[derive(Debug)]
pub(crate) struct SentenceVectors {
    pub(crate) encoder: String,
    pub(crate) dimensions: usize,
    /// One per line; zeros for one that could not be encoded.
    pub(crate) lines: Examples,
}

impl EncodedSet {
    /// Encodes a training set, reusing the encodings in `known`.
    pub(crate) fn new(
        training_set: TrainingSet,
        table: &Table,
        encoder: Option<&dyn Sentences>,
        known: Option<&EncodedSet>,
    ) -> Result<EncodedSet, Error> {
        let training_set = training_set.ordered()?;
        let known_lines = known.map(|known| known.training_set.lines.as_slice());
        let places: HashMap<&str, usize> = known_lines
            .unwrap_or_default()
            .iter()
            .enumerate()
            .map(|(at, line)| (line.text.as_str(), at))
            .collect();
        let place = |text: &str| places.get(text).copied();
        let mut bags = Vec::with_capacity(training_set.lines.len());
        let mut plain = Examples::default();
        for line in &training_set.lines {
            let known = known.zip(place(&line.text));
            let bag = known.and_then(|(known, at)| known.bags.get(at).cloned());
            let bag = bag.unwrap_or_else(|| Bag::of(&line.text, table.pieces()));
            let is_known =
                known.is_some_and(|(known, at)| plain.copy(&known.plain, at, WORDS_DIMENSIONS));
            if !is_known {
                plain.push(&table.vector(&bag));
            }
            bags.push(bag);
        }
        let known = known.and_then(|known| known.sentences.as_ref());
        let sentences = match encoder {
            Some(encoder) => embedded(&training_set, encoder, |text| known.zip(place(text)))?,
            None => None,
        };
        Ok(EncodedSet {
            shared: shared(&training_set, &bags),
            training_set,
            bags,
            plain,
            sentences,
        })
    }

    /// Returns a line's vectors for scoring, with its sentence vector if requested and present.
    pub(crate) fn question(
        &self,
        at: usize,
        tuned: &Tuned,
        with_sentence: bool,
    ) -> Option<Vectors> {
        let sentence = || {
            let embedded = self.sentences.as_ref().filter(|_| with_sentence)?;
            let mut vector = embedded.lines.vector(at, embedded.dimensions)?;
            simd::unit(&mut vector);
            vector.iter().any(|x| *x != 0.0).then_some(vector)
        };
        Some(Vectors {
            words: tuned.vector(self.bags.get(at)?),
            plain: self.plain.vector(at, WORDS_DIMENSIONS).map(|mut plain| {
                simd::unit(&mut plain);
                plain
            })?,
            sentence: sentence(),
        })
    }

    /// Whether the sentence encoder reads languages that the static one does not.
    pub(crate) fn is_multilingual(&self) -> bool {
        let sentences = self.sentences.as_ref();
        sentences.is_some_and(|embedded| embedded.encoder == kgents_encoder::MULTILINGUAL.name)
    }

    /// Whether both routes belong to the same agent in any cluster. The router sums their shares.
    pub(crate) fn is_same_agent(&self, one: usize, other: usize) -> bool {
        let agent = |at: usize| self.training_set.routes.get(at).map(|route| &route.agent);
        agent(one).is_some() && agent(one) == agent(other)
    }
}

/// Finds the lines whose text occurs in several routes. Lines must be sorted by route.
fn shared(training_set: &TrainingSet, bags: &[Bag]) -> HashMap<usize, Arc<Shared>> {
    let mut alike: HashMap<&Bag, Vec<usize>> = HashMap::with_capacity(bags.len());
    for (at, bag) in bags.iter().enumerate() {
        alike.entry(bag).or_default().push(at);
    }
    let mut shared = HashMap::new();
    for lines in alike.into_values().filter(|lines| lines.len() > 1) {
        let mut routes: Vec<(usize, f32)> = Vec::new();
        for line in lines.iter().filter_map(|at| training_set.lines.get(*at)) {
            match routes.last_mut() {
                Some((route, weight)) if *route == line.route as usize => *weight += line.weight,
                _ => routes.push((line.route as usize, line.weight)),
            }
        }
        let first = lines.first().copied().unwrap_or_default();
        if routes.len() > 1 {
            let of_all = Arc::new(Shared { first, routes });
            shared.extend(lines.into_iter().map(|at| (at, Arc::clone(&of_all))));
        }
    }
    shared
}

/// Returns a text's normalized sentence vector, or `None` if it is missing or all zeros.
pub(crate) fn encoded(encoder: &dyn Sentences, text: &str) -> Result<Option<Vec<f32>>, Error> {
    let Some(mut vector) = encoder.encode(text) else {
        return Ok(None);
    };
    let dimensions = encoder.dimensions();
    if vector.len() != dimensions {
        return Err(Error::Sentences {
            encoder: encoder.name().to_owned(),
            problem: format!(
                "returned a vector of {} dimensions instead of {dimensions}",
                vector.len()
            ),
        });
    }
    simd::unit(&mut vector);
    Ok(vector.iter().any(|x| *x != 0.0).then_some(vector))
}

/// Embeds all lines. Returns `None` if more than half fail, because the head would then score
/// routes that it was not trained on.
fn embedded<'a>(
    training_set: &TrainingSet,
    encoder: &dyn Sentences,
    known: impl Fn(&str) -> Option<(&'a SentenceVectors, usize)>,
) -> Result<Option<SentenceVectors>, Error> {
    let dimensions = encoder.dimensions();
    if !(1..=DIMENSIONS_MAX).contains(&dimensions) {
        return Err(Error::Sentences {
            encoder: encoder.name().to_owned(),
            problem: format!("has {dimensions} dimensions; expected 1 to {DIMENSIONS_MAX}"),
        });
    }
    let zeros = vec![0.0; dimensions];
    let mut lines = Examples::default();
    let mut missing = 0;
    for line in &training_set.lines {
        let known = known(&line.text).filter(|(known, at)| known.lines.is_any(*at, dimensions));
        if known.is_some_and(|(known, at)| lines.copy(&known.lines, at, dimensions)) {
            continue;
        }
        let vector = encoded(encoder, &line.text)?;
        missing += usize::from(vector.is_none());
        lines.push(vector.as_ref().unwrap_or(&zeros));
    }
    let most_are_missing = 2 * missing > training_set.lines.len();
    Ok((!most_are_missing).then(|| SentenceVectors {
        encoder: encoder.name().to_owned(),
        dimensions,
        lines,
    }))
}
