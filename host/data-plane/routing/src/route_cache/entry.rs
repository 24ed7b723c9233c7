//! A route cache entry, as stored and as served.

use super::key::Key;
use super::quantized::QuantizedVector;
use super::size::Size;
use super::texts::Words;
use kgents_directory::Agent;
use kgents_engine::deciders::router::Alternative;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use smol_str::SmolStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Maximum number of cached alternatives; the router returns no more.
const ALTERNATIVES_MAX: usize = 5;
/// Inline capacity for the text; most questions fit.
const TEXT_BYTES_USUAL: usize = 96;

/// The stage that a cached decision came from. Conversation decisions are never cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Basis {
    /// A choice among agents that share a name.
    Exact,
    /// A similar cached text. Such entries stay out of the similarity index, since chains of
    /// similar texts would drift.
    Similar,
    /// The classifier.
    Classifier,
    /// The search.
    Search,
}

/// A decision in its cacheable form.
#[derive(Clone, Debug, PartialEq)]
pub struct Decided {
    /// The originally chosen agent, before any redirect to a successor.
    pub agent: SmolStr,
    /// Its cluster.
    pub cluster: SmolStr,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
    /// The stage that decided.
    pub basis: Basis,
    /// Best first; at most five are kept.
    pub alternatives: SmallVec<Next, ALTERNATIVES_MAX>,
    /// Probability that any agent handles the request, 0.0 to 1.0.
    pub in_scope: f32,
    /// Whether lexical search alone decided, without an encoder or a model. Then only an agent that
    /// shares a word with the question can change the decision.
    pub by_words_alone: bool,
    /// The name of the encoder that was used, as responses report it.
    pub encoder: Option<Arc<str>>,
}

/// A cached alternative.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Next {
    /// The agent's name.
    pub agent: SmolStr,
    /// Its cluster.
    pub cluster: SmolStr,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
}

impl From<&Alternative> for Next {
    fn from(one: &Alternative) -> Self {
        Self {
            agent: SmolStr::new(&one.agent),
            cluster: SmolStr::new(&one.cluster),
            confidence: one.confidence,
        }
    }
}

impl From<&Next> for Alternative {
    fn from(one: &Next) -> Self {
        Self {
            agent: one.agent.as_str().to_owned(),
            cluster: one.cluster.as_str().to_owned(),
            confidence: one.confidence,
        }
    }
}

/// A valid cache hit.
#[derive(Clone, Debug)]
pub struct CacheHit {
    /// The agent to route to: the chosen one, or its successor.
    pub agent: Arc<Agent>,
    /// The name of the deprecated agent that `agent` replaces. The caller's access to the
    /// successor has not been checked.
    pub instead_of: Option<String>,
    pub(super) entry: Arc<Entry>,
}

impl CacheHit {
    /// The cached decision.
    pub fn decided(&self) -> &Decided {
        &self.entry.decided
    }

    /// The normalised text of the cached question.
    pub fn text(&self) -> &str {
        self.entry.text()
    }
}

impl Decided {
    /// Returns the decision if it names an agent and all its probabilities are from 0.0 to 1.0.
    pub(super) fn checked(mut self) -> Option<Self> {
        let is_probability = |p: f32| (0.0..=1.0).contains(&p);
        self.alternatives.truncate(ALTERNATIVES_MAX);
        let fits = !self.agent.is_empty()
            && is_probability(self.confidence)
            && is_probability(self.in_scope)
            && self
                .alternatives
                .iter()
                .all(|a| is_probability(a.confidence));
        fits.then_some(self)
    }

    /// How far the chosen agent is ahead of the next one, 0.0 to 1.0.
    pub(super) fn margin(&self) -> f32 {
        let confidences = self.alternatives.iter().map(|next| next.confidence);
        (self.confidence - confidences.fold(0.0, f32::max)).max(0.0)
    }

    /// Whether an agent is the chosen one or an alternative.
    pub(super) fn names(&self, agent: &str) -> bool {
        self.agent == agent || self.alternatives.iter().any(|next| next.agent == agent)
    }

    /// Whether the entry belongs in the similarity index.
    pub(super) fn is_indexable(&self) -> bool {
        self.basis != Basis::Similar
    }
}

/// A cached decision with the data to validate it. It is a single allocation, because in a full
/// cache each extra one costs a CPU cache miss on insert, read and eviction.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) decided: Decided,
    /// UTF-8.
    text: SmallVec<u8, TEXT_BYTES_USUAL>,
    /// The question's significant words, computed at the first registry change.
    words: OnceLock<Words>,
    /// See [`Entry::direction`].
    direction: OnceLock<Option<Box<(QuantizedVector, f32)>>>,
    /// The registry size at the time of the decision.
    pub(super) size: Size,
    /// The last step of the change log at which the entry was valid.
    step: AtomicU64,
}

impl Entry {
    pub(super) fn new(decided: Decided, key: &Key, (step, size): (u64, Size)) -> Self {
        Self {
            decided,
            text: SmallVec::from(key.text().as_bytes()),
            words: OnceLock::new(),
            direction: OnceLock::new(),
            size,
            step: AtomicU64::new(step),
        }
    }

    /// The normalised text of the question.
    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.text).unwrap_or_default()
    }

    pub(super) fn words(&self) -> &Words {
        self.words.get_or_init(|| Words::of_question(self.text()))
    }

    /// The question's unit vector, and its cosine with the nearest text of the chosen agent;
    /// `None` without an encoder or a known word. Computed at most once.
    pub(super) fn direction(
        &self,
        compute: impl FnOnce() -> Option<(QuantizedVector, f32)>,
    ) -> Option<&(QuantizedVector, f32)> {
        let known = self.direction.get_or_init(|| compute().map(Box::new));
        known.as_deref()
    }

    pub(super) fn step(&self) -> u64 {
        self.step.load(Ordering::Relaxed)
    }

    /// Records that the entry is valid at `step`.
    pub(super) fn mark_valid(&self, step: u64) {
        self.step.fetch_max(step, Ordering::Relaxed);
    }
}
