//! The routing context that the host passes with the evidence: the native form of the `contextual`
//! interface in `wit/router/router.wit`.

use crate::question::Step;

/// Two candidates of the search whose best skills have similar texts.
#[derive(Debug, Clone, PartialEq)]
pub struct Overlap {
    /// One agent's name.
    pub agent: String,
    /// The other agent's name.
    pub other: String,
    /// Cosine of the two skills' embeddings, -1.0 to 1.0.
    pub cosine: f32,
}

/// The context of a request. It affects no decision that is made without the search.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Context {
    /// Whether the last response of the conversation's agent asked the caller for something.
    pub has_asked: bool,
    /// Whether the text is in a language that the encoders cannot read.
    pub is_unreadable: bool,
    /// In any order. A pair that is not listed counts as dissimilar.
    pub overlaps: Vec<Overlap>,
}

impl Context {
    /// Returns the agents whose best skill has at least this cosine with that of `agent`.
    pub(crate) fn similar_to(&self, agent: &str, cosine_min: f32) -> Vec<&str> {
        let close = self
            .overlaps
            .iter()
            .filter(|pair| pair.cosine >= cosine_min);
        let others = close.filter_map(|pair| match pair {
            _ if pair.agent == agent => Some(pair.other.as_str()),
            _ if pair.other == agent => Some(pair.agent.as_str()),
            _ => None,
        });
        others.collect()
    }
}

/// A step, with the agents that an ambiguous request could be for.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// The decision, or the stage whose evidence is needed.
    pub step: Step,
    /// Best first. Empty unless several agents that do different things are close.
    pub ambiguous: Vec<String>,
}

impl From<Step> for Outcome {
    fn from(step: Step) -> Self {
        Self {
            step,
            ambiguous: Vec::new(),
        }
    }
}
