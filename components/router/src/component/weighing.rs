//! WIT bindings of the `weighing` interface.

use super::exports::kgents::router::weighing as wit;
use super::{Router, all, same};
use crate::doubts::{self, NameRival};
use crate::weighing::{self, Hit, SkillFit, Training, Weight};

impl wit::Guest for Router {
    fn weigh(hits: Vec<wit::Hit>) -> Vec<wit::Weight> {
        all(weighing::weigh(&all(hits)))
    }

    fn accepts_skill(fit: wit::SkillFit) -> bool {
        weighing::accepts_skill(match fit {
            wit::SkillFit::InScope(probability) => SkillFit::InScope(probability),
            wit::SkillFit::Coverage(coverage) => SkillFit::Coverage(coverage),
        })
    }

    fn overrules_name(rival: wit::NameRival, accept: f32) -> bool {
        doubts::overrules_name(rival.into(), accept)
    }

    fn new_card_threshold() -> f32 {
        doubts::NEW_CARD_THRESHOLD
    }

    fn is_misread(is_text_doubtful: bool, is_card_foreign: bool) -> bool {
        doubts::is_misread(is_text_doubtful, is_card_foreign)
    }
}

impl From<wit::Hit> for Hit {
    fn from(hit: wit::Hit) -> Self {
        Self {
            is_scored: hit.is_scored,
            coverage: hit.coverage,
            vector: hit.vector,
            is_builtin: hit.is_builtin,
            is_foreign: hit.is_foreign,
            name_words: hit.name_words,
            training: hit.training.map(Into::into),
        }
    }
}

same!(wit::Training => Training { card_examples, taught_examples, skill_cosine });
same!(Weight => wit::Weight { coverage, is_taught });
same!(wit::NameRival => NameRival { confidence, is_taught, is_builtin, is_named });
