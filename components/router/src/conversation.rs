//! The conversation stage: a message stays with the current agent, unless another agent is
//! accepted for it and the message is likely to change the subject.

use crate::builtin::is_builtin;
use crate::calibration::logistic;
use crate::confidence::log_odds;
use crate::features::has_vectors;
use crate::question::{
    Alternative, Decision, Found, Holder, Method, NearMisses, Rung, Step, alternatives, probability,
};
use crate::reason;
use crate::search::CONFIDENCE_MAX;
use crate::stages::Stages;

/// Probability of a new subject from which the conversation moves to the other agent. It is below
/// a half, because a caller can easily return, but cannot leave if this is too high.
pub const SWITCH_MIN: f32 = 0.33;

/// Confidence at which a built-in agent takes over a conversation. Keyword rules choose these
/// agents, so their scores in the search say little.
pub const LEAVE_MIN: f32 = 0.9;

// The log-odds of a new subject are a logistic regression on the fields of `Turn`. See
// docs/internals/routing.md for the data.
const INTERCEPT: f32 = -10.67;
const PER_CONFIDENCE_LOG_ODDS: f32 = 0.6;
const PER_LEAD: f32 = 4.45;
const AFTER_QUESTION: f32 = -1.2;
const PER_LOG_BYTES: f32 = 2.11;

/// Length from which a message is no more likely to be a complete request.
const SENTENCE_BYTES_MAX: usize = 100;

/// The data has hardly any shorter requests, but callers can be terse. So unless it answers a
/// question, a message counts as twice its length, up to this.
const TERSE_BYTES: usize = 30;

/// The lead that an agent with examples has at least. The classifier has accepted it against the
/// current agent, which the search may not see. Assumed: the data has no examples.
const TAUGHT_LEAD_MIN: f32 = 0.3;

/// Length from which a message after the agent's question is probably the text that the agent
/// asked for, and what that adds to the log-odds. Assumed: the data has no pasted text.
const PASTED_BYTES: usize = 200;
const PASTED_ANSWER: f32 = -3.0;

/// Weights of the coverage in an agent's score, with and without a cosine. The second is assumed,
/// so that both kinds of score have about the same range.
const COVERAGE_BESIDE_COSINE: f32 = 0.35;
const COVERAGE_ALONE: f32 = 0.7;

/// A message for which an agent other than the current one is the best match.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Turn {
    /// The confidence in that agent if the message were a new request, 0.0 to 1.0.
    pub confidence: f32,
    /// That agent's score in the search, minus the current agent's.
    pub lead: f32,
    /// Whether the current agent has just asked the caller for something.
    pub has_asked: bool,
    /// The message's length.
    pub text_bytes: usize,
}

impl Turn {
    /// Probability, 0.0 to 1.0, that the message changes the subject to the other agent's.
    #[must_use]
    pub fn new_subject(self) -> f32 {
        let confidence = probability(self.confidence).min(CONFIDENCE_MAX);
        let length = self.text_bytes.clamp(1, SENTENCE_BYTES_MAX);
        let length = match self.has_asked {
            true => length,
            false => length.max(TERSE_BYTES.min(2 * length)),
        };
        let asked = match self.has_asked {
            true if self.text_bytes >= PASTED_BYTES => AFTER_QUESTION + PASTED_ANSWER,
            true => AFTER_QUESTION,
            false => 0.0,
        };
        logistic(
            INTERCEPT
                + PER_CONFIDENCE_LOG_ODDS * log_odds(confidence)
                + PER_LEAD * self.lead
                + PER_LOG_BYTES * libm::logf(length as f32)
                + asked,
        )
    }
}

