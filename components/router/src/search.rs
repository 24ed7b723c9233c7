//! The search stage: turns scores into a ranked list of calibrated probabilities.

use crate::builtin::is_builtin;
use crate::calibration::{ENCODER, LEXICAL, Tier, logistic};
use crate::features::{Features, Scored, features, has_vectors, rank};
use crate::question::{
    ALTERNATIVES_MAX, Alternative, Candidate, Found, Named, alternatives, distinct_agents,
};
use crate::sort::ordered;
use crate::top_k::larger;

/// Search never claims certainty; that is the exact rung's.
pub const CONFIDENCE_MAX: f32 = 0.999;

/// The best agent found, with what speaks for it.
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
    /// What the probability was made of; `None` when only a shared name spoke.
    pub features: Option<Features>,
    /// True when vectors were among the evidence.
    pub vectors: bool,
    /// The others, best first.
    pub alternatives: Vec<Alternative>,
}

impl Judgement {
    /// The judged agent and the others as one list: the nearest misses, when
    /// none of them is accepted.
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

/// Judges what was found; `None` when there is no evidence for anybody.
///
/// Where some agents have no vectors yet, since the encoder has not seen their cards,
/// words speak for these: whoever is surest comes first, by either.
#[must_use]
pub fn judge(found: &Found) -> Option<Judgement> {
    let is_encoded = |one: &&Candidate| one.vector.is_some();
    if !has_vectors(found) || found.candidates.iter().all(|one| is_encoded(&one)) {
        return judge_alike(found);
    }
    let encoded = found.candidates.iter().filter(is_encoded).cloned();
    let by_meaning = judge_alike(&Found {
        candidates: encoded.collect(),
        encoder: found.encoder.clone(),
    });
    let by_words = judge_alike(&Found {
        candidates: found.candidates.clone(),
        encoder: None,
    });
    let is_new = |agent: &str, cluster: &str| {
        let mut same = found.candidates.iter();
        same.any(|one| one.agent == agent && one.cluster == cluster && one.vector.is_none())
    };
    let (Some(mut known), Some(words)) = (by_meaning.clone(), by_words.clone()) else {
        return by_meaning.or(by_words);
    };
    if words.confidence > known.confidence && is_new(&words.agent, &words.cluster) {
        return Some(words);
    }
    let left = 1.0 - known.confidence;
    let new = words
        .misses()
        .into_iter()
        .filter(|one| one.agent != known.agent && is_new(&one.agent, &one.cluster));
    let new = new.map(|one| Alternative {
        confidence: one.confidence.min(left),
        ..one
    });
    let all = known.alternatives.into_iter().chain(new);
    known.alternatives = alternatives(all.collect(), None);
    Some(known)
}

/// Judges candidates that all have vectors, or are taken as if none had.
///
/// The first of the ranking gets the probability of the `best` model; the next
/// get that of the `rest` model, together with the first never more than 1.0
/// each, for only one agent is the right one. The same agent in another cluster
/// is as right as the first, and so is another agent that fits in just the same way.
fn judge_alike(found: &Found) -> Option<Judgement> {
    let vectors = has_vectors(found);
    let tier = if vectors { &ENCODER } else { &LEXICAL };
    let ranked = rank(found, &tier.ranking);
    let (best, rest) = ranked.split_first()?;
    let evidence = features(best, &ranked);
    let first = best_probability(tier, best, &ranked);
    let confidence = first.min(1.0 / agents_alike(best, &ranked) as f32);
    let others = rest.iter().take(ALTERNATIVES_MAX).map(|other| Alternative {
        agent: other.candidate.agent.clone(),
        cluster: other.candidate.cluster.clone(),
        confidence: if other.candidate.agent == best.candidate.agent || is_alike(other, best) {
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

/// Number of agents that nothing tells from `best`, itself among them: who copies a card
/// must not get what is asked of the original.
fn agents_alike(best: &Scored<'_>, ranked: &[Scored<'_>]) -> usize {
    let alike = ranked.iter().filter(|one| is_alike(one, best));
    let mut names = ordered(alike.map(|one| one.candidate.agent.as_str()), Ord::cmp);
    names.dedup();
    names.len().max(1)
}

/// Whether the question is as near to both, to the last digit, which different texts
/// hardly ever are. With vectors a copy is one however much else its card says.
fn is_alike(one: &Scored<'_>, other: &Scored<'_>) -> bool {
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

/// Probability that `other`, a later one of `ranked`, is the right agent, when the
/// first has the probability `first`; 0.0 to `1.0 - first`.
#[must_use]
pub fn rest_probability(tier: &Tier, other: &Scored<'_>, ranked: &[Scored<'_>], first: f32) -> f32 {
    logistic(tier.rest.log_odds(&features(other, ranked))).min(1.0 - first)
}

/// Judges between agents that share a name, of whom one is meant (in the order of
/// names, each cluster once): the found probabilities, as shares among these
/// agents. If search knows of none, all are equally likely.
#[must_use]
pub fn judge_among(meant: &[&Named], found: Found) -> Option<Judgement> {
    let is_meant = |c: &Candidate| {
        meant
            .iter()
            .any(|m| m.agent == c.agent && m.cluster == c.cluster)
    };
    let candidates = found.candidates.into_iter().filter(is_meant).collect();
    let judged = judge(&Found {
        candidates,
        encoder: found.encoder,
    });
    let known = judged.as_ref().map_or_else(Vec::new, Judgement::misses);
    let even = 1.0 / distinct_agents(meant).max(1) as f32;
    let mut total = 0.0;
    let mut last = None;
    for one in meant {
        // The same agent elsewhere is the same agent.
        if last != Some(&one.agent) {
            total += confidence_of(&known, &one.agent);
        }
        last = Some(&one.agent);
    }
    let share = |name: &str| match total {
        total if total > 0.0 => (confidence_of(&known, name) / total).min(CONFIDENCE_MAX),
        _ => even,
    };
    let all = meant.iter().map(|m| Alternative {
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

/// The probability of the agent, wherever it lives; 0.0 when it is not listed.
fn confidence_of(listed: &[Alternative], agent: &str) -> f32 {
    listed
        .iter()
        .filter(|a| a.agent == agent)
        .map(|a| a.confidence)
        .fold(0.0, f32::max)
}
