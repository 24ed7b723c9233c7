//! The features of the search stage's probability. Routing and calibration fitting share this
//! implementation.

use crate::calibration::{Ranking, Weights, is_endpoint};
use crate::question::{Candidate, Found};
use crate::sort::ordered;
use crate::top_k::larger;
use std::cmp::Ordering;

/// Cap on the cosine margin. In a small mesh the runner-up can be arbitrarily far away, which says
/// nothing about the best candidate.
const COSINE_MARGIN_MAX: f32 = 0.3;

/// Cap on the coverage margin, for the same reason.
const COVERAGE_MARGIN_MAX: f32 = 0.5;

/// The best cosine to expect from a handful of unrelated cards. A margin is measured against at
/// least this, so that a lone agent does not win every request.
const COSINE_RIVAL_MIN: f32 = 0.15;

/// A mesh counts as small up to this many candidates, and as large from twice as many.
const SMALL_MESH_AGENTS: f32 = 16.0;

/// A candidate with sanitised scores: finite and in range. NaN counts as zero.
#[derive(Debug, Clone, PartialEq)]
pub struct Scored<'a> {
    /// The original candidate.
    pub candidate: &'a Candidate,
    /// Cosine, 0.0 to 1.0; 0.0 without an encoder.
    pub cosine: f32,
    /// Coverage, 0.0 to 1.0.
    pub coverage: f32,
    /// BM25, 0.0 or more, finite.
    pub lexical: f32,
    /// The fused score to rank by, 0.0 or more.
    pub score: f32,
}

/// Evidence for one candidate against all others. Margins are signed: negative
/// for a candidate that another agent beats.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Features {
    /// Cosine of query and skill, 0.0 to 1.0.
    pub cosine: f32,
    /// Cosine ahead of the best other agent, -0.3 to 0.3.
    pub cosine_margin: f32,
    /// Share of the query's terms found, by rarity, 0.0 to 1.0.
    pub coverage: f32,
    /// Coverage ahead of the best other agent, -0.5 to 0.5.
    pub coverage_margin: f32,
    /// BM25 ahead of the best other agent, as a share of the larger of both,
    /// -1.0 to 1.0; 0.0 when neither has any.
    pub lexical_margin: f32,
    /// 1.0 for up to 16 candidates, falling to 0.0 at 32; 0.0 without a cosine. Among few
    /// agents, a high score is less often a coincidence.
    pub small_mesh: f32,
}

/// Number of features.
pub const COUNT: usize = 6;

/// Names of the features, in the order of [`Features::values`] and
/// [`Weights::values`]; the keys of `calibration.json`.
pub const NAMES: [&str; COUNT] = [
    "cosine",
    "cosine_margin",
    "coverage",
    "coverage_margin",
    "lexical_margin",
    "small_mesh",
];

impl Features {
    /// The features in the order of [`NAMES`].
    #[must_use]
    pub fn values(&self) -> [f32; COUNT] {
        [
            self.cosine,
            self.cosine_margin,
            self.coverage,
            self.coverage_margin,
            self.lexical_margin,
            self.small_mesh,
        ]
    }
}

impl Weights {
    /// The weights in the order of [`NAMES`], without the intercept.
    #[must_use]
    pub fn values(&self) -> [f32; COUNT] {
        [
            self.cosine,
            self.cosine_margin,
            self.coverage,
            self.coverage_margin,
            self.lexical_margin,
            self.small_mesh,
        ]
    }

    /// Log-odds that the candidate with these features is the right one.
    #[must_use]
    pub fn log_odds(&self, features: &Features) -> f32 {
        let terms = self.values().into_iter().zip(features.values());
        terms.fold(self.intercept, |sum, (weight, value)| sum + weight * value)
    }
}

/// Whether any candidate has a cosine.
#[must_use]
pub fn has_vectors(found: &Found) -> bool {
    found.encoder.is_some() && found.candidates.iter().any(|c| c.vector.is_some())
}

/// Whether the search has the cosines of an installed encoder. An endpoint's have another range.
#[must_use]
pub fn has_calibrated_cosines(found: &Found) -> bool {
    has_vectors(found) && !found.encoder.as_deref().is_some_and(is_endpoint)
}

