//! The classifier stage: estimates whether a question is in scope for any agent, and the
//! confidence in each.

use crate::calibration::logistic;
use crate::confidence::{Confidence, bounded, log_odds, shares};
use crate::model::{Calibration, Model, Sentences};
use crate::neighbours::{NEIGHBOURS_MAX, Nearest};
use crate::rank::{CheckedVectors, LOGIT_MAX, Ranked, Vectors};
use crate::top_k::sorted;
use std::ops::Range;

/// Most routes whose examples are compared with the question. All of 15,000 examples
/// took longer than everything else together, and told no more; nor did those of
/// eight routes (AUROC on CLINC150's validation lines .981 by either).
const ROUTES_COMPARED: usize = 4;

/// After so many examples no further route is begun, but for a rival. On CLINC150's validation
/// lines, with 100 a route, the best route alone tells by words what nobody does as well as four
/// (AUROC .979 and .980), for a quarter of the memory read.
const EXAMPLES_ENOUGH: usize = 64;

/// With sentences it does not (.987 and .989), unless routes are compared too whose logit is less
/// than this below the best: they have a thousandth of its share.
const RIVAL_LOGITS: f32 = 7.0;

/// Most agents in one judgement.
pub const AGENTS_MAX: usize = 6;

/// What a probability was made of; all finite.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Features {
    /// log Σ exp(logit) over the ranked routes.
    pub energy: f32,
    /// Mean of the best cosines in the tuned static encoder.
    pub words_mean: f32,
    /// The best of them.
    pub words_best: f32,
    /// The same in the static encoder as shipped, of those that are nearest in the tuned one.
    pub plain_mean: f32,
    /// The best of them.
    pub plain_best: f32,
    /// Mean of the best cosines in the sentence encoder; 0.0 in the tier `Words`.
    pub sentence_mean: f32,
    /// Log-odds of the best route's share among the ranked.
    pub share: f32,
}

/// Which encoders judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// The static encoder alone.
    Words,
    /// The sentence encoder, with the static one.
    Sentences,
}

/// An agent as the model judges it.
#[derive(Debug, Clone, PartialEq)]
pub struct Classed {
    /// The agent's name.
    pub agent: String,
    /// The cluster of its best route.
    pub cluster: String,
    /// The skill of its best route.
    pub skill: String,
    /// Calibrated probability that it is the right one, 0.0 to 1.0.
    pub confidence: f32,
    /// Whether its best route has examples that were learnt from.
    pub is_taught: bool,
}

/// What the classifier rung says.
#[derive(Debug, Clone, PartialEq)]
pub struct Classified {
    /// Which encoders judged.
    pub tier: Tier,
    /// P(anybody here does this), 0.0 to 1.0.
    pub in_scope: f32,
    /// What that was made of.
    pub features: Features,
    /// Best first, each agent once, at most [`AGENTS_MAX`].
    pub agents: Vec<Classed>,
}

impl Model {
    /// Judges among these routes alone, as if there were no others. `None` when
    /// there is none, or the vectors do not fit the model.
    #[must_use]
    pub fn judge(&self, vectors: &Vectors, among: &[Ranked]) -> Option<Classified> {
        self.judged(&self.fitting(vectors)?, &self.known(among))
    }

    /// Judges among these, which are there, each once, best first.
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
            ..self.resemblance(question, ranked)?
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
            agents: self.agents(ranked, &shares, scope, calibration),
        })
    }

    /// The routes of the list that there are, each once, with their logits: best
    /// first, ties by place.
    fn known(&self, among: &[Ranked]) -> Vec<(u32, f32)> {
        let all = among
            .iter()
            .map(|one| (one.route, bounded(one.logit, LOGIT_MAX)));
        let mut best = sorted(all);
        let mut is_new = vec![true; self.tables.routes.len()];
        best.retain(|(route, _)| is_new.get_mut(*route as usize).is_some_and(std::mem::take));
        best
    }

    /// How the question resembles the examples of the best routes.
    fn resemblance(
        &self,
        question: &CheckedVectors<'_>,
        ranked: &[(u32, f32)],
    ) -> Option<Features> {
        let (best, most) = *ranked.first()?;
        let best = self.tables.routes.get(best as usize)?;
        let count = (best.examples as usize / 2).clamp(1, NEIGHBOURS_MAX);
        let (mut ranges, mut examples) = (Vec::with_capacity(ROUTES_COMPARED), 0);
        for (route, logit) in ranked.iter().take(ROUTES_COMPARED) {
            let is_rival = question.sentence.is_some() && most - logit < RIVAL_LOGITS;
            if examples < EXAMPLES_ENOUGH || is_rival {
                let range = self.examples_of(*route);
                examples += range.len();
                ranges.push(range);
            }
        }
        for range in &ranges {
            self.tables.words_examples.fetch(range, &question.words);
            self.tables.plain_examples.fetch(range, &question.plain);
        }
        let near = |examples, question| Nearest::among(examples, &ranges, question);
        let words = near(&self.tables.words_examples, &question.words);
        let plain = words.again(&self.tables.plain_examples, &question.plain);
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

    fn examples_of(&self, route: u32) -> Range<usize> {
        match self.begins.get(route as usize..).unwrap_or_default() {
            [begin, end, ..] => *begin..*end,
            _ => 0..0,
        }
    }

    /// The agents behind the routes: the shares of all its routes are an agent's.
    fn agents(
        &self,
        ranked: &[(u32, f32)],
        shares: &[f32],
        scope: f32,
        calibration: &Calibration,
    ) -> Vec<Classed> {
        // Of each agent its best route and the sum of its shares; and where that stands, from 1.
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
        let best = sorted(sums.into_iter());
        let shares: Vec<f32> = best.iter().map(|(_, share)| *share).collect();
        let Some(sure) = Confidence::of(&shares, scope, calibration) else {
            return Vec::new();
        };
        let agents = best.into_iter().take(AGENTS_MAX).enumerate();
        let classed = agents.filter_map(|(at, (place, share))| {
            let route = self
                .tables
                .routes
                .get(ranked.get(place as usize)?.0 as usize)?;
            Some(Classed {
                agent: route.agent.clone(),
                cluster: route.cluster.clone(),
                skill: route.skill.clone(),
                confidence: if at == 0 {
                    sure.best
                } else {
                    share * sure.others
                },
                is_taught: route.is_taught,
            })
        });
        classed.collect()
    }
}
