//! Narrows a text to its request, if other text is pasted with it. The router proposes excerpts,
//! each is routed as a new request, and the router chooses among the results.

use super::explain::empty_evidence;
use super::state::GatherResult;
use super::{Routing, RoutingState, router_failed, undecided};
use kgents_engine::deciders::router::{Decision, Evidence};
use kgents_search::words::{QUESTION_BYTES_MAX, clean_query};
use kgents_types::Failure;
use std::borrow::Cow;
use std::sync::Arc;

/// A text of at most this length has no excerpts, which saves most requests a call to the router.
const SHORT_BYTES: usize = 50;

/// The end of an oversized text that is kept, because the request may follow the paste.
const END_BYTES: usize = 1_024;

/// Added to the reason of a decision that was made for an excerpt.
pub(super) const EXCERPT: &str = "one line or sentence decided, and the rest counts as pasted text";

/// Maximum number of excerpts that are routed.
const EXCERPTS_MAX: usize = 5;

/// Cuts the middle out of a text that is longer than routing reads.
pub(super) fn both_ends(text: &str) -> Cow<'_, str> {
    let text = text.trim();
    if text.len() <= QUESTION_BYTES_MAX {
        return Cow::Borrowed(text);
    }
    let start = text.floor_char_boundary(QUESTION_BYTES_MAX - END_BYTES - 1);
    let end = text.ceil_char_boundary(text.len() - END_BYTES);
    let parts = [text.get(..start), text.get(end..)];
    Cow::Owned(parts.map(Option::unwrap_or_default).join(" "))
}

impl Routing {
    /// Replaces the text by the excerpt that is its request, if there is one. Runs once per request.
    pub(super) fn find_request(&self, state: &mut RoutingState) -> Result<GatherResult, Failure> {
        let is_name = state.evidence.exact.iter().flatten().next().is_some();
        if state.is_request_found || is_name || state.input.text.len() <= SHORT_BYTES {
            return Ok(GatherResult::Done);
        }
        let router = &self.parts.router;
        let text = &state.input.text;
        let excerpts = router.excerpts(text).map_err(router_failed)?;
        if excerpts.is_empty() {
            state.is_request_found = true;
            return Ok(GatherResult::Done);
        }
        if !state.may_block {
            return Ok(GatherResult::Later);
        }
        let (whole_decision, whole) = self.decide_alone(state, text.clone())?;
        // After one failure of the encoder, do not wait for it again.
        let limit = if whole.is_encoder_failing() {
            0
        } else {
            EXCERPTS_MAX
        };
        let excerpts = excerpts.iter().take(limit);
        let decided = excerpts.map(|excerpt| self.decide_alone(state, clean_query(excerpt)));
        let (decisions, states): (Vec<_>, Vec<_>) = decided.collect::<Result<_, _>>()?;
        let index = router.choose_excerpt(text, &whole_decision, &decisions);
        let index = index.map_err(router_failed)?;
        let failed = states.iter().find(|other| other.is_encoder_failing());
        state.degraded = state.degraded.or(failed.and_then(|other| other.degraded));
        let chosen = index.and_then(|index| states.into_iter().nth(index as usize));
        state.narrow_to(chosen.unwrap_or(whole));
        Ok(GatherResult::Done)
    }

    /// Scores a text as a new request of the same caller. Feedback on the whole text still applies.
    fn decide_alone(
        &self,
        state: &RoutingState,
        text: String,
    ) -> Result<(Decision, RoutingState), Failure> {
        let mut input = state.input.clone();
        input.text = text;
        input.explain = false;
        input.has_context = false;
        input.holder = None;
        let mut alone =
            RoutingState::new(input, state.trained.clone(), Arc::clone(&state.overrides));
        alone.may_block = true;
        alone.is_request_found = true;
        alone.evidence = Evidence {
            classifier: None,
            search: None,
            ..empty_evidence()
        };
        let decision = self.conclude(&mut alone, &mut None)?;
        Ok((decision.ok_or_else(undecided)?, alone))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_text_keeps_its_start_and_its_end() {
        let text = format!(
            "Hello. {}\n\nSummarize this",
            "ü".repeat(QUESTION_BYTES_MAX)
        );
        let kept = both_ends(&text);
        assert!(kept.starts_with("Hello. ü") && kept.ends_with("ü\n\nSummarize this"));
        assert!(kept.len() <= QUESTION_BYTES_MAX);
        assert_eq!(both_ends(" short "), "short");
    }
}
