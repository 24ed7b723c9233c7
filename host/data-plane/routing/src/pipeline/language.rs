//! Keeps a text from the encoders that cannot read its language. To an English encoder, all texts
//! of another language look alike, so a card in that language would get them all.

use super::{Routing, RoutingState, router_failed};
use kgents_directory::{Readability, readability, reads_only_english};
use kgents_engine::deciders::router::{Decision, Method};
use kgents_types::Failure;

/// Added to the reason for refusing such a text.
pub(super) const UNREADABLE: &str = "the text is not English, so only its words were compared; \
    `kgents encoder install --multilingual` reads other languages";

impl RoutingState {
    /// Whether the English encoders can read the text.
    pub(super) fn readability(&self) -> Readability {
        *self
            .readability
            .get_or_init(|| readability(&self.input.text))
    }
}

impl Routing {
    /// Whether no encoder of this mesh can read the text.
    pub(super) fn is_unreadable(&self, state: &RoutingState) -> bool {
        self.reads_only_english() && state.readability() == Readability::Foreign
    }

    /// Whether the router finds that the encoders matched a text with a card only by their language.
    pub(super) fn is_captured_by_language(
        &self,
        state: &RoutingState,
        decision: &Decision,
    ) -> Result<bool, Failure> {
        let is_encoded = matches!(decision.method, Method::Classifier | Method::Search);
        if !is_encoded || !self.reads_only_english() || self.is_unreadable(state) {
            return Ok(false);
        }
        let is_text_doubtful = state.readability() == Readability::Doubtful;
        let agent = decision.agent.as_deref();
        let is_card_foreign = agent
            .and_then(|name| state.input.directory.agent(name))
            .is_some_and(|agent| agent.foreign_language().is_some());
        if !is_text_doubtful && !is_card_foreign {
            return Ok(false);
        }
        let is_misread = self
            .parts
            .router
            .is_misread(is_text_doubtful, is_card_foreign);
        is_misread.map_err(router_failed)
    }

    pub(super) fn reads_only_english(&self) -> bool {
        reads_only_english(self.parts.catalog.encoder())
    }
}
