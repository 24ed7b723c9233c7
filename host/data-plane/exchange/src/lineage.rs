//! The chain of reflexes that caused a pheromone, message or health change. It travels with
//! each effect, so that reflexes that trigger each other in a cycle are detected.

use serde::{Deserialize, Serialize};
use std::fmt;

/// So many reflexes in a row are remembered, and so often a circle may turn: more than
/// any chain that somebody meant has links.
pub const HOPS_MAX: usize = 16;

/// Names of the reflexes that led to something, oldest first, at most [`HOPS_MAX`];
/// none where a caller did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Lineage(Vec<String>);

/// Reflexes that wake each other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Circle(Vec<String>);

impl Lineage {
    /// Whether no reflex led to it.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The one that did it, on account of those before.
    pub fn last(&self) -> Option<&str> {
        self.0.last().map(String::as_str)
    }

    /// The one of these that says most of whether `reflex` is in a circle.
    pub fn telling<'a>(all: impl Iterator<Item = &'a Self>, reflex: &str) -> Self {
        let telling = all.max_by_key(|one| (one.holds(reflex), one.0.len()));
        telling.cloned().unwrap_or_default()
    }

    /// What `reflex` does on account of it.
    ///
    /// # Errors
    /// When it goes round in a circle: as many links as are remembered, this reflex
    /// among them.
    pub fn then(&self, reflex: &str) -> Result<Self, Circle> {
        let mut names = self.0.clone();
        if names.len() >= HOPS_MAX {
            if let Some(last) = names.iter().rposition(|name| name == reflex) {
                let mut circle = names.split_off(last);
                circle.push(reflex.to_owned());
                return Err(Circle(circle));
            }
            names.drain(..=names.len() - HOPS_MAX);
        }
        names.push(reflex.to_owned());
        Ok(Self(names))
    }

    fn holds(&self, reflex: &str) -> bool {
        self.0.iter().any(|name| name == reflex)
    }
}

impl fmt::Display for Circle {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(|name| format!("`{name}`")).collect();
        write!(
            to,
            "reflexes trigger each other in a cycle: {}",
            names.join(" → ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the reflexes can act by turns.
    fn turns(names: &[&str]) -> (usize, Option<String>) {
        let mut lineage = Lineage::default();
        for (turn, name) in names.iter().cycle().take(1_000).enumerate() {
            match lineage.then(name) {
                Ok(next) => lineage = next,
                Err(circle) => return (turn, Some(circle.to_string())),
            }
        }
        (1_000, None)
    }

    #[test]
    fn a_circle_is_cut_and_named() {
        assert_eq!(
            turns(&["a"]),
            (
                16,
                Some("reflexes trigger each other in a cycle: `a` → `a`".into())
            )
        );
        let (turn, circle) = turns(&["a", "b", "c"]);
        assert_eq!(turn, 16);
        let expected = "reflexes trigger each other in a cycle: `b` → `c` → `a` → `b`";
        assert_eq!(circle.as_deref(), Some(expected));
    }

    #[test]
    fn who_only_hears_of_a_circle_is_not_cut() {
        let mut lineage = Lineage::default();
        while let Ok(next) = lineage.then("a") {
            lineage = next;
        }
        assert!(lineage.then("neighbour").is_ok());
    }

    #[test]
    fn the_lineage_that_tells_of_a_circle_is_taken() {
        let of = |names: &[&str]| Lineage(names.iter().map(|n| (*n).to_owned()).collect());
        let all = [of(&["x", "y", "z"]), of(&["a"]), of(&[])];
        assert_eq!(Lineage::telling(all.iter(), "a"), of(&["a"]));
        assert_eq!(Lineage::telling(all.iter(), "b"), of(&["x", "y", "z"]));
        assert!(Lineage::telling([].iter(), "a").is_empty());
    }
}
