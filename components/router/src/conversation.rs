//! The conversation stage: scores all agents by the message and by the earlier turns, and moves the
//! conversation if another agent is more likely than the current one.

mod memory;
mod new_request;
mod scores;

pub use memory::{Affinity, Memory, Turn};
pub use new_request::new_request;

use crate::builtin::is_builtin;
use crate::calibration::logistic;
use crate::confidence::log_odds;
use crate::features::has_calibrated_cosines;
use crate::question::{
    Alternative, Candidate, Decision, Found, Holder, Method, NearMisses, Rung, Step, alternatives,
};
use crate::reason;
use crate::search::CONFIDENCE_MAX;
use crate::stages::Stages;
use scores::{Scores, confidence_in};

/// Probability from which the conversation moves to an agent that a stage accepted. It is below a
/// half, because a caller can easily return, but cannot leave if this is too high.
pub const SWITCH_MIN: f32 = 0.33;

/// Confidence at which a built-in agent takes over a conversation. Keyword rules choose these
/// agents, so their scores in the search say little.
pub const LEAVE_MIN: f32 = 0.9;

/// The threshold at which the model was fitted. There an agent that no stage accepted takes over
/// from a probability of a half. A higher threshold raises that by as many log-odds.
const FITTED_ACCEPT: f32 = 0.8;

/// The lead, in log-odds, with which earlier turns settle an ambiguous message: four to one.
const LEAD_MIN: f32 = 1.4;

/// A message in a conversation.
pub struct Conversation<'a> {
    /// The message and its evidence.
    pub stages: &'a Stages<'a>,
    /// The agent that last answered, if any.
    pub holder: Option<&'a Holder>,
    /// The host's turn. Without it, the conversation has no memory.
    pub turn: Option<&'a Turn>,
}