/// Sorts the candidates that have any score by fused score, ties by agent name, then cluster.
/// Keeps the best entry of each agent and cluster.
#[must_use]
pub fn rank<'a>(found: &'a Found, ranking: &Ranking) -> Vec<Scored<'a>> {
    let vectors = has_vectors(found);
    let all = || found.candidates.iter().filter(|c| !c.agent.is_empty());
    let lexical_best = all()
        .map(|c| bounded(c.lexical, f32::MAX))
        .fold(0.0, larger);
    let scored = all().map(|c| score(c, vectors, lexical_best, ranking));
    let with_evidence = scored.filter(|s| s.cosine > 0.0 || s.coverage > 0.0 || s.lexical > 0.0);
    let by_score = |a: &Scored<'_>, b: &Scored<'_>| b.score.total_cmp(&a.score);
    let mut named = ordered(with_evidence, |a, b| {
        by_name(a, b).then_with(|| by_score(a, b))
    });
    named.dedup_by(|later, first| by_name(later, first) == Ordering::Equal);
    ordered(named.into_iter(), |a, b| {
        by_score(a, b).then_with(|| by_name(a, b))
    })
}

fn score<'a>(
    candidate: &'a Candidate,
    vectors: bool,
    lexical_best: f32,
    ranking: &Ranking,
) -> Scored<'a> {
    let cosine = candidate
        .vector
        .filter(|_| vectors)
        .map_or(0.0, |cosine| bounded(cosine, 1.0));
    let coverage = bounded(candidate.coverage, 1.0);
    let lexical = bounded(candidate.lexical, f32::MAX);
    let share = if lexical_best > 0.0 {
        lexical / lexical_best
    } else {
        0.0
    };
    let score = ranking.cosine * cosine + ranking.coverage * coverage + ranking.lexical * share;
    Scored {
        candidate,
        cosine,
        coverage,
        lexical,
        score,
    }
}

fn by_name(a: &Scored<'_>, b: &Scored<'_>) -> Ordering {
    let a = a.candidate;
    let b = b.candidate;
    (&a.agent, &a.cluster).cmp(&(&b.agent, &b.cluster))
}

/// Computes the features of `subject` against the other agents of `ranked`. The same agent in another
/// cluster is not a rival.
#[must_use]
pub fn features(subject: &Scored<'_>, ranked: &[Scored<'_>]) -> Features {
    let rivals = || {
        ranked
            .iter()
            .filter(|r| r.candidate.agent != subject.candidate.agent)
    };
    let has_cosines = ranked.iter().any(|r| r.cosine > 0.0);
    let (floor, small_mesh) = if has_cosines {
        let size = ranked.len() as f32 / SMALL_MESH_AGENTS;
        (COSINE_RIVAL_MIN, (2.0 - size).clamp(0.0, 1.0))
    } else {
        (0.0, 0.0)
    };
    let cosine_rival = rivals().map(|r| r.cosine).fold(floor, larger);
    let coverage_rival = rivals().map(|r| r.coverage).fold(0.0, larger);
    let lexical_rival = rivals().map(|r| r.lexical).fold(0.0, larger);
    let lexical_larger = larger(subject.lexical, lexical_rival);
    Features {
        cosine: subject.cosine,
        cosine_margin: (subject.cosine - cosine_rival).clamp(-COSINE_MARGIN_MAX, COSINE_MARGIN_MAX),
        coverage: subject.coverage,
        coverage_margin: (subject.coverage - coverage_rival)
            .clamp(-COVERAGE_MARGIN_MAX, COVERAGE_MARGIN_MAX),
        lexical_margin: if lexical_larger > 0.0 {
            subject.lexical / lexical_larger - lexical_rival / lexical_larger
        } else {
            0.0
        },
        small_mesh,
    }
}

/// Clamps a score to 0.0 to `max`. NaN and infinities become 0.0.
fn bounded(value: f32, max: f32) -> f32 {
    if value.is_finite() {
        value.clamp(0.0, max)
    } else {
        0.0
    }
}
