//! Routing overrides for exact texts: agents that feedback or example files exclude, and agents
//! they assign. Texts are compared after normalising case, spaces and outer punctuation.

use std::collections::HashMap;

/// Words, each with the agents that are left out for them.
pub type LeftOut = HashMap<Box<str>, Vec<Box<str>>>;

/// What a caller said last of some words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Own {
    /// The caller, a SPIFFE id.
    pub who: Box<str>,
    /// Whose the question is, if that was said.
    pub agent: Option<Box<str>>,
    /// Who was wrong for it, if that was said.
    pub instead_of: Option<Box<str>>,
}

/// Words for which an agent is left out, and words that are one agent's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Agents that feedback or example files exclude, by text.
    pub refuted: LeftOut,
    /// Those of them that stand in operators' files.
    pub by_files: LeftOut,
    /// Examples of operators' files, each with the only agent that they are for.
    pub settled: HashMap<Box<str>, Box<str>>,
    /// Words of feedback, each with what its callers said.
    pub own: HashMap<Box<str>, Vec<Own>>,
}

impl Overrides {
    /// Whether `agent` is left out for a question; `text` as
    /// [`kgents_search::words::normalise`] has it.
    pub fn rejects(&self, text: &str, agent: &str) -> bool {
        self.of(text).iter().any(|name| **name == *agent)
    }

    /// The agent that operators' files give a question to, if that is one alone.
    pub fn settled(&self, text: &str) -> Option<&str> {
        self.settled.get(text).map(|agent| &**agent)
    }

    /// What a caller, a SPIFFE id, said of a question by the last feedback on it.
    pub fn own(&self, text: &str, caller: &str) -> Option<&Own> {
        let mut all = self.own.get(text)?.iter();
        all.find(|own| *own.who == *caller)
    }

    /// The agents that are left out for a question.
    pub fn of(&self, text: &str) -> &[Box<str>] {
        self.refuted.get(text).map_or(&[], Vec::as_slice)
    }

    /// The agents that operators' files leave out for a question, whatever callers say.
    pub fn by_files(&self, text: &str) -> &[Box<str>] {
        self.by_files.get(text).map_or(&[], Vec::as_slice)
    }

    /// Whether some agent is left out for a question.
    pub fn has(&self, text: &str) -> bool {
        self.refuted.contains_key(text)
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
