//! WIT bindings of the `contextual` interface.

use super::exports::kgents::router::contextual as wit;
use super::{Router, all, same};
use crate::context::{Context, Outcome, Overlap};
use crate::{excerpt, locality};

impl wit::Guest for Router {
    fn decide_in_context(
        question: wit::Question,
        evidence: wit::Evidence,
        context: wit::Context,
    ) -> wit::Outcome {
        crate::decide_in_context(&question.into(), &evidence.into(), &context.into()).into()
    }

    fn excerpts(text: String) -> Vec<String> {
        excerpt::excerpts(&text)
    }

    fn choose_excerpt(
        text: String,
        whole: wit::Decision,
        decisions: Vec<wit::Decision>,
    ) -> Option<u32> {
        excerpt::choose(&text, &whole.into(), &all(decisions))
    }

    fn localize(
        question: wit::Question,
        decision: wit::Decision,
        cluster: String,
        locality: wit::Locality,
    ) -> wit::Located {
        locality::localize(&question.into(), decision.into(), &cluster, locality.into()).into()
    }
}

impl From<wit::Context> for Context {
    fn from(context: wit::Context) -> Self {
        Self {
            has_asked: context.has_asked,
            is_unreadable: context.is_unreadable,
            overlaps: all(context.overlaps),
        }
    }
}

same!(wit::Overlap => Overlap { agent, other, cosine });
same!(Outcome => wit::Outcome { step, ambiguous });
