//! WebAssembly exports: converts between the WIT bindings and the native types.

#![allow(
    missing_docs,
    reason = "generated from the WIT, which documents every item"
)]

mod classifier;
mod contextual;
mod conversing;
mod copies;
mod steering;
mod teaching;
mod weighing;

use crate::{locality, question as pure};
use exports::kgents::router::routing as wit;

wit_bindgen::generate!({ world: "teaching-router", path: "../../wit/router" });

/// Implements `From` between two records with the same fields.
macro_rules! same {
    ($from:path => $to:path { $($field:ident),* $(,)? }) => {
        impl From<$from> for $to {
            fn from($from { $($field),* }: $from) -> Self {
                Self { $($field: $field.into()),* }
            }
        }
    };
}
use same;

#[global_allocator]
static HEAP: crate::allocator::FreeListAllocator = crate::allocator::FreeListAllocator::new();

struct Router;

export!(Router);

impl wit::Guest for Router {
    type Model = crate::model::Model;

    fn decide(question: wit::Question, evidence: wit::Evidence) -> wit::Step {
        crate::decide(&question.into(), &evidence.into()).into()
    }

    fn locate(sides: wit::Sides, locality: wit::Locality) -> Option<wit::Located> {
        let sides = locality::Sides {
            text: sides.text,
            local: sides.local.into(),
            failed: sides.failed,
            remote: sides.remote.map(Into::into),
            is_twin: sides.is_twin,
        };
        locality::locate(&sides, locality.into()).map(Into::into)
    }
}

fn all<A, B: From<A>>(values: Vec<A>) -> Vec<B> {
    values.into_iter().map(Into::into).collect()
}

same!(wit::Question => pure::Question { text, target, accept });
same!(wit::Locality => locality::Locality { prefer_local, penalty });
same!(locality::Located => wit::Located { decision, is_remote, why });
same!(wit::Named => pure::Named { agent, cluster, via });
same!(wit::Ruled => pure::Ruled { agent, cluster, rule });
same!(wit::Holder => pure::Holder { agent, cluster });
same!(wit::Candidate => pure::Candidate { agent, cluster, skill, lexical, coverage, vector, is_taught });
same!(wit::Alternative => pure::Alternative { agent, cluster, confidence });
same!(pure::Alternative => wit::Alternative { agent, cluster, confidence });

impl From<wit::Similar> for pure::Similar {
    fn from(found: wit::Similar) -> Self {
        Self {
            agent: found.agent,
            cluster: found.cluster,
            confidence: found.confidence,
            cosine: found.cosine,
            probability: found.probability,
            probability_min: found.probability_min,
            cosine_min: found.cosine_min,
            alternatives: all(found.alternatives.unwrap_or_default()),
        }
    }
}

impl From<wit::Evidence> for pure::Evidence {
    fn from(evidence: wit::Evidence) -> Self {
        let wit::Evidence {
            exact,
            rule,
            conversation,
            cache,
            similar,
            classifier,
            search,
            fallback,
        } = evidence;
        Self {
            exact: exact.map(all),
            rule: rule.map(|ruled| ruled.map(Into::into)),
            conversation: conversation.map(|holder| holder.map(Into::into)),
            cache: cache.map(|found| found.map(Into::into)),
            similar: similar.map(|found| found.map(Into::into)),
            classifier: classifier.map(|classified| classified.map(Into::into)),
            search: search.map(Into::into),
            fallback,
        }
    }
}

impl From<wit::Remembered> for pure::Remembered {
    fn from(found: wit::Remembered) -> Self {
        let wit::Remembered {
            agent,
            cluster,
            confidence,
            alternatives,
            instead_of,
        } = found;
        Self {
            agent,
            cluster,
            confidence,
            alternatives: all(alternatives),
            instead_of,
        }
    }
}

impl From<wit::Found> for pure::Found {
    fn from(
        wit::Found {
            candidates,
            encoder,
        }: wit::Found,
    ) -> Self {
        Self {
            candidates: all(candidates),
            encoder,
        }
    }
}

impl From<pure::Step> for wit::Step {
    fn from(step: pure::Step) -> Self {
        match step {
            pure::Step::Need(rung) => Self::Need(rung.into()),
            pure::Step::Decided(decision) => Self::Decided(decision.into()),
        }
    }
}

impl From<pure::Rung> for wit::Rung {
    fn from(rung: pure::Rung) -> Self {
        match rung {
            pure::Rung::Exact => Self::Exact,
            pure::Rung::Rule => Self::Rule,
            pure::Rung::Conversation => Self::Conversation,
            pure::Rung::Cache => Self::Cache,
            pure::Rung::Similar => Self::Similar,
            pure::Rung::Classifier => Self::Classifier,
            pure::Rung::Search => Self::Search,
            pure::Rung::Fallback => Self::Fallback,
        }
    }
}

impl From<pure::Method> for wit::Method {
    fn from(method: pure::Method) -> Self {
        match method {
            pure::Method::Exact => Self::Exact,
            pure::Method::Rule => Self::Rule,
            pure::Method::Conversation => Self::Conversation,
            pure::Method::Cache => Self::Cache,
            pure::Method::Similar => Self::Similar,
            pure::Method::Classifier => Self::Classifier,
            pure::Method::Search => Self::Search,
            pure::Method::Fallback => Self::Fallback,
        }
    }
}

impl From<pure::Decision> for wit::Decision {
    fn from(decision: pure::Decision) -> Self {
        let pure::Decision {
            agent,
            cluster,
            method,
            confidence,
            in_scope,
            fallback,
            reason,
            alternatives,
        } = decision;
        Self {
            agent,
            cluster,
            method: method.into(),
            confidence,
            in_scope,
            fallback,
            reason,
            alternatives: all(alternatives),
        }
    }
}

impl From<wit::Decision> for pure::Decision {
    fn from(decision: wit::Decision) -> Self {
        use pure::Method as M;
        let methods = [
            M::Exact,
            M::Rule,
            M::Conversation,
            M::Cache,
            M::Similar,
            M::Classifier,
            M::Search,
        ];
        let method = methods
            .into_iter()
            .find(|method| wit::Method::from(*method) == decision.method);
        Self {
            agent: decision.agent,
            cluster: decision.cluster,
            method: method.unwrap_or(M::Fallback),
            confidence: decision.confidence,
            in_scope: decision.in_scope,
            fallback: decision.fallback,
            reason: decision.reason,
            alternatives: all(decision.alternatives),
        }
    }
}
