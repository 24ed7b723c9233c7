//! The search stage: turns scores into a ranked list of calibrated probabilities.

use crate::builtin::is_builtin;
use crate::calibration::{LEXICAL, Tier, equivalent_min, logistic, tier_of};
use crate::context::Context;
use crate::features::{Features, Scored, features, has_vectors, rank};
use crate::question::{
    ALTERNATIVES_MAX, Alternative, Candidate, Found, Named, alternatives, distinct_agents,
};
use crate::top_k::larger;

/// The search never claims certainty; only an exact match or a rule does.
pub const CONFIDENCE_MAX: f32 = 0.999;

/// An agent that does the same work as the best shares its confidence if its score is at most this
/// much lower.
const EQUIVALENT_GAP_MAX: f32 = 0.1;

/// Inverse temperature of the softmax that caps the best agent's confidence among rivals. A lead
/// of 0.02 allows 0.8, and `n` tied rivals get 1/`n` each.
const TIE_SHARPNESS: f32 = 70.0;

/// The weights for cards without examples apply in full up to this many candidates, and not at all
/// from twice as many, which is all that the host returns. On MetaTool their precision is .92 among
/// 30 agents and .79 among 80.
const THIN_AGENTS: f32 = 32.0;

/// The search's best agent, with its confidence and features.
#[derive(Debug, Clone, PartialEq)]
pub struct Judgement {
    /// The agent's name.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Its skill that scored best.
    pub skill: String,
    /// Calibrated probability that it can do the job, 0.0 to 0.999.
    pub confidence: f32,
    /// The inputs of that probability; `None` if only a shared name matched.
    pub features: Option<Features>,
    /// True when vectors were among the evidence.
    pub vectors: bool,
    /// The others, best first.
    pub alternatives: Vec<Alternative>,
    /// The other agents that do the same work.
    pub equivalents: Vec<String>,
}

impl Judgement {
    /// Returns the best agent and the others as one list, for when none is accepted.
    #[must_use]
    pub fn misses(&self) -> Vec<Alternative> {
        let nearest = Alternative {
            agent: self.agent.clone(),
            cluster: self.cluster.clone(),
            confidence: self.confidence,
        };
        alternatives(
            std::iter::once(nearest)
                .chain(self.alternatives.clone())
                .collect(),
            None,
        )
    }
}

/// Turns search results into probabilities; `None` if no candidate has a score.
///
/// Agents whose cards are not embedded yet are scored lexically, and the most confident result of
/// either kind wins.
#[must_use]
pub fn judge(found: &Found, context: &Context) -> Option<Judgement> {
    let is_encoded = |one: &&Candidate| one.vector.is_some();
    if !has_vectors(found)
        || found
            .candidates
            .iter()
            .all(|candidate| is_encoded(&candidate))
    {
        return judge_with_one_tier(found, context);
    }
    let encoded = found.candidates.iter().filter(is_encoded).cloned();
    let semantic = judge_with_one_tier(
        &Found {
            candidates: encoded.collect(),
            encoder: found.encoder.clone(),
        },
        context,
    );
    let lexical_only = judge_with_one_tier(
        &Found {
            candidates: found.candidates.clone(),
            encoder: None,
        },
        context,
    );
    let is_new = |agent: &str, cluster: &str| {
        let mut same = found.candidates.iter();
        same.any(|candidate| {
            candidate.agent == agent && candidate.cluster == cluster && candidate.vector.is_none()
        })
    };
    let (Some(mut best), Some(lexical)) = (semantic.clone(), lexical_only.clone()) else {
        return semantic.or(lexical_only);
    };
    if lexical.confidence > best.confidence && is_new(&lexical.agent, &lexical.cluster) {
        return Some(lexical);
    }
    let remaining = 1.0 - best.confidence;
    let new = lexical
        .misses()
        .into_iter()
        .filter(|other| other.agent != best.agent && is_new(&other.agent, &other.cluster));
    let new = new.map(|other| Alternative {
        confidence: other.confidence.min(remaining),
        ..other
    });
    let all = best.alternatives.into_iter().chain(new);
    best.alternatives = alternatives(all.collect(), None);
    Some(best)
}

/// Scores candidates with one set of weights: for vectors, or lexical only.
///
/// The top candidate uses the `best` weights, against the agents that do other work. Those that do
/// the same work, and score about as well, get its confidence; with a lower score they are judged
/// against the same rivals. The others use the `rest` weights, capped at the remaining probability.
fn judge_with_one_tier(found: &Found, context: &Context) -> Option<Judgement> {
    let vectors = has_vectors(found);
    let encoder = found.encoder.as_deref().filter(|_| vectors);
    let tier = encoder.map_or(&LEXICAL, tier_of);
    let ranked = rank(found, &tier.ranking);
    let (best, rest) = ranked.split_first()?;
    let similar = encoder.map_or_else(Vec::new, |encoder| {
        context.similar_to(&best.candidate.agent, equivalent_min(encoder))
    });
    let is_equivalent = |other: &Scored<'_>| {
        let agent = other.candidate.agent.as_str();
        agent == best.candidate.agent || similar.contains(&agent) || is_copy(other, best)
    };
    let rivals = rest.iter().filter(|other| !is_equivalent(other));
    let contest: Vec<Scored<'_>> = std::iter::once(best).chain(rivals).cloned().collect();
    // Without a readable text, only the share of its words that a card has is evidence.
    let capped = |confidence: f32, of: &Scored<'_>| {
        if context.is_unreadable {
            confidence.min(of.coverage)
        } else {
            confidence
        }
    };
    let first = best_probability(tier, best, &contest);
    let others = rest.iter().take(ALTERNATIVES_MAX).map(|other| {
        let is_same_agent = other.candidate.agent == best.candidate.agent;
        let is_close = is_same_agent || best.score - other.score <= EQUIVALENT_GAP_MAX;
        let confidence = if is_equivalent(other) && is_close || other.score == best.score {
            first
        } else if is_equivalent(other) {
            logistic(
                tier.best
                    .log_odds(&features(other, contest.get(1..).unwrap_or_default())),
            )
            .min(first)
        } else {
            rest_probability(tier, other, &ranked, first)
        };
        Alternative {
            agent: other.candidate.agent.clone(),
            cluster: other.candidate.cluster.clone(),
            confidence: capped(capped(confidence, other), best),
        }
    });
    let equivalents = rest.iter().filter(|other| is_equivalent(other));
    let equivalents = equivalents.map(|other| &other.candidate.agent);
    Some(Judgement {
        agent: best.candidate.agent.clone(),
        cluster: best.candidate.cluster.clone(),
        skill: best.candidate.skill.clone(),
        confidence: capped(first, best),
        features: Some(features(best, &contest)),
        vectors,
        alternatives: alternatives(others.collect(), None),
        equivalents: equivalents
            .filter(|agent| **agent != best.candidate.agent)
            .cloned()
            .collect(),
    })
}

