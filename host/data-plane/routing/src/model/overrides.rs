//! Routing overrides for exact texts: agents that feedback or example files exclude, and agents
//! they assign. Texts are compared after normalising case, spaces and outer punctuation.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;

/// Excluded agents, by normalised text.
pub type ExcludedAgents = HashMap<Box<str>, Vec<Box<str>>>;

/// A caller's latest feedback on one text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Own {
    /// The caller, a SPIFFE id.
    pub who: Box<str>,
    /// The agent that should have answered, if the feedback names one.
    pub agent: Option<Box<str>>,
    /// The agent that was wrong, if the feedback says so.
    pub instead_of: Option<Box<str>>,
}

/// Exclusions and assignments of agents for exact texts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overrides {
    /// Agents that feedback or example files exclude, by text.
    pub refuted: ExcludedAgents,
    /// The subset of `refuted` that comes from operators' example files.
    pub by_files: ExcludedAgents,
    /// Texts that operators' example files assign to exactly one agent.
    pub settled: HashMap<Box<str>, Box<str>>,
    /// Each caller's latest feedback, by text.
    pub own: HashMap<Box<str>, Vec<Own>>,
    /// Whether the keys are digests of the texts.
    pub is_hashed: bool,
}

fn digest(text: &str) -> Box<str> {
    hex::encode(Sha256::digest(text)).into()
}

impl Overrides {
    /// Returns a copy keyed by digests, so that sidecars do not receive callers' texts.
    #[must_use]
    pub fn hashed(&self) -> Self {
        fn keyed<T: Clone>(by_text: &HashMap<Box<str>, T>) -> HashMap<Box<str>, T> {
            by_text
                .iter()
                .map(|(text, value)| (digest(text), value.clone()))
                .collect()
        }
        Self {
            refuted: keyed(&self.refuted),
            by_files: keyed(&self.by_files),
            settled: keyed(&self.settled),
            own: keyed(&self.own),
            is_hashed: true,
        }
    }

    fn find<'a, T>(&self, by_text: &'a HashMap<Box<str>, T>, text: &str) -> Option<&'a T> {
        if self.is_hashed && !by_text.is_empty() {
            by_text.get(&digest(text))
        } else {
            by_text.get(text)
        }
    }

    /// Whether `agent` is excluded for `text`, which [`kgents_search::words::normalise`] produced.
    pub fn rejects(&self, text: &str, agent: &str) -> bool {
        self.of(text).iter().any(|name| **name == *agent)
    }

    /// Returns the only agent that operators' example files assign `text` to, if there is one.
    pub fn settled(&self, text: &str) -> Option<&str> {
        self.find(&self.settled, text).map(|agent| &**agent)
    }

    /// Returns the latest feedback on `text` from `caller`, a SPIFFE id.
    pub fn own(&self, text: &str, caller: &str) -> Option<&Own> {
        let mut all = self.find(&self.own, text)?.iter();
        all.find(|own| *own.who == *caller)
    }

    /// Returns the agents that are excluded for `text`.
    pub fn of(&self, text: &str) -> &[Box<str>] {
        self.find(&self.refuted, text).map_or(&[], Vec::as_slice)
    }

    /// Returns the agents that operators' example files exclude for `text`, regardless of feedback.
    pub fn by_files(&self, text: &str) -> &[Box<str>] {
        self.find(&self.by_files, text).map_or(&[], Vec::as_slice)
    }

    /// Whether any agent is excluded for `text`.
    pub fn has(&self, text: &str) -> bool {
        self.find(&self.refuted, text).is_some()
    }

    /// Number of texts with an excluded agent.
    pub fn len(&self) -> usize {
        self.refuted.len()
    }

    /// Whether no text has an excluded agent.
    pub fn is_empty(&self) -> bool {
        self.refuted.is_empty()
    }
}
