//! A route cache entry, as stored and as served.

use super::changes::Size;
use super::key::Key;
use super::quantized::QuantizedVector;
use super::texts::Words;
use kgents_directory::Agent;
use kgents_engine::deciders::router::Alternative;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use smol_str::SmolStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Alternatives that are remembered; the router gives no more.
const ALTERNATIVES_MAX: usize = 5;
/// Bytes that most questions fit into.
const TEXT_BYTES_USUAL: usize = 96;

/// What a decision rests on. One that rests on its conversation is not remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Basis {
    /// A name that several agents share, told apart.
    Exact,
    /// A decided text much like this one. Never itself what others are compared
    /// with: likeness of likeness would drift.
    Similar,
    /// The model.
    Classifier,
    /// The search.
    Search,
}

/// What was decided.
#[derive(Clone, Debug, PartialEq)]
pub struct Decided {
    /// The chosen agent, as it was chosen: before a successor took over from it.
    pub agent: SmolStr,
    /// Its cluster.
    pub cluster: SmolStr,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
    /// What it rests on.
    pub basis: Basis,
    /// Best first; the first five count.
    pub alternatives: SmallVec<[Next; ALTERNATIVES_MAX]>,
    /// Probability that anybody here does this, 0.0 to 1.0.
    pub in_scope: f32,
    /// Whether nothing but shared words could have led there: no encoder and no
    /// model was asked. Then an agent without a word of the question cannot alter it.
    pub by_words_alone: bool,
    /// The encoder whose vectors it rests on, by the name that answers tell.
    pub encoder: Option<Arc<str>>,
}

/// An alternative as it is remembered.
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

/// A remembered decision, found and still good.
#[derive(Clone, Debug)]
pub struct Served {
    /// The agent to take: the decided one, or its successor.
    pub agent: Arc<Agent>,
    /// The decided agent's name where it is deprecated and `agent` takes over from
    /// it. Whether the caller may be led to the successor was never asked.
    pub instead_of: Option<String>,
    pub(super) entry: Arc<Entry>,
}

impl Served {
    /// What was decided.
    pub fn decided(&self) -> &Decided {
        &self.entry.decided
    }

    /// The text that was decided, normalised.
    pub fn text(&self) -> &str {
        self.entry.text()
    }
}

impl Decided {
    /// Fit to be kept: probabilities are numbers from 0.0 to 1.0, and an agent is
    /// named.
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

    /// Whether others may be compared with it.
    pub(super) fn is_firm(&self) -> bool {
        self.basis != Basis::Similar
    }
}

/// A decision in memory, with what is needed to tell whether it still holds. It is one piece:
/// in a full memory each piece that is made, read or put out is a wait for RAM.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) decided: Decided,
    /// UTF-8.
    text: SmallVec<[u8; TEXT_BYTES_USUAL]>,
    /// The question's words that tell something, once an agent has changed.
    words: OnceLock<Words>,
    /// See [`Entry::direction`].
    direction: OnceLock<Option<Box<(QuantizedVector, f32)>>>,
    /// How large the fleet was when it was decided.
    pub(super) size: Size,
    /// The last step of the changes at which it was known to hold.
    step: AtomicU64,
}

impl Entry {
    pub(super) fn new(decided: Decided, key: &Key, (step, size): (u64, Size)) -> Self {
        Self {
            decided,
            text: SmallVec::from_slice(key.text().as_bytes()),
            words: OnceLock::new(),
            direction: OnceLock::new(),
            size,
            step: AtomicU64::new(step),
        }
    }

    /// The text that was decided, normalised.
    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.text).unwrap_or_default()
    }

    pub(super) fn words(&self) -> &Words {
        self.words.get_or_init(|| Words::of_question(self.text()))
    }

    /// The question's direction, and its cosine with the nearest text of the decided agent;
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

    /// It was found to hold at this step.
    pub(super) fn holds_at(&self, step: u64) {
        self.step.fetch_max(step, Ordering::Relaxed);
    }
}
