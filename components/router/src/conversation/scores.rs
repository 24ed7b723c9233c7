//! Scores a turn's options with one conditional logit: each agent, and that no agent fits.
//! `conversation/README.md` has the data and the fitting.

use super::memory::{Turn, score};
use super::new_request::LOG_ODDS_MAX;
use crate::confidence::log_odds;
use crate::features::has_calibrated_cosines;
use crate::question::{Alternative, Found, probability};
use crate::search::CONFIDENCE_MAX;

include!(concat!(env!("OUT_DIR"), "/conversation.rs"));

/// Length from which a message after the agent's question is probably the text that the agent
/// asked for, and what that adds to its logit. Assumed: the data has no pasted text.
const PASTED_BYTES: usize = 200;
const PASTED_ANSWER: f32 = 5.0;

/// The weights of the terms of a logit.
struct Weights {
    /// Of the agent's score, as far as the message reads like a new request. A follow-up may name
    /// another subject in passing: "the hotel was 300 euros".
    score: f32,
    /// Of the agent's confidence for the message as a new request.
    confidence: f32,
    /// Of the log-odds of that confidence, from zero up.
    certainty: f32,
    /// Of the agent's remembered score, as far as the message continues the subject.
    memory: f32,
    current: f32,
    current_new_request: f32,
    current_asked: f32,
    nobody: f32,
    nobody_new_request: f32,
    /// Added for the first message.
    nobody_opening: f32,
    /// Added after messages that were all refused.
    nobody_refused: f32,
}

/// The evidence about one turn.
pub(super) struct Scores<'a> {
    pub(super) turn: &'a Turn,
    pub(super) found: &'a Found,
    /// The confidences for the message as a new request.
    pub(super) confidences: &'a [Alternative],
    /// The conversation's agent.
    pub(super) current: Option<&'a str>,
    pub(super) has_asked: bool,
    pub(super) text_bytes: usize,
}

impl Scores<'_> {
    /// Returns the log-odds that the message is for `rival`, against staying with the current agent.
    /// A message that no agent fits stays too.
    pub(super) fn moving_to(&self, rival: &str) -> f32 {
        let weights = self.weights();
        let new_request = self.turn.new_request_log_odds();
        let nobody = weights.nobody + weights.nobody_new_request * new_request;
        let Some(current) = self.current else {
            let unrouted = match self.turn.memory {
                Some(_) => weights.nobody_refused,
                None => weights.nobody_opening,
            };
            return self.logit(rival) - nobody - unrouted;
        };
        let asked = if !self.has_asked {
            0.0
        } else if self.text_bytes >= PASTED_BYTES {
            weights.current_asked + PASTED_ANSWER
        } else {
            weights.current_asked
        };
        let bonus = weights.current + weights.current_new_request * new_request + asked;
        let stays = libm::expf(self.logit(current) + bonus) + libm::expf(nobody);
        self.logit(rival) - libm::logf(stays)
    }

    /// Returns the part of the logit that every agent has.
    pub(super) fn logit(&self, agent: &str) -> f32 {
        let weights = self.weights();
        let has_cosines = has_calibrated_cosines(self.found);
        let request_share = f32::midpoint(1.0, self.turn.new_request_log_odds() / LOG_ODDS_MAX);
        let listed = self
            .found
            .candidates
            .iter()
            .filter(|candidate| candidate.agent == agent);
        let searched = listed.map(|candidate| score(candidate, has_cosines));
        let confidence = confidence_in(agent, self.confidences);
        let remembered = self.turn.remembered(agent, self.current, has_cosines);
        weights.score * request_share * searched.fold(0.0, f32::max)
            + weights.confidence * confidence
            + weights.certainty * log_odds(confidence.clamp(0.5, CONFIDENCE_MAX))
            + weights.memory * self.turn.continues() * remembered
    }

    fn weights(&self) -> &'static Weights {
        if has_calibrated_cosines(self.found) {
            &ENCODER
        } else {
            &LEXICAL
        }
    }
}

/// Returns an agent's highest confidence; 0.0 if it is not listed.
pub(super) fn confidence_in(agent: &str, all: &[Alternative]) -> f32 {
    let own = all.iter().filter(|class| class.agent == agent);
    own.map(|class| probability(class.confidence))
        .fold(0.0, f32::max)
}