/// Whether both have exactly the same cosine and coverage, as only the same text has.
fn is_copy(one: &Scored<'_>, other: &Scored<'_>) -> bool {
    other.cosine > 0.0 && one.cosine == other.cosine && one.coverage == other.coverage
}

/// Probability that `best`, the first of `ranked`, can do the job, 0.0 to 0.999. The other agents of
/// `ranked` are its rivals.
#[must_use]
pub fn best_probability(tier: &Tier, best: &Scored<'_>, ranked: &[Scored<'_>]) -> f32 {
    let features = features(best, ranked);
    let is_thin = !best.candidate.is_taught && !is_builtin(&best.candidate.agent);
    let mut log_odds = tier.best.log_odds(&features);
    if is_thin && best.cosine > 0.0 {
        let weight = (2.0 - ranked.len() as f32 / THIN_AGENTS).clamp(0.0, 1.0);
        log_odds += weight * larger(0.0, tier.thin.log_odds(&features) - log_odds);
    }
    let rivals = ranked
        .iter()
        .filter(|other| other.candidate.agent != best.candidate.agent);
    let ties = rivals.map(|other| TIE_SHARPNESS * (other.score - best.score));
    // The ranking is sorted, and smaller terms vanish beside 1.0.
    let ties: f32 = ties.take_while(|tie| *tie > -8.0).map(libm::expf).sum();
    logistic(log_odds)
        .min(1.0 / (1.0 + ties))
        .min(CONFIDENCE_MAX)
}

/// Probability, 0.0 to `1.0 - first`, that the lower-ranked `other` is the right agent. `first` is
/// the probability of the top candidate.
#[must_use]
pub fn rest_probability(tier: &Tier, other: &Scored<'_>, ranked: &[Scored<'_>], first: f32) -> f32 {
    logistic(tier.rest.log_odds(&features(other, ranked))).min(1.0 - first)
}

/// Chooses among agents that share a name, by normalising their search probabilities. They are
/// equally likely if the search found none of them. `namesakes` is sorted by name and has no duplicates.
#[must_use]
pub fn judge_among(namesakes: &[&Named], found: Found, context: &Context) -> Option<Judgement> {
    let may_choose = |c: &Candidate| {
        namesakes
            .iter()
            .any(|m| m.agent == c.agent && m.cluster == c.cluster)
    };
    let candidates = found.candidates.into_iter().filter(may_choose).collect();
    let judged = judge(
        &Found {
            candidates,
            encoder: found.encoder,
        },
        context,
    );
    let equivalents = judged
        .as_ref()
        .map_or_else(Vec::new, |judged| judged.equivalents.clone());
    let known = judged.as_ref().map_or_else(Vec::new, Judgement::misses);
    let even = 1.0 / distinct_agents(namesakes).max(1) as f32;
    let mut total = 0.0;
    let mut last = None;
    for one in namesakes {
        // Count an agent once, however many clusters it runs in and however many do its work.
        if last != Some(&one.agent) && !equivalents.contains(&one.agent) {
            total += confidence_of(&known, &one.agent);
        }
        last = Some(&one.agent);
    }
    let share = |name: &str| match total {
        total if total > 0.0 => (confidence_of(&known, name) / total).min(CONFIDENCE_MAX),
        _ => even,
    };
    let all = namesakes.iter().map(|m| Alternative {
        agent: m.agent.clone(),
        cluster: m.cluster.clone(),
        confidence: share(&m.agent),
    });
    let mut all = alternatives(all.collect(), None);
    // An equivalent agent has the confidence of the best, and may sort before it.
    let best = judged.as_ref().map(|judged| &judged.agent);
    let place = all.iter().position(|entry| Some(&entry.agent) == best);
    let first = (!all.is_empty()).then(|| all.remove(place.unwrap_or(0)))?;
    let judged = judged.filter(|j| j.agent == first.agent);
    Some(Judgement {
        features: judged.as_ref().and_then(|j| j.features),
        vectors: judged.as_ref().is_some_and(|j| j.vectors),
        skill: judged.map_or_else(String::new, |j| j.skill),
        agent: first.agent,
        cluster: first.cluster,
        confidence: first.confidence,
        alternatives: all,
        equivalents,
    })
}

/// Returns the agent's highest confidence in any cluster; 0.0 if it is not listed.
fn confidence_of(listed: &[Alternative], agent: &str) -> f32 {
    listed
        .iter()
        .filter(|a| a.agent == agent)
        .map(|a| a.confidence)
        .fold(0.0, f32::max)
}
