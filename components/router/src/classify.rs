//! The classifier stage: estimates whether a question is in scope for any agent, and the
//! confidence in each.

use crate::calibration::logistic;
use crate::confidence::{Confidence, bounded, log_odds, shares};
use crate::model::{Calibration, Model, Sentences};
use crate::neighbours::{NEIGHBOURS_MAX, Nearest};
use crate::rank::{CheckedVectors, LOGIT_MAX, Ranked, Vectors};
use crate::top_k::sorted;
use std::ops::Range;

/// Maximum number of routes whose examples are compared with the question. Comparing all 15,000
/// examples took longer than everything else together and was no more accurate. Nor were eight
/// routes (AUROC .981 either way on CLINC150's validation set).
const ROUTES_COMPARED: usize = 4;

/// Once this many examples are compared, only close rivals are added. With the static encoder and
/// 100 examples a route, the best route alone detects out-of-scope requests as well as four routes
/// (AUROC .979 and .980 on CLINC150's validation set), and reads a quarter of the memory.
const EXAMPLES_ENOUGH: usize = 64;

/// With the sentence encoder one route is not enough (AUROC .987 against .989), so routes within
/// this many logits of the best are compared too. That is a thousandth of its softmax share.
const RIVAL_LOGITS: f32 = 7.0;

/// An agent counts as equivalent to the best one only with at least this fraction of its share.
/// With less, the classifier has learnt to tell the two apart for this request.
const EQUIVALENT_SHARE_MIN: f32 = 0.02;

/// Maximum number of agents in a result.
pub const AGENTS_MAX: usize = 6;

/// The inputs of the calibrated probabilities; all finite.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Features {
    /// log Σ exp(logit) over the ranked routes.
    pub energy: f32,
    /// Mean of the best cosines in the tuned static encoder.
    pub words_mean: f32,
    /// The best cosine in the tuned static encoder.
    pub words_best: f32,
    /// Mean cosine in the untuned static encoder, over the neighbours found with the tuned one.
    pub plain_mean: f32,
    /// The best cosine in the untuned static encoder.
    pub plain_best: f32,
    /// Mean of the best cosines in the sentence encoder; 0.0 in the tier `Words`.
    pub sentence_mean: f32,
    /// Log-odds of the best route's share among the ranked.
    pub share: f32,
}

/// The encoders that were used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// The static encoder alone.
    Words,
    /// The sentence encoder, with the static one.
    Sentences,
}

/// An agent with the classifier's confidence in it.
#[derive(Debug, Clone, PartialEq)]
pub struct Classed {
    /// The agent's name.
    pub agent: String,
    /// The cluster of its best route.
    pub cluster: String,
    /// The skill of its best route.
    pub skill: String,
    /// Calibrated probability that it can do the job, 0.0 to 1.0. Agents that do the same work as
    /// the best have its value.
    pub confidence: f32,
    /// Whether its best route was trained on examples.
    pub is_taught: bool,
}

/// The result of the classifier stage.
#[derive(Debug, Clone, PartialEq)]
pub struct Classified {
    /// The encoders that were used.
    pub tier: Tier,
    /// Probability that any agent handles the request, 0.0 to 1.0.
    pub in_scope: f32,
    /// The inputs of that probability.
    pub features: Features,
    /// Best first, each agent once, at most [`AGENTS_MAX`].
    pub agents: Vec<Classed>,
}

impl Model {
    /// Scores the given routes as if there were no others. Returns `None` if there are none, or the
    /// vectors do not fit the model.
    #[must_use]
    pub fn judge(&self, vectors: &Vectors, among: &[Ranked]) -> Option<Classified> {
        self.judged(&self.check_vectors(vectors)?, &self.valid_routes(among))
    }

    /// Scores `ranked`, whose routes must exist, be distinct and be sorted best first.
    pub(crate) fn judged(
        &self,
        question: &CheckedVectors<'_>,
        ranked: &[(u32, f32)],
    ) -> Option<Classified> {
        let (energy, shares) = shares(ranked);
        let share = log_odds(*shares.first()?);
        let features = Features {
            energy,
            share,
            ..self.similarity_features(question, ranked)?
        };
        let f = &features;
        let (tier, calibration, scope) = match &question.sentence {
            Some((Sentences { calibration, .. }, _)) => {
                let values = [f.energy, f.sentence_mean, f.words_mean];
                (
                    Tier::Sentences,
                    calibration,
                    calibration.in_scope.log_odds(&values),
                )
            }
            None => {
                let calibration = &self.tables.words_calibration;
                let values = [f.words_mean, f.words_best, f.plain_mean, f.plain_best];
                (
                    Tier::Words,
                    calibration,
                    calibration.in_scope.log_odds(&values),
                )
            }
        };
        Some(Classified {
            tier,
            in_scope: logistic(scope),
            features,
            agents: self.agents(question, ranked, &shares, scope, calibration),
        })
    }

