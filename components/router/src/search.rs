//! The search stage: turns scores into a ranked list of calibrated probabilities.

use crate::builtin::is_builtin;
use crate::calibration::{ENCODER, LEXICAL, Tier, logistic};
use crate::features::{Features, Scored, features, has_vectors, rank};
use crate::question::{
    ALTERNATIVES_MAX, Alternative, Candidate, Found, Named, alternatives, distinct_agents,
};
use crate::sort::ordered;
use crate::top_k::larger;

/// The search never claims certainty; only an exact match or a rule does.
pub const CONFIDENCE_MAX: f32 = 0.999;

/// The search's best agent, with its confidence and features.
#[derive(Debug, Clone, PartialEq)]
pub struct Judgement {
    /// The agent's name.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Its skill that scored best.
    pub skill: String,
    /// Calibrated probability that it is the right agent, 0.0 to 0.999.
    pub confidence: f32,
    /// The inputs of that probability; `None` if only a shared name matched.
    pub features: Option<Features>,
    /// True when vectors were among the evidence.
    pub vectors: bool,
    /// The others, best first.
    pub alternatives: Vec<Alternative>,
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
pub fn judge(found: &Found) -> Option<Judgement> {
    let is_encoded = |one: &&Candidate| one.vector.is_some();
    if !has_vectors(found) || found.candidates.iter().all(|one| is_encoded(&one)) {
        return judge_with_one_tier(found);
    }
    let encoded = found.candidates.iter().filter(is_encoded).cloned();
    let semantic = judge_with_one_tier(&Found {
        candidates: encoded.collect(),
        encoder: found.encoder.clone(),
    });
    let lexical_only = judge_with_one_tier(&Found {
        candidates: found.candidates.clone(),
        encoder: None,
    });
    let is_new = |agent: &str, cluster: &str| {
        let mut same = found.candidates.iter();
        same.any(|one| one.agent == agent && one.cluster == cluster && one.vector.is_none())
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
        .filter(|one| one.agent != best.agent && is_new(&one.agent, &one.cluster));
    let new = new.map(|one| Alternative {
        confidence: one.confidence.min(remaining),
        ..one
    });
    let all = best.alternatives.into_iter().chain(new);
    best.alternatives = alternatives(all.collect(), None);
    Some(best)
}

/// Scores candidates with one set of weights: for vectors, or lexical only.
///
/// The top candidate uses the `best` weights and the others the `rest` weights, capped at the
/// remaining probability since only one agent is right. The same agent in another cluster gets the
/// top candidate's confidence, and so does an agent with identical scores.
fn judge_with_one_tier(found: &Found) -> Option<Judgement> {
    let vectors = has_vectors(found);
    let tier = if vectors { &ENCODER } else { &LEXICAL };
    let ranked = rank(found, &tier.ranking);
    let (best, rest) = ranked.split_first()?;
    let evidence = features(best, &ranked);
    let first = best_probability(tier, best, &ranked);
    let confidence = first.min(1.0 / count_copies(best, &ranked) as f32);
    let others = rest.iter().take(ALTERNATIVES_MAX).map(|other| Alternative {
        agent: other.candidate.agent.clone(),
        cluster: other.candidate.cluster.clone(),
        confidence: if other.candidate.agent == best.candidate.agent || has_same_scores(other, best)
        {
            confidence
        } else {
            rest_probability(tier, other, &ranked, first)
        },
    });
    Some(Judgement {
        agent: best.candidate.agent.clone(),
        cluster: best.candidate.cluster.clone(),
        skill: best.candidate.skill.clone(),
        confidence,
        features: Some(evidence),
        vectors,
        alternatives: alternatives(others.collect(), None),
    })
}

/// Counts the agents with the same scores as `best`, including itself. They split the confidence,
/// so that copying a card does not capture the original's requests.
fn count_copies(best: &Scored<'_>, ranked: &[Scored<'_>]) -> usize {
    let copies = ranked.iter().filter(|one| has_same_scores(one, best));
    let mut names = ordered(copies.map(|one| one.candidate.agent.as_str()), Ord::cmp);
    names.dedup();
    names.len().max(1)
}

/// Whether both have exactly the same scores, which is rare unless one card copies the other. With
/// vectors, a copied text is detected whatever else the card contains.
fn has_same_scores(one: &Scored<'_>, other: &Scored<'_>) -> bool {
    let is_near = if other.cosine > 0.0 {
        one.cosine == other.cosine
    } else {
        one.lexical == other.lexical
    };
    is_near && one.coverage == other.coverage
}

/// Probability that `best`, the first of `ranked`, is the right agent, 0.0 to 0.999.
#[must_use]
pub fn best_probability(tier: &Tier, best: &Scored<'_>, ranked: &[Scored<'_>]) -> f32 {
    let features = features(best, ranked);
    let is_thin = !best.candidate.is_taught && !is_builtin(&best.candidate.agent);
    let mut log_odds = tier.best.log_odds(&features);
    if is_thin {
        log_odds += features.small_mesh * larger(0.0, tier.thin.log_odds(&features) - log_odds);
    }
    logistic(log_odds).min(CONFIDENCE_MAX)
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
pub fn judge_among(namesakes: &[&Named], found: Found) -> Option<Judgement> {
    let may_choose = |c: &Candidate| {
        namesakes
            .iter()
            .any(|m| m.agent == c.agent && m.cluster == c.cluster)
    };
    let candidates = found.candidates.into_iter().filter(may_choose).collect();
    let judged = judge(&Found {
        candidates,
        encoder: found.encoder,
    });
    let known = judged.as_ref().map_or_else(Vec::new, Judgement::misses);
    let even = 1.0 / distinct_agents(namesakes).max(1) as f32;
    let mut total = 0.0;
    let mut last = None;
    for one in namesakes {
        // Count an agent once, however many clusters it runs in.
        if last != Some(&one.agent) {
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
    let mut all = alternatives(all.collect(), None).into_iter();
    let first = all.next()?;
    let judged = judged.filter(|j| j.agent == first.agent);
    Some(Judgement {
        features: judged.as_ref().and_then(|j| j.features),
        vectors: judged.as_ref().is_some_and(|j| j.vectors),
        skill: judged.map_or_else(String::new, |j| j.skill),
        agent: first.agent,
        cluster: first.cluster,
        confidence: first.confidence,
        alternatives: all.collect(),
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
