//! Routing overrides for exact texts: agents that feedback or example files exclude, and agents
//! they assign. Texts are compared after normalising case, spaces and outer punctuation.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;

/// Words, each with the agents that are left out for them.
pub type LeftOut = HashMap<Box<str>, Vec<Box<str>>>;

/// What a caller said last of some words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Own {
    /// The caller, a SPIFFE id.
    pub who: Box<str>,
    /// Whose the question is, if that was said.
    pub agent: Option<Box<str>>,
    /// Who was wrong for it, if that was said.
    pub instead_of: Option<Box<str>>,
}

/// Words for which an agent is left out, and words that are one agent's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overrides {
    /// Agents that feedback or example files exclude, by text.
    pub refuted: LeftOut,
    /// Those of them that stand in operators' files.
    pub by_files: LeftOut,
    /// Examples of operators' files, each with the only agent that they are for.
    pub settled: HashMap<Box<str>, Box<str>>,
    /// Words of feedback, each with what its callers said.
    pub own: HashMap<Box<str>, Vec<Own>>,
    /// Whether the keys are digests of the texts.
    pub is_hashed: bool,
}

fn digest(text: &str) -> Box<str> {
    hex::encode(Sha256::digest(text)).into()
}

impl Overrides {
    /// The same without the texts, which are callers' words, for sidecars.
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
        match self.is_hashed && !by_text.is_empty() {
            true => by_text.get(&digest(text)),
            false => by_text.get(text),
        }
    }

    /// Whether `agent` is left out for a question; `text` as
    /// [`kgents_search::words::normalise`] has it.
    pub fn rejects(&self, text: &str, agent: &str) -> bool {
        self.of(text).iter().any(|name| **name == *agent)
    }

    /// The agent that operators' files give a question to, if that is one alone.
    pub fn settled(&self, text: &str) -> Option<&str> {
        self.find(&self.settled, text).map(|agent| &**agent)
    }

    /// What a caller, a SPIFFE id, said of a question by the last feedback on it.
    pub fn own(&self, text: &str, caller: &str) -> Option<&Own> {
        let mut all = self.find(&self.own, text)?.iter();
        all.find(|own| *own.who == *caller)
    }

    /// The agents that are left out for a question.
    pub fn of(&self, text: &str) -> &[Box<str>] {
        self.find(&self.refuted, text).map_or(&[], Vec::as_slice)
    }

    /// The agents that operators' files leave out for a question, whatever callers say.
    pub fn by_files(&self, text: &str) -> &[Box<str>] {
        self.find(&self.by_files, text).map_or(&[], Vec::as_slice)
    }

    /// Whether some agent is left out for a question.
    pub fn has(&self, text: &str) -> bool {
        self.find(&self.refuted, text).is_some()
    }

    /// Number of questions for which some agent is left out.
    pub fn len(&self) -> usize {
        self.refuted.len()
    }

    /// Whether there is no such question.
    pub fn is_empty(&self) -> bool {
        self.refuted.is_empty()
    }
}
