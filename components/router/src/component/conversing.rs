//! WIT bindings of the `conversing` interface.

use super::exports::kgents::router::conversing as wit;
use super::{Router, all, same};
use crate::conversation::{self, Affinity, Memory, Turn};

impl wit::Guest for Router {
    fn new_request(text: String) -> f32 {
        conversation::new_request(&text)
    }

    fn decide_turn(
        question: wit::Question,
        evidence: wit::Evidence,
        context: wit::Context,
        turn: wit::Turn,
    ) -> wit::Outcome {
        let question = question.into();
        let evidence = evidence.into();
        crate::decide_turn(&question, &evidence, &context.into(), Some(&turn.into())).into()
    }

    fn remember(turn: wit::Turn, current: Option<String>, found: wit::Found) -> wit::Memory {
        let memory = Turn::from(turn).remember(current.as_deref(), &found.into());
        wit::Memory {
            agents: all(memory.agents),
            weight: memory.weight,
        }
    }
}

impl From<wit::Turn> for Turn {
    fn from(turn: wit::Turn) -> Self {
        Self {
            new_request: turn.new_request,
            memory: turn.memory.map(|memory| Memory {
                agents: all(memory.agents),
                weight: memory.weight,
            }),
            cluster: turn.cluster,
        }
    }
}

same!(wit::Affinity => Affinity { agent, score });
same!(Affinity => wit::Affinity { agent, score });
