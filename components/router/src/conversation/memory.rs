//! A conversation's memory: each agent's mean score over the turns since the subject last changed.

use super::new_request::LOG_ODDS_MAX;
use crate::calibration::logistic;
use crate::features::has_calibrated_cosines;
use crate::question::{Candidate, Found, probability};
use crate::sort::ordered;

/// Agents beyond this many match too little to take over a conversation.
const REMEMBERED_MAX: usize = 16;

/// The usual lead of the right agent, with and without cosines. It stands in for a missing memory.
const ASSUMED_SCORE: f32 = 0.25;
const ASSUMED_COVERAGE: f32 = 0.15;

/// How well an agent has matched the conversation's current subject.
#[derive(Debug, Clone, PartialEq)]
pub struct Affinity {
    /// The agent's name.
    pub agent: String,
    /// The weighted mean of its scores, 0.0 or more.
    pub score: f32,
}

/// What a conversation has been about.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Memory {
    /// At most 16, best first.
    pub agents: Vec<Affinity>,
    /// The number of turns behind the means.
    pub weight: f32,
}

/// One message of a conversation.
#[derive(Debug, Clone, PartialEq)]
pub struct Turn {
    /// See [`new_request`](super::new_request()).
    pub new_request: f32,
    /// The memory after the turn before, if the host has it.
    pub memory: Option<Memory>,
    /// The caller's cluster.
    pub cluster: String,
}

impl Turn {
    /// Returns `new_request` within its range. NaN becomes 0.0.
    pub(super) fn new_request_log_odds(&self) -> f32 {
        if self.new_request.is_nan() {
            0.0
        } else {
            self.new_request.clamp(-LOG_ODDS_MAX, LOG_ODDS_MAX)
        }
    }

    /// Probability that the message continues the subject, judging by its words.
    pub(super) fn continues(&self) -> f32 {
        logistic(-self.new_request_log_odds())
    }

    /// Returns an agent's mean score before this turn. `current` is the conversation's agent.
    pub(super) fn remembered(&self, agent: &str, current: Option<&str>, has_cosines: bool) -> f32 {
        match &self.memory {
            Some(memory) => {
                let known = memory
                    .agents
                    .iter()
                    .find(|affinity| affinity.agent == agent);
                known.map_or(0.0, |affinity| probability(affinity.score))
            }
            None if current != Some(agent) => 0.0,
            None if has_cosines => ASSUMED_SCORE,
            None => ASSUMED_COVERAGE,
        }
    }

    /// Returns the memory after this turn. The earlier turns count as far as it continues them.
    #[must_use]
    pub fn remember(&self, current: Option<&str>, found: &Found) -> Memory {
        let assumed = f32::from(current.is_some());
        let before = self.memory.as_ref().map_or(assumed, |memory| memory.weight);
        let kept = self.continues() * before.max(0.0);
        let earlier = self.memory.iter().flat_map(|memory| &memory.agents);
        let names = found
            .candidates
            .iter()
            .map(|candidate| candidate.agent.as_str());
        let names = names.chain(earlier.map(|affinity| affinity.agent.as_str()));
        let mut names = ordered(names.chain(current), Ord::cmp);
        names.dedup();
        let has_cosines = has_calibrated_cosines(found);
        let mean = |agent: &str| {
            let listed = found
                .candidates
                .iter()
                .filter(|candidate| candidate.agent == agent);
            let now = listed
                .map(|candidate| score(candidate, has_cosines))
                .fold(0.0, f32::max);
            Affinity {
                agent: agent.to_owned(),
                score: (kept * self.remembered(agent, current, has_cosines) + now) / (kept + 1.0),
            }
        };
        let means = names.into_iter().map(mean);
        let mut agents = ordered(means, |a, b| b.score.total_cmp(&a.score));
        agents.truncate(REMEMBERED_MAX);
        Memory {
            agents,
            weight: kept + 1.0,
        }
    }
}

/// Returns a candidate's score for one message.
pub(super) fn score(candidate: &Candidate, has_cosines: bool) -> f32 {
    let cosine = candidate.vector.unwrap_or(0.0);
    let coverage = candidate.coverage;
    if has_cosines {
        kgents_fusion::score(probability(cosine), probability(coverage))
    } else {
        probability(coverage)
    }
}