    /// Drops unknown and duplicate routes, and sorts the rest by logit, ties by index.
    fn valid_routes(&self, among: &[Ranked]) -> Vec<(u32, f32)> {
        let all = among
            .iter()
            .map(|ranked| (ranked.route, bounded(ranked.logit, LOGIT_MAX)));
        let mut best = sorted(all);
        let mut is_new = vec![true; self.tables.routes.len()];
        best.retain(|(route, _)| is_new.get_mut(*route as usize).is_some_and(std::mem::take));
        best
    }

    /// Measures how similar the question is to the examples of the best routes.
    fn similarity_features(
        &self,
        question: &CheckedVectors<'_>,
        ranked: &[(u32, f32)],
    ) -> Option<Features> {
        let (best, best_logit) = *ranked.first()?;
        let best = self.tables.routes.get(best as usize)?;
        let count = (best.examples as usize / 2).clamp(1, NEIGHBOURS_MAX);
        let mut ranges = Vec::with_capacity(ROUTES_COMPARED);
        let mut examples = 0;
        for (route, logit) in ranked.iter().take(ROUTES_COMPARED) {
            let is_rival = question.sentence.is_some() && best_logit - logit < RIVAL_LOGITS;
            if examples < EXAMPLES_ENOUGH || is_rival {
                let range = self.examples_of(*route);
                examples += range.len();
                ranges.push(range);
            }
        }
        for range in &ranges {
            self.tables.words_examples.prefetch(range, &question.words);
            self.tables.plain_examples.prefetch(range, &question.plain);
        }
        let near = |examples, question| Nearest::among(examples, &ranges, question);
        let words = near(&self.tables.words_examples, &question.words);
        let plain = words.rescore(&self.tables.plain_examples, &question.plain);
        let sentence = question
            .sentence
            .as_ref()
            .map(|(sentences, vector)| near(&sentences.examples, vector).mean(count));
        Some(Features {
            words_mean: words.mean(count),
            words_best: words.mean(1),
            plain_mean: plain.mean(count),
            plain_best: plain.mean(1),
            sentence_mean: sentence.unwrap_or(0.0),
            ..Features::default()
        })
    }

    pub(crate) fn examples_of(&self, route: u32) -> Range<usize> {
        match self
            .example_offsets
            .get(route as usize..)
            .unwrap_or_default()
        {
            [begin, end, ..] => *begin..*end,
            _ => 0..0,
        }
    }

    /// Groups routes by agent. An agent's share is the sum of its routes' shares, and the best agent's
    /// includes those of the agents that do the same work.
    fn agents(
        &self,
        question: &CheckedVectors<'_>,
        ranked: &[(u32, f32)],
        shares: &[f32],
        scope: f32,
        calibration: &Calibration,
    ) -> Vec<Classed> {
        // `sums` holds each agent's best route and total share; `places` its 1-based index in `sums`.
        let mut sums: Vec<(u32, f32)> = Vec::with_capacity(ranked.len());
        let mut places = vec![0_u32; self.agents_count];
        for ((at, (route, _)), share) in (0..).zip(ranked).zip(shares) {
            let agent = self.agents.get(*route as usize);
            let Some(place) = agent.and_then(|agent| places.get_mut(*agent)) else {
                continue;
            };
            if let Some((_, sum)) = sums.get_mut((*place as usize).wrapping_sub(1)) {
                *sum += share;
            } else {
                sums.push((at, *share));
                *place = sums.len() as u32;
            }
        }
        let route_at = |(place, share): (u32, f32)| Some((ranked.get(place as usize)?.0, share));
        let by_agent: Vec<(u32, f32)> = sorted(sums.into_iter())
            .into_iter()
            .filter_map(route_at)
            .collect();
        let Some(&(best, best_share)) = by_agent.first() else {
            return Vec::new();
        };
        // Adding shares never changes the winner, or many similar cards could outvote a better one.
        let is_equivalent = |(route, share): &(u32, f32)| {
            *route == best
                || *share >= EQUIVALENT_SHARE_MIN * best_share
                    && self.centroids.are_equivalent(best, *route)
        };
        let (equivalents, rivals): (Vec<_>, Vec<_>) = by_agent.into_iter().partition(is_equivalent);
        let together = equivalents.iter().map(|(_, share)| share).sum();
        let (together, rivals) = self.with_ties(question, (best, together), rivals);
        let shares = std::iter::once(together).chain(rivals.iter().map(|(_, share)| *share));
        let Some(confidence) = Confidence::of(&shares.collect::<Vec<f32>>(), scope, calibration)
        else {
            return Vec::new();
        };
        let equivalents = equivalents
            .into_iter()
            .map(|(route, _)| (route, confidence.best));
        let rivals = rivals
            .into_iter()
            .map(|(route, share)| (route, share * confidence.others));
        let members = equivalents.chain(rivals);
        let classed = members.take(AGENTS_MAX).filter_map(|(route, confidence)| {
            let route = self.tables.routes.get(route as usize)?;
            Some(Classed {
                agent: route.agent.clone(),
                cluster: route.cluster.clone(),
                skill: route.skill.clone(),
                confidence,
                is_taught: route.is_taught,
            })
        });
        classed.collect()
    }
}
