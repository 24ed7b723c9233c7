//! The callers whose routes a pheromone may steer. Whoever caused a pheromone can steer only its own
//! traffic, unless it speaks for the agent. So the audience passes through every reflex.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Bounds a stored pheromone. The own pheromones of further callers still steer them.
const CALLERS_MAX: usize = 16;

/// The callers that a pheromone steers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Audience {
    /// All callers. The operator, the agent or a caller that may manage the agent caused it.
    #[default]
    Everyone,
    /// All callers, while its agent is not healthy. A change of health caused it, and it outlasts
    /// the recovery.
    WhileUnhealthy,
    /// Only the callers with these SPIFFE IDs.
    Callers(BTreeSet<String>),
}

impl Audience {
    /// No caller.
    pub const NOBODY: Self = Self::Callers(BTreeSet::new());

    /// Only the caller with this SPIFFE ID.
    pub fn only(caller: &str) -> Self {
        Self::Callers([caller.to_owned()].into())
    }

    /// The audience of an effect that both causes have contributed to.
    #[must_use]
    pub fn and(self, other: &Self) -> Self {
        match (self, other) {
            (Self::Callers(mut callers), Self::Callers(more)) => {
                let room = CALLERS_MAX.saturating_sub(callers.len());
                callers.extend(more.iter().take(room).cloned());
                Self::Callers(callers)
            }
            (own @ Self::Callers(_), _) | (own, Self::Everyone) => own,
            _ => other.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Audience::{self, *};

    #[test]
    fn an_effect_steers_no_more_callers_than_its_narrowest_causes() {
        let both = Callers(["ada".to_owned(), "bob".to_owned()].into());
        for (one, other, expected) in [
            (Everyone, Everyone, Everyone),
            (Everyone, Audience::only("ada"), Audience::only("ada")),
            (WhileUnhealthy, Audience::only("ada"), Audience::only("ada")),
            (Audience::only("bob"), Audience::only("ada"), both),
            (Everyone, WhileUnhealthy, WhileUnhealthy),
        ] {
            assert_eq!(one.clone().and(&other), expected);
            assert_eq!(other.and(&one), expected);
        }
    }
}
