//! The chain of reflexes that caused a pheromone, message or health change. It travels with
//! each effect, so that reflexes that trigger each other in a cycle are detected.

use crate::audience::Audience;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest lineage kept, and the number of hops after which a cycle is cut. It is longer
/// than any intended chain.
pub const HOPS_MAX: usize = 16;

/// The names of the reflexes that caused an effect, oldest first, at most [`HOPS_MAX`]. Empty if
/// a caller caused it. It also carries the [`Audience`] of the first cause, which is not serialized.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lineage(Vec<String>, #[serde(skip)] Audience);

/// A cycle of reflexes that trigger each other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ReflexCycle(Vec<String>);

impl Lineage {
    /// Whether no reflex led to it.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The callers whose routes its effects may steer.
    pub const fn audience(&self) -> &Audience {
        &self.1
    }

    /// The same lineage, for effects that may steer only `audience`.
    #[must_use]
    pub fn steering(self, audience: Audience) -> Self {
        Self(self.0, audience)
    }

    /// The lineage of the reactions to a request of `caller`, which may be a reflex with this lineage.
    #[must_use]
    pub fn of_request(&self, caller: &str) -> Self {
        if self.is_empty() {
            Self(Vec::new(), Audience::only(caller))
        } else {
            self.clone()
        }
    }

    /// The reflex that directly caused the effect.
    pub fn last(&self) -> Option<&str> {
        self.0.last().map(String::as_str)
    }

    /// Picks the lineage that best reveals a cycle through `reflex`: the longest that contains it,
    /// or else the longest.
    pub fn longest_through<'a>(all: impl Iterator<Item = &'a Self>, reflex: &str) -> Self {
        let best = all.max_by_key(|lineage| (lineage.contains(reflex), lineage.0.len()));
        best.cloned().unwrap_or_default()
    }

    /// Appends `reflex`. Fails if the lineage is full and already contains it.
    pub fn then(&self, reflex: &str) -> Result<Self, ReflexCycle> {
        let mut names = self.0.clone();
        if names.len() >= HOPS_MAX {
            if let Some(last) = names.iter().rposition(|name| name == reflex) {
                let mut cycle = names.split_off(last);
                cycle.push(reflex.to_owned());
                return Err(ReflexCycle(cycle));
            }
            names.drain(..=names.len() - HOPS_MAX);
        }
        names.push(reflex.to_owned());
        Ok(Self(names, self.1.clone()))
    }

    fn contains(&self, reflex: &str) -> bool {
        self.0.iter().any(|name| name == reflex)
    }
}

impl fmt::Display for ReflexCycle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(|name| format!("`{name}`")).collect();
        write!(
            formatter,
            "reflexes trigger each other in a cycle: {}",
            names.join(" → ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the reflexes in rotation. Returns the number of hops, and the cycle if one was cut.
    fn turns(names: &[&str]) -> (usize, Option<String>) {
        let mut lineage = Lineage::default();
        for (turn, name) in names.iter().cycle().take(1_000).enumerate() {
            match lineage.then(name) {
                Ok(next) => lineage = next,
                Err(cycle) => return (turn, Some(cycle.to_string())),
            }
        }
        (1_000, None)
    }

    #[test]
    fn a_cycle_is_cut_and_named() {
        assert_eq!(
            turns(&["a"]),
            (
                16,
                Some("reflexes trigger each other in a cycle: `a` → `a`".into())
            )
        );
        let (turn, cycle) = turns(&["a", "b", "c"]);
        assert_eq!(turn, 16);
        let expected = "reflexes trigger each other in a cycle: `b` → `c` → `a` → `b`";
        assert_eq!(cycle.as_deref(), Some(expected));
    }

    #[test]
    fn a_reflex_outside_the_cycle_is_not_cut() {
        let mut lineage = Lineage::default();
        while let Ok(next) = lineage.then("a") {
            lineage = next;
        }
        assert!(lineage.then("neighbour").is_ok());
    }

    #[test]
    fn the_lineage_that_contains_the_reflex_is_preferred() {
        let of = |names: &[&str]| {
            Lineage(
                names.iter().map(|n| (*n).to_owned()).collect(),
                Audience::Everyone,
            )
        };
        let all = [of(&["x", "y", "z"]), of(&["a"]), of(&[])];
        assert_eq!(Lineage::longest_through(all.iter(), "a"), of(&["a"]));
        assert_eq!(
            Lineage::longest_through(all.iter(), "b"),
            of(&["x", "y", "z"])
        );
        assert!(Lineage::longest_through([].iter(), "a").is_empty());
    }
}
