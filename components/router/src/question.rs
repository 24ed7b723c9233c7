//! Inputs and outputs: the native form of the records in `wit/router/router.wit`.

use crate::classify::Classified;
use crate::sort::ordered;
use std::cmp::Ordering;

/// Most alternatives in one decision. Source: the WIT of [`Decision`].
pub const ALTERNATIVES_MAX: usize = 5;

/// A routing request.
#[derive(Debug, Clone, PartialEq)]
pub struct Question {
    /// The request text; may be empty when `target` is given.
    pub text: String,
    /// The agent named by the caller, if any.
    pub target: Option<String>,
    /// Smallest calibrated probability, 0.0 to 1.0, that is accepted.
    pub accept: f32,
}

/// A routing stage: one kind of evidence that the host can gather.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rung {
    /// Agents whose name, alias or skill id is exactly the target or text.
    Exact,
    /// The agent that a rule routes this request to.
    Rule,
    /// The agent that last answered in this conversation.
    Conversation,
    /// An earlier decision on the same text for the same caller.
    Cache,
    /// An earlier decision on a similar text for the same caller.
    Similar,
    /// The result of the classifier trained on the cards.
    Classifier,
    /// Lexical and vector scores of the agents' skills.
    Search,
    /// The agent configured for unmatched requests.
    Fallback,
}

/// An agent found by exact name, alias or skill id, or by an operator's example.
#[derive(Debug, Clone, PartialEq)]
pub struct Named {
    /// The agent's name.
    pub agent: String,
    /// The cluster it lives in.
    pub cluster: String,
    /// `name`, `example`, `alias` or `skill`; anything else ranks below these.
    pub via: String,
}

/// The agent that a rule routes this request to.
#[derive(Debug, Clone, PartialEq)]
pub struct Ruled {
    /// The agent's name.
    pub agent: String,
    /// The cluster it lives in.
    pub cluster: String,
    /// Name of the rule.
    pub rule: String,
}

/// The agent that answered this conversation before.
#[derive(Debug, Clone, PartialEq)]
pub struct Holder {
    /// The agent's name.
    pub agent: String,
    /// The cluster it lives in.
    pub cluster: String,
}

/// A decision from the host's route cache.
#[derive(Debug, Clone, PartialEq)]
pub struct Remembered {
    /// The chosen agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
    /// The alternatives of the cached decision.
    pub alternatives: Vec<Alternative>,
    /// The deprecated agent that was originally chosen, if `agent` is its successor.
    pub instead_of: Option<String>,
}

/// The cached decision for the most similar text.
#[derive(Debug, Clone, PartialEq)]
pub struct Similar {
    /// The chosen agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Calibrated probability of the cached decision, 0.0 to 1.0.
    pub confidence: f32,
    /// Cosine of both texts in the static encoder, -1.0 to 1.0.
    pub cosine: f32,
    /// The model's probability that this question is for the same agent, 0.0 to 1.0.
    pub probability: f32,
    /// Minimum `probability` for reuse; above 1.0 disables reuse.
    pub probability_min: f32,
    /// Minimum `cosine` for reuse.
    pub cosine_min: f32,
    /// The alternatives of the cached decision.
    pub alternatives: Vec<Alternative>,
}

/// One agent with the scores of its best skill.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    /// The agent's name.
    pub agent: String,
    /// The cluster it lives in.
    pub cluster: String,
    /// Name of the skill that scored best.
    pub skill: String,
    /// BM25, 0.0 or more, unbounded.
    pub lexical: f32,
    /// Share of the query's terms the skill contains, by rarity, 0.0 to 1.0.
    pub coverage: f32,
    /// Cosine of the embeddings, -1.0 to 1.0; `None` without an encoder, or if the agent's card is
    /// not embedded yet.
    pub vector: Option<f32>,
    /// Whether the classifier was trained on this agent's examples.
    pub is_taught: bool,
}

impl Candidate {
    /// Whether the search did not find it, and it is listed only for questions about the mesh.
    pub(crate) fn is_only_named(&self) -> bool {
        let scores = [self.lexical, self.coverage, self.vector.unwrap_or(0.0)];
        self.skill.is_empty() && scores.iter().all(|score| *score == 0.0)
    }
}

/// The result of the search stage.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// In any order.
    pub candidates: Vec<Candidate>,
    /// Name of the encoder behind `vector`; `None` means lexical only.
    pub encoder: Option<String>,
}

