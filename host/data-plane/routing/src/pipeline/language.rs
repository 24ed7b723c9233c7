//! Keeps a text from the encoders that cannot read its language. To an English encoder, all texts
//! of another language look alike, so a card in that language would get them all.

use super::{Routing, RoutingState};
use kgents_directory::{Readability, readability, reads_only_english};
use kgents_engine::deciders::router::{Decision, Method};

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

    /// Whether a text that may not be English was matched with a card that is not. A few words do not
    /// tell another language from jargon, but together with such a match they do.
    pub(super) fn is_captured_by_language(
        &self,
        state: &RoutingState,
        decision: &Decision,
    ) -> bool {
        let agent = decision.agent.as_deref();
        matches!(decision.method, Method::Classifier | Method::Search)
            && self.reads_only_english()
            && state.readability() == Readability::Doubtful
            && agent
                .and_then(|name| state.input.directory.agent(name))
                .is_some_and(|agent| agent.foreign_language().is_some())
    }

    pub(super) fn reads_only_english(&self) -> bool {
        reads_only_english(self.parts.catalog.encoder())
    }
}
