//! The `cache` and `similar` stages: an earlier decision for the same request or a paraphrase.

use super::{Routing, RoutingState};
use crate::route_cache::{CacheHit, Decided, Flight, Lookup, Next};
use kgents_directory::Readability;
use kgents_engine::deciders::router::{Alternative, Remembered, Similar};
use kgents_types::Failure;
use std::time::Duration;

/// How long to wait for an identical request in flight: about the routing time on a busy machine.
const SINGLEFLIGHT_WAIT: Duration = Duration::from_millis(250);

/// Maximum length in bytes for the `similar` stage. Its bounds are tuned on one-sentence examples,
/// and long texts with a common preamble look similar whatever they ask.
const PARAPHRASE_BYTES_MAX: usize = 128;

impl Routing {
    pub(super) fn cache<'a>(
        &'a self,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<Option<Remembered>, Failure> {
        let input = &state.input;
        let Some(key) = input.key.as_ref().filter(|_| may_use_cache(state)) else {
            return Ok(None);
        };
        let timeout = state.may_block.then_some(SINGLEFLIGHT_WAIT);
        let served = match self.parts.decisions.lookup(key, &input.directory, timeout) {
            Lookup::Hit(served) => served,
            Lookup::Lead(lead) => {
                *flight = Some(lead);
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

    /// Finds the most similar cached text, with the model's probability for its agent.
    pub(super) fn similar(&self, state: &mut RoutingState) -> Result<Option<Similar>, Failure> {
        let Some((mut similar, served)) = self.nearest(state)? else {
            return Ok(None);
        };
        similar.probability = self.share(state, &similar);
        if similar.probability < similar.probability_min && !state.input.explain {
            return Ok(None);
        }
        similar.alternatives = Some(state.alternatives(served.decided()));
        Ok(Some(similar))
    }

    /// Finds the most similar cached text. Leaves the probability and alternatives unset.
    pub(super) fn nearest(
        &self,
        state: &mut RoutingState,
    ) -> Result<Option<(Similar, CacheHit)>, Failure> {
        let Some(trained) = state.trained.clone() else {
            return Ok(None);
        };
        let (probability_min, cosine_min) = trained.model.similar();
        let is_short =
            state.input.key.is_some() && state.input.normalised.len() <= PARAPHRASE_BYTES_MAX;
        // The static encoder finds all texts of another language similar.
        let is_comparable = || state.whole.is_none() && state.readability() == Readability::English;
        if !is_short || !may_use_cache(state) || probability_min > 1.0 || !is_comparable() {
            return Ok(None);
        }
        self.static_vectors(state, &trained);
        let Some(direction) = state.direction() else {
            return Ok(None);
        };
        let input = &state.input;
        // A text below the minimum is not evidence, but an explanation reports its cosine.
        let floor = if input.explain { 0.0 } else { cosine_min };
        let decisions = &self.parts.decisions;
        let Some((cosine, served)) =
            decisions.nearest(&input.scope, direction, floor, &input.directory)
        else {
            return Ok(None);
        };
        let is_refuted = state
            .overrides
            .rejects(&input.normalised, &served.decided().agent);
        if is_refuted || !self.may_serve(state, &served)? {
            return Ok(None);
        }
        // Use the originally chosen agent, not its successor.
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

    /// Whether the cached agent is eligible for this request, and not excluded for the cached text.
    fn may_serve(&self, state: &RoutingState, served: &CacheHit) -> Result<bool, Failure> {
        let overrides = &state.overrides;
        if overrides.rejects(served.text(), &served.decided().agent) {
            return Ok(false);
        }
        let eligible = self.eligible(state, &[&served.agent])?;
        Ok(eligible.contains(&true))
    }
}

impl RoutingState {
    /// Returns a similar text's alternatives, without the agents excluded for this text.
    pub(super) fn alternatives(&self, decided: &Decided) -> Vec<Alternative> {
        let is_allowed = |one: &&Next| !self.overrides.rejects(&self.input.normalised, &one.agent);
        decided
            .alternatives
            .iter()
            .filter(is_allowed)
            .map(Into::into)
            .collect()
    }
}

/// False if this request keeps a candidate that feedback excludes, since no cached decision does.
fn may_use_cache(state: &RoutingState) -> bool {
    state.holder_excluded_by_others().is_none()
}