/// The evidence gathered so far. `None` means that a stage has not run. An empty list or an inner
/// `None` means that it found nothing.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Evidence {
    /// Exact matches.
    pub exact: Option<Vec<Named>>,
    /// The target of a rule.
    pub rule: Option<Option<Ruled>>,
    /// The conversation's current agent.
    pub conversation: Option<Option<Holder>>,
    /// The cached decision for the same text.
    pub cache: Option<Option<Remembered>>,
    /// The cached decision for a similar text.
    pub similar: Option<Option<Similar>>,
    /// The classifier's result.
    pub classifier: Option<Option<Classified>>,
    /// The search results.
    pub search: Option<Found>,
    /// The name of the fallback agent.
    pub fallback: Option<Option<String>>,
}

/// The stage that made a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// By exact name, alias or skill id.
    Exact,
    /// By an operator's rule.
    Rule,
    /// By session affinity.
    Conversation,
    /// From the route cache.
    Cache,
    /// From the cached decision for a similar text.
    Similar,
    /// By the classifier.
    Classifier,
    /// By calibrated search.
    Search,
    /// Nothing reached the threshold.
    Fallback,
}

/// An agent that was considered and came after the chosen one.
#[derive(Debug, Clone, PartialEq)]
pub struct Alternative {
    /// The agent's name.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
}

/// A routing decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The chosen agent; `None` if no agent matches.
    pub agent: Option<String>,
    /// Its cluster; `None` if no agent was chosen, or no evidence lists the fallback agent.
    pub cluster: Option<String>,
    /// The stage that decided.
    pub method: Method,
    /// Calibrated probability, 0.0 to 1.0; 0.0 for a fallback.
    pub confidence: f32,
    /// Probability, 0.0 to 1.0, that any agent handles the request.
    pub in_scope: f32,
    /// True when no evidence reached the threshold.
    pub fallback: bool,
    /// One sentence for a person.
    pub reason: String,
    /// Best first, at most [`ALTERNATIVES_MAX`], without the chosen agent.
    pub alternatives: Vec<Alternative>,
}

pub(crate) fn no_agent(reason: String, near: NearMisses) -> Decision {
    Decision {
        agent: None,
        cluster: None,
        method: Method::Fallback,
        confidence: 0.0,
        in_scope: near.in_scope,
        fallback: true,
        reason,
        alternatives: near.misses,
    }
}

/// What to do next.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Gather this stage's evidence and call again.
    Need(Rung),
    /// Done.
    Decided(Decision),
}

/// Clamps to 0.0 to 1.0. NaN becomes 0.0.
#[must_use]
pub fn probability(value: f32) -> f32 {
    if value.is_nan() {
        0.0
    } else {
        value.clamp(0.0, 1.0)
    }
}

/// Sorts alternatives best first, ties by name, then cluster. Drops duplicates and the chosen
/// agent, and keeps at most [`ALTERNATIVES_MAX`].
#[must_use]
pub fn alternatives(mut all: Vec<Alternative>, chosen: Option<(&str, &str)>) -> Vec<Alternative> {
    all.retain(|alternative| {
        chosen != Some((alternative.agent.as_str(), alternative.cluster.as_str()))
    });
    for alternative in &mut all {
        alternative.confidence = probability(alternative.confidence);
    }
    // They are usually sorted already.
    if !all.is_sorted_by(|a, b| by_confidence(a, b).is_le()) {
        all = ordered(all.into_iter(), by_confidence);
    }
    let mut kept: Vec<Alternative> = Vec::with_capacity(ALTERNATIVES_MAX);
    for alternative in all {
        let is_new =
            |k: &Alternative| k.agent != alternative.agent || k.cluster != alternative.cluster;
        if kept.len() < ALTERNATIVES_MAX && kept.iter().all(is_new) {
            kept.push(alternative);
        }
    }
    kept
}

fn by_confidence(a: &Alternative, b: &Alternative) -> Ordering {
    let by_name = || (&a.agent, &a.cluster).cmp(&(&b.agent, &b.cluster));
    b.confidence.total_cmp(&a.confidence).then_with(by_name)
}

/// Counts the distinct agents in `namesakes`, which is sorted by name.
#[must_use]
pub fn distinct_agents(namesakes: &[&Named]) -> usize {
    let changes = namesakes.windows(2).filter(|pair| match pair {
        [a, b] => a.agent != b.agent,
        _ => false,
    });
    changes.count() + usize::from(!namesakes.is_empty())
}

/// The best candidates when none was accepted.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NearMisses {
    /// Best first.
    pub misses: Vec<Alternative>,
    /// Probability, 0.0 to 1.0, that any agent handles the request; at least the best confidence.
    pub in_scope: f32,
    /// The misses that do different things and are too close to choose among; else empty.
    pub ambiguous: Vec<Alternative>,
}
