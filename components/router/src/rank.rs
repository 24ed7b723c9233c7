//! Ranks the routes for a question with the model's heads.

use crate::confidence::bounded;
use crate::model::{Head, Model, Sentences};
use crate::quantized::{Quantized, Rows};
use crate::softmax;
use crate::top_k::best;

/// What a head's logits are multiplied with, so that unit vectors can make sharp
/// ones. Source: the WIT of `head`.
const HEAD_SCALE: f32 = 10.0;

/// Logits beyond this tell nothing more, and their sums stay numbers.
pub(crate) const LOGIT_MAX: f32 = 1e6;

/// Routes that count for an agent's share. A paraphrase needs half of all at least; one whose
/// agent has that only over more of them is left to the classifier.
const SHARES: usize = 4;

/// One question in the model's encoders: unit vectors, or all zeros for a text
/// without a known word.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Vectors {
    /// In the static encoder, tuned to the routes.
    pub words: Vec<f32>,
    /// In the static encoder as it is shipped.
    pub plain: Vec<f32>,
    /// In the sentence encoder; `None`: judged by words alone.
    pub sentence: Option<Vec<f32>>,
}

/// A route with how well it fits.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Ranked {
    /// Place in the tables' routes.
    pub route: u32,
    /// Unbounded in theory; here within a million.
    pub logit: f32,
    /// Softmax of the logits over all routes, 0.0 to 1.0.
    pub probability: f32,
}

/// A question whose vectors fit a model.
pub(crate) struct CheckedVectors<'a> {
    pub words: Quantized,
    pub plain: Quantized,
    pub sentence: Option<(&'a Sentences, Quantized)>,
}

/// What the heads make of a question.
pub(crate) struct Ranking<'a> {
    pub question: CheckedVectors<'a>,
    /// One per route.
    logits: Vec<f32>,
    /// Places of the best routes with their logits, best first; those of a share at least.
    best: Vec<(u32, f32)>,
}

impl Ranking<'_> {
    /// The best routes, as far as they were looked for.
    pub(crate) fn best(&self, limit: u32) -> &[(u32, f32)] {
        self.best.get(..limit as usize).unwrap_or(&self.best)
    }

    /// Each route's share of all.
    fn shares(&self) -> impl Fn(u32) -> f32 {
        let most = self.best.first().map_or(0.0, |(_, logit)| *logit);
        let mut weights = self.logits.clone();
        let total = softmax::weigh(&mut weights, most);
        move |route| {
            weights
                .get(route as usize)
                .map_or(0.0, |weight| weight / total)
        }
    }
}

impl Model {
    /// The best routes for a question, best first, ties by place; at most `limit`.
    /// Empty when a vector is not of the head's dimensions or not of finite numbers.
    #[must_use]
    pub fn rank(&self, vectors: &Vectors, limit: u32) -> Vec<Ranked> {
        let Some(ranking) = self.ranking(vectors, limit) else {
            return Vec::new();
        };
        let share = ranking.shares();
        let ranked = |&(route, logit): &(u32, f32)| Ranked {
            route,
            logit,
            probability: share(route),
        };
        ranking.best(limit).iter().map(ranked).collect()
    }

    /// The probability, 0.0 to 1.0, that a question goes to an agent in a cluster: what
    /// [`rank`](Self::rank) gives those of the four best routes that are its.
    #[must_use]
    pub fn share(&self, vectors: &Vectors, agent: (&str, &str)) -> f32 {
        self.share_in(self.ranking(vectors, 0).as_ref(), agent)
    }

    /// The same of a question that was ranked, or did not fit.
    pub(crate) fn share_in(&self, ranking: Option<&Ranking<'_>>, agent: (&str, &str)) -> f32 {
        let Some(ranking) = ranking else {
            return 0.0;
        };
        let is_its = |route: &u32| {
            let route = self.tables.routes.get(*route as usize);
            route.is_some_and(|route| (&*route.agent, &*route.cluster) == agent)
        };
        let best = ranking.best.iter().take(SHARES).map(|(route, _)| *route);
        let mut its = best.filter(is_its).peekable();
        if its.peek().is_none() {
            return 0.0;
        }
        bounded(its.map(ranking.shares()).sum(), 1.0)
    }

    /// With the best `limit` routes; none when the vectors are not this model's.
    pub(crate) fn ranking(&self, vectors: &Vectors, limit: u32) -> Option<Ranking<'_>> {
        let question = self.fitting(vectors)?;
        let logits = self.logits(&question);
        Some(Ranking {
            best: best(&logits, SHARES.max(limit as usize)),
            question,
            logits,
        })
    }

    /// The vectors, if they are this model's.
    pub(crate) fn fitting(&self, vectors: &Vectors) -> Option<CheckedVectors<'_>> {
        let words = fits(&self.tables.words, &vectors.words)?;
        let plain = fits(&self.tables.words, &vectors.plain)?;
        let sentence = match (&self.tables.sentences, &vectors.sentence) {
            (Some(sentences), Some(vector)) => Some((sentences, fits(&sentences.head, vector)?)),
            _ => None,
        };
        Some(CheckedVectors {
            words,
            plain,
            sentence,
        })
    }

    fn logits(&self, question: &CheckedVectors<'_>) -> Vec<f32> {
        let mut logits = logits(&self.tables.words, &self.words, &question.words);
        if let (Some((sentences, vector)), Some(rows)) = (&question.sentence, &self.sentences) {
            let full = self::logits(&sentences.head, rows, vector);
            for (logit, full) in logits.iter_mut().zip(full) {
                *logit = bounded(full + sentences.mix * *logit, LOGIT_MAX);
            }
        }
        logits
    }
}

/// One logit per route, within [`LOGIT_MAX`].
#[cfg_attr(target_family = "wasm", target_feature(enable = "simd128"))]
fn logits(head: &Head, rows: &Rows, question: &Quantized) -> Vec<f32> {
    let mut logits = rows.products(question);
    for (logit, bias) in logits.iter_mut().zip(&head.biases) {
        *logit = bounded(HEAD_SCALE * *logit + bias, LOGIT_MAX);
    }
    logits
}

/// The vector in whole steps, if it is the head's and of finite numbers.
fn fits(head: &Head, vector: &[f32]) -> Option<Quantized> {
    let fits = vector.len() == head.dimensions as usize;
    fits.then(|| Quantized::of(vector))?
}