impl Conversation<'_> {
    /// Decides whether the agent that a stage accepted takes over.
    #[must_use]
    pub fn after_match(&self, decision: Decision) -> Step {
        let (Some(holder), Some(agent), Some(cluster)) =
            (self.holder, &decision.agent, &decision.cluster)
        else {
            return Step::Decided(decision);
        };
        let best = Alternative {
            agent: agent.clone(),
            cluster: cluster.clone(),
            confidence: decision.confidence,
        };
        let mut all = vec![best.clone()];
        all.extend(decision.alternatives.iter().cloned());
        // The current agent is the best, does the same work well enough, or shares the name that is asked for.
        let own = if self.stages.namesakes.is_empty() {
            confidence_in(&holder.agent, &all)
        } else {
            decision.confidence
        };
        if own >= self.stages.question.accept {
            let reason = reason::conversation_matches(holder, own);
            return Step::Decided(choose(holder, own, all, decision.in_scope, reason));
        }
        let (moves, needed) = if is_builtin(agent) {
            (best.confidence, LEAVE_MIN)
        } else {
            let Some(found) = &self.stages.evidence.search else {
                return Step::Need(Rung::Search);
            };
            let turn = self.turn();
            let moving = self.scores(&turn, found, &all).moving_to(agent);
            (logistic(moving), SWITCH_MIN)
        };
        if moves >= needed {
            let reason = reason::conversation_left(&decision.reason, holder);
            return Step::Decided(Decision { reason, ..decision });
        }
        let reason = reason::same_subject(holder, &best, moves, needed);
        let confidence = own.max(1.0 - moves);
        Step::Decided(choose(holder, confidence, all, decision.in_scope, reason))
    }

    /// Decides a message for which no stage accepted an agent. Returns `None` if no agent has
    /// answered yet, and none is more likely than that no agent fits.
    #[must_use]
    pub fn after_miss(&self, near: &NearMisses) -> Option<Decision> {
        let misses = near.misses.clone();
        let in_scope = near.in_scope;
        let rival = self.rival(near);
        let stricter = log_odds(self.stages.question.accept) - log_odds(FITTED_ACCEPT);
        if let Some((rival, moving)) = rival
            .as_ref()
            .filter(|(_, odds)| *odds >= stricter.max(0.0))
        {
            let confidence = logistic(*moving);
            let reason = reason::conversation_moves(rival, confidence, self.holder);
            return Some(choose(rival, confidence, misses, in_scope, reason));
        }
        let holder = self.holder?;
        let closest = near.misses.iter().find(|miss| miss.agent != holder.agent);
        let reason = reason::conversation_continues(holder, closest);
        let moves = rival.map_or(0.0, |(_, moving)| logistic(moving));
        let confidence = confidence_in(&holder.agent, &misses).max(1.0 - moves);
        Some(choose(holder, confidence, misses, in_scope, reason))
    }

    /// Returns the best other agent of the caller's cluster, and the log-odds of moving to it.
    fn rival(&self, near: &NearMisses) -> Option<(Holder, f32)> {
        let misses = &near.misses;
        let found = self.stages.evidence.search.as_ref();
        // Without cosines, a word like "the" would be enough to begin a conversation.
        let may_begin = |found| self.turn.is_some() && has_calibrated_cosines(found);
        let found = found.filter(|found| self.holder.is_some() || may_begin(found))?;
        let turn = self.turn();
        let scores = self.scores(&turn, found, misses);
        let searched = found
            .candidates
            .iter()
            // An agent that is only named may be paused.
            .filter(|candidate| !candidate.is_only_named())
            .map(|candidate| (&candidate.agent, &candidate.cluster));
        let listed = searched.chain(misses.iter().map(|miss| (&miss.agent, &miss.cluster)));
        let rivals = listed.filter(|(agent, cluster)| {
            **cluster == turn.cluster
                && scores.current != Some(agent.as_str())
                && !is_builtin(agent)
                && self.stages.may_choose(agent, cluster)
        });
        let scored = rivals.map(|(agent, _)| (scores.logit(agent), agent));
        let (best, agent) = scored.max_by(|a, b| a.0.total_cmp(&b.0).then_with(|| b.1.cmp(a.1)))?;
        // Without an agent to stay with, the classifier's refusal stands, and the caller can choose among close agents.
        let is_taught = |one: &Candidate| one.is_taught && one.agent == *agent;
        let is_close = |other: &Alternative| {
            other.agent != *agent && best - scores.logit(&other.agent) < LEAD_MIN
        };
        let is_doubtful =
            found.candidates.iter().any(is_taught) || near.ambiguous.iter().any(is_close);
        if self.holder.is_none() && is_doubtful {
            return None;
        }
        let rival = Holder {
            agent: agent.clone(),
            cluster: turn.cluster.clone(),
        };
        Some((rival, scores.moving_to(agent)))
    }

    fn turn(&self) -> Turn {
        self.turn.cloned().unwrap_or_else(|| Turn {
            new_request: new_request(&self.stages.question.text),
            memory: None,
            cluster: self
                .holder
                .map(|holder| holder.cluster.clone())
                .unwrap_or_default(),
        })
    }

    fn scores<'a>(
        &'a self,
        turn: &'a Turn,
        found: &'a Found,
        confidences: &'a [Alternative],
    ) -> Scores<'a> {
        Scores {
            turn,
            found,
            confidences,
            current: self.holder.map(|holder| holder.agent.as_str()),
            has_asked: self.stages.context.has_asked,
            text_bytes: self.stages.question.text.len(),
        }
    }
}

/// Builds a decision of this stage.
fn choose(
    chosen: &Holder,
    confidence: f32,
    all: Vec<Alternative>,
    in_scope: f32,
    reason: String,
) -> Decision {
    let confidence = confidence.min(CONFIDENCE_MAX);
    Decision {
        agent: Some(chosen.agent.clone()),
        cluster: Some(chosen.cluster.clone()),
        method: Method::Conversation,
        confidence,
        in_scope: in_scope.max(confidence),
        fallback: false,
        reason,
        alternatives: alternatives(all, Some((&chosen.agent, &chosen.cluster))),
    }
}
