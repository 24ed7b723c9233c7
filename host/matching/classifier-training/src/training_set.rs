//! The training set: routes and their labelled lines.

use kgents_classifier::Error;
use sha2::{Digest, Sha256};

/// Maximum routes in a training set. Training costs routes × lines; with more, one
/// core would be busy for many minutes after each start.
pub const ROUTES_MAX: usize = 4_096;

/// Maximum lines in a training set; see [`ROUTES_MAX`].
pub const LINES_MAX: usize = 65_536;

/// One skill of one agent. Agent, cluster and skill are its key: a route of the same
/// key in a later training set is the same route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Name of the agent.
    pub agent: String,
    /// Its cluster.
    pub cluster: String,
    /// Id of the skill.
    pub skill: String,
    /// Name of the skill, shown in routing explanations; not part of the key.
    pub skill_name: String,
    /// Whether the route has examples, not only a description. The classifier never chooses a
    /// route without them.
    pub is_taught: bool,
}

/// A text that belongs to a route.
#[derive(Debug, Clone, PartialEq)]
pub struct Line {
    /// Index of the route in [`TrainingSet::routes`].
    pub route: u32,
    /// An example request. A text without a known word has no effect.
    pub text: String,
    /// The line's weight, above 0.0 and at most 1.0. Used to limit one author's influence.
    pub weight: f32,
}

/// The input to training.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TrainingSet {
    /// At most [`ROUTES_MAX`].
    pub routes: Vec<Route>,
    /// Examples, plus descriptions for routes with few examples; at most [`LINES_MAX`]. Any order
    /// is allowed, but the order within a route determines the cross-validation folds.
    pub lines: Vec<Line>,
}

impl TrainingSet {
    /// Validates the training set and sorts its lines by route.
    pub(crate) fn ordered(mut self) -> Result<TrainingSet, Error> {
        too_large("routes", self.routes.len(), ROUTES_MAX)?;
        too_large("lines", self.lines.len(), LINES_MAX)?;
        let routes = self.routes.len();
        for (at, line) in self.lines.iter().enumerate() {
            let route = line.route;
            if route as usize >= routes {
                let line = at;
                return Err(Error::UnknownRoute {
                    line,
                    route,
                    routes,
                });
            }
            if !(line.weight > 0.0 && line.weight <= 1.0) {
                let weight = line.weight.to_string();
                return Err(Error::Weight { line: at, weight });
            }
        }
        self.lines.sort_by_key(|line| line.route);
        Ok(self)
    }

    /// Returns the SHA-256 of all fields, each prefixed with its length.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        let mut field = |bytes: &[u8]| {
            hash.update((bytes.len() as u64).to_le_bytes());
            hash.update(bytes);
        };
        for route in &self.routes {
            for text in [
                &route.agent,
                &route.cluster,
                &route.skill,
                &route.skill_name,
            ] {
                field(text.as_bytes());
            }
            field(&[u8::from(route.is_taught)]);
        }
        for line in &self.lines {
            field(&line.route.to_le_bytes());
            field(line.text.as_bytes());
            field(&line.weight.to_le_bytes());
        }
        hash.finalize().into()
    }
}

fn too_large(what: &'static str, found: usize, max: usize) -> Result<(), Error> {
    if found > max {
        return Err(Error::TooLarge { what, found, max });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn training_set(routes: usize, lines: &[(u32, &str, f32)]) -> TrainingSet {
        let route = |at: usize| Route {
            agent: format!("agent-{at}"),
            cluster: "here".into(),
            skill: "s".into(),
            skill_name: "S".into(),
            is_taught: true,
        };
        let line = |(route, text, weight): &(u32, &str, f32)| Line {
            route: *route,
            text: (*text).into(),
            weight: *weight,
        };
        TrainingSet {
            routes: (0..routes).map(route).collect(),
            lines: lines.iter().map(line).collect(),
        }
    }

    #[test]
    fn lines_are_stably_sorted_by_route() {
        let ordered = training_set(
            2,
            &[(1, "a", 1.0), (0, "b", 1.0), (1, "c", 0.5), (0, "d", 1.0)],
        );
        let ordered = ordered.ordered().unwrap();
        let texts: Vec<&str> = ordered
            .lines
            .iter()
            .map(|line| line.text.as_str())
            .collect();
        assert_eq!(texts, ["b", "d", "a", "c"]);
    }

    #[test]
    fn invalid_training_sets_are_rejected_with_a_code() {
        for (given, wanted, code) in [
            (
                training_set(1, &[(0, "a", 1.0), (1, "b", 1.0)]),
                "line 1 refers to route 1, but the training set has 1 routes",
                "learn-unknown-route",
            ),
            (
                training_set(1, &[(0, "a", f32::NAN)]),
                "line 0 has weight NaN; expected above 0 and at most 1",
                "learn-weight",
            ),
            (
                training_set(1, &[(0, "a", 0.0)]),
                "line 0 has weight 0; expected above 0 and at most 1",
                "learn-weight",
            ),
            (
                training_set(ROUTES_MAX + 1, &[]),
                "too many routes to train a model (4097, limit 4096); routing uses search instead",
                "learn-too-large",
            ),
            (
                training_set(1, &vec![(0, "a", 1.0); LINES_MAX + 1]),
                "too many lines to train a model (65537, limit 65536); routing uses search instead",
                "learn-too-large",
            ),
        ] {
            let error = given.ordered().unwrap_err();
            assert_eq!((error.to_string().as_str(), error.code()), (wanted, code));
        }
    }

    #[test]
    fn the_digest_covers_every_field() {
        let one = training_set(2, &[(0, "ab", 1.0), (1, "c", 1.0)]);
        let mut others = [
            training_set(2, &[(0, "a", 1.0), (1, "bc", 1.0)]),
            training_set(2, &[(0, "ab", 0.5), (1, "c", 1.0)]),
            training_set(2, &[(1, "ab", 1.0), (1, "c", 1.0)]),
            training_set(3, &[(0, "ab", 1.0), (1, "c", 1.0)]),
            one.clone(),
        ];
        others[4].routes[0].is_taught = false;
        assert!(others.iter().all(|other| other.digest() != one.digest()));
        assert_eq!(one.digest(), one.clone().digest());
    }
}
