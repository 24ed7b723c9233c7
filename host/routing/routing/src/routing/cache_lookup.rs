//! The `cache` and `similar` stages: an earlier decision for the same request or a paraphrase.

use super::{Routing, RoutingState};
use crate::route_cache::{Decided, Flight, Lookup, Next, Served};
use kgents_engine::deciders::router::{Alternative, Remembered, Similar};
use kgents_types::Failure;
use std::time::Duration;

/// How long to wait for whoever decides the same question: as long as deciding takes
/// on a machine that is busy.
const SINGLEFLIGHT_WAIT: Duration = Duration::from_millis(250);

/// Longest question that is taken for a paraphrase, in bytes: the bounds are found on examples,
/// which are a sentence, and long texts that share a preamble are near whatever they go on to ask.
const PARAPHRASE_BYTES_MAX: usize = 128;

impl Routing {
    pub(super) fn cache<'a>(
        &'a self,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<Option<Remembered>, Failure> {
        let asked = &state.asked;
        let Some(key) = asked.key.as_ref().filter(|_| may_remember(state)) else {
            return Ok(None);
        };
        let timeout = state.may_block.then_some(SINGLEFLIGHT_WAIT);
        let served = match self.parts.decisions.lookup(key, &asked.directory, timeout) {
            Lookup::Hit(served) => served,
            Lookup::Lead(to_decide) => {
                *flight = Some(to_decide);
                return Ok(None);
            }
            Lookup::Pass => return Ok(None),
        };
        if !self.may_serve(state, &served)? {
            return Ok(None);
        }
        let served = state.remembered.insert(served);
        Ok(Some(Remembered {
            confidence: served.decided().confidence,
            alternatives: served
                .decided()
                .alternatives
                .iter()
                .map(Into::into)
                .collect(),
            agent: served.agent.name.clone(),
            cluster: served.agent.cluster.to_string(),
            instead_of: served.instead_of.clone(),
        }))
    }

    /// The nearest text that was decided, with what the model makes of going there.
    pub(super) fn similar(&self, state: &mut RoutingState) -> Result<Option<Similar>, Failure> {
        let Some((mut similar, served)) = self.nearest(state)? else {
            return Ok(None);
        };
        similar.probability = self.share(state, &similar);
        if similar.probability < similar.probability_min && !state.asked.explain {
            return Ok(None);
        }
        similar.alternatives = Some(state.alternatives(served.decided()));
        Ok(Some(similar))
    }

    /// The same without probability and alternatives, and what was decided of that text.
    pub(super) fn nearest(
        &self,
        state: &mut RoutingState,
    ) -> Result<Option<(Similar, Served)>, Failure> {
        let Some(learnt) = state.learnt.clone() else {
            return Ok(None);
        };
        let (probability_min, cosine_min) = learnt.model.similar();
        let is_short =
            state.asked.key.is_some() && state.asked.normal.len() <= PARAPHRASE_BYTES_MAX;
        if !is_short || !may_remember(state) || probability_min > 1.0 {
            return Ok(None);
        }
        self.in_words(state, &learnt);
        let Some(direction) = state.direction() else {
            return Ok(None);
        };
        let asked = &state.asked;
        // What is further away is no evidence, but an explanation tells how far.
        let to = (direction, if asked.explain { 0.0 } else { cosine_min });
        let decisions = &self.parts.decisions;
        let Some((cosine, served)) = decisions.nearest(&asked.scope, to, &asked.directory) else {
            return Ok(None);
        };
        let is_refuted = state
            .rejections
            .rejects(&asked.normal, &served.decided().agent);
        if is_refuted || !self.may_serve(state, &served)? {
            return Ok(None);
        }
        // Where that one was led to then, before a successor took over.
        let decided = served.decided();
        let similar = Similar {
            agent: decided.agent.as_str().to_owned(),
            cluster: decided.cluster.as_str().to_owned(),
            confidence: decided.confidence,
            cosine,
            probability: 0.0,
            probability_min,
            cosine_min,
            alternatives: None,
        };
        Ok(Some((similar, served)))
    }

    /// Whether what was decided before may be served to this caller for these words.
    fn may_serve(&self, state: &RoutingState, served: &Served) -> Result<bool, Failure> {
        let rejections = &state.rejections;
        if rejections.rejects(served.text(), &served.decided().agent) {
            return Ok(false);
        }
        let eligible = self.eligible(state, &[&served.agent])?;
        Ok(eligible.contains(&true))
    }
}

impl RoutingState {
    /// Who came next for a similar text, but for those refuted for this one.
    pub(super) fn alternatives(&self, decided: &Decided) -> Vec<Alternative> {
        let is_left = |one: &&Next| !self.rejections.rejects(&self.asked.normal, &one.agent);
        decided
            .alternatives
            .iter()
            .filter(is_left)
            .map(Into::into)
            .collect()
    }
}

/// What is remembered was weighed without the agents that callers refuted.
fn may_remember(state: &RoutingState) -> bool {
    state.refuted_by_others().is_none()
}