/// Decides whether the agent that a stage accepted takes over the conversation.
#[must_use]
pub fn apply(stages: &Stages<'_>, holder: &Holder, decision: Decision) -> Step {
    let (Some(agent), Some(cluster)) = (&decision.agent, &decision.cluster) else {
        return Step::Decided(decision);
    };
    let best = Alternative {
        agent: agent.clone(),
        cluster: cluster.clone(),
        confidence: decision.confidence,
    };
    let mut all = vec![best.clone()];
    all.extend(decision.alternatives.iter().cloned());
    // The current agent is the best, or does the same work well enough.
    let own = confidence_in(holder, &all);
    if own >= stages.question.accept {
        let reason = reason::conversation_matches(holder, own);
        return Step::Decided(stay(holder, own, all, decision.in_scope, reason));
    }
    let (new_subject, needed) = if is_builtin(agent) {
        (best.confidence, LEAVE_MIN)
    } else {
        let Some(found) = &stages.evidence.search else {
            return Step::Need(Rung::Search);
        };
        (new_subject(stages, holder, &best, found), SWITCH_MIN)
    };
    if new_subject >= needed {
        let reason = reason::conversation_left(&decision.reason, holder);
        return Step::Decided(Decision { reason, ..decision });
    }
    let reason = reason::same_subject(holder, &best, new_subject, needed);
    let confidence = own.max(1.0 - new_subject);
    Step::Decided(stay(holder, confidence, all, decision.in_scope, reason))
}

/// Continues the conversation when no stage accepted an agent.
#[must_use]
pub fn resume(stages: &Stages<'_>, holder: &Holder, near: NearMisses) -> Decision {
    let rival = near.misses.iter().find(|miss| miss.agent != holder.agent);
    let reason = reason::conversation_continues(holder, rival);
    let contest = rival.zip(stages.evidence.search.as_ref());
    let new_subject = contest.map_or(0.0, |(rival, found)| {
        new_subject(stages, holder, rival, found).min(rival.confidence)
    });
    let confidence = confidence_in(holder, &near.misses).max(1.0 - new_subject);
    stay(holder, confidence, near.misses, near.in_scope, reason)
}

fn new_subject(stages: &Stages<'_>, holder: &Holder, rival: &Alternative, found: &Found) -> f32 {
    let mut classified = stages
        .evidence
        .classifier
        .iter()
        .flatten()
        .flat_map(|all| &all.agents);
    let is_taught = classified.any(|one| one.is_taught && one.agent == rival.agent)
        || found
            .candidates
            .iter()
            .any(|one| one.is_taught && one.agent == rival.agent);
    let lead = score(found, &rival.agent) - score(found, &holder.agent);
    Turn {
        confidence: rival.confidence,
        lead: if is_taught {
            lead.max(TAUGHT_LEAD_MIN)
        } else {
            lead
        },
        has_asked: stages.context.has_asked,
        text_bytes: stages.question.text.len(),
    }
    .new_subject()
}

/// Returns an agent's score in the search; 0.0 if it is not listed.
fn score(found: &Found, agent: &str) -> f32 {
    let has_vectors = has_vectors(found);
    let listed = found.candidates.iter().filter(|one| one.agent == agent);
    let scores = listed.map(|one| match one.vector.filter(|_| has_vectors) {
        Some(cosine) => probability(cosine) + COVERAGE_BESIDE_COSINE * probability(one.coverage),
        None => COVERAGE_ALONE * probability(one.coverage),
    });
    scores.fold(0.0, f32::max)
}

/// Builds the decision for the current agent.
fn stay(
    holder: &Holder,
    confidence: f32,
    all: Vec<Alternative>,
    in_scope: f32,
    reason: String,
) -> Decision {
    let confidence = confidence.min(CONFIDENCE_MAX);
    Decision {
        agent: Some(holder.agent.clone()),
        cluster: Some(holder.cluster.clone()),
        method: Method::Conversation,
        confidence,
        in_scope: in_scope.max(confidence),
        fallback: false,
        reason,
        alternatives: alternatives(all, Some((&holder.agent, &holder.cluster))),
    }
}

/// Returns the confidence in the current agent if the message were a new request.
fn confidence_in(holder: &Holder, all: &[Alternative]) -> f32 {
    let own = all.iter().filter(|one| one.agent == holder.agent);
    own.map(|one| one.confidence).fold(0.0, f32::max)
}
