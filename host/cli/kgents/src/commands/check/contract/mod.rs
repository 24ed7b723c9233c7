//! The contract cases of the deciders: the properties from `wit/` that the host relies on.
//!
//! A case never tests the built-in rule, so a decider with other thresholds or preferences passes.
//! Each case runs with empty, ordinary and large inputs, and makes each call twice.

mod agents;
mod health;
mod pheromone;
mod policy;
mod router;
mod router_candidates;
mod router_model;

use std::collections::HashSet;
use std::fmt::Debug;

use kgents_engine::deciders::policy::Source;
use kgents_engine::{Deciders, Error, LoadError, LoadModelError, Replaceable};

/// The lengths of the lists in a case. 1,000 is a mesh with that many agents or callers.
const SIZES: [u32; 3] = [0, 3, 1_000];
/// The current time in every case, in milliseconds since the Unix epoch.
const NOW_MS: u64 = 1_800_000_000_000;

/// One property of one interface.
pub struct Case {
    pub interface: &'static str,
    pub name: &'static str,
    run: fn(&Input<'_>) -> Verdict,
}

/// The input of one run of a case.
struct Input<'a> {
    deciders: &'a Deciders,
    /// The mesh's policy files.
    policies: &'a [Source],
    size: u32,
}

type Verdict = Result<(), Violation>;

/// Why a case failed.
#[derive(Debug)]
pub enum Violation {
    /// The decider trapped or overran a limit, or its handle refused the result.
    Call(Error),
    /// The result breaks the contract.
    Result(String),
    /// The contract allows the result, but it is probably a mistake.
    Unusual(&'static str),
}

/// A failed case.
pub struct Failed {
    pub case: &'static Case,
    /// The first of the input sizes at which it failed.
    pub size: u32,
    pub violation: Violation,
}

/// The result of [`run`].
pub struct Report {
    pub cases: usize,
    pub failed: Vec<Failed>,
}

/// Runs the cases of each interface that the replacement of `decider` exports. Blocks.
pub fn run(deciders: &Deciders, decider: &dyn Replaceable, policies: &[Source]) -> Report {
    let interfaces = decider.interfaces();
    let is_exported = |case: &&Case| interfaces.contains(&(case.interface.to_owned(), true));
    let cases: Vec<&Case> = cases(decider.name()).filter(is_exported).collect();
    let first_failure = |case: &'static Case| {
        SIZES.into_iter().find_map(|size| {
            let input = Input {
                deciders,
                policies,
                size,
            };
            let violation = (case.run)(&input).err()?;
            Some(Failed {
                case,
                size,
                violation,
            })
        })
    };
    Report {
        cases: cases.len(),
        failed: cases.into_iter().filter_map(first_failure).collect(),
    }
}

fn cases(decider: &str) -> impl Iterator<Item = &'static Case> + use<> {
    let tables = match decider {
        "router" => vec![router::CASES, router_model::CASES, router_candidates::CASES],
        "policy" => vec![policy::CASES],
        "pheromone" => vec![pheromone::CASES],
        "health" => vec![health::CASES],
        "agents" => vec![agents::CASES],
        _ => Vec::new(),
    };
    tables.into_iter().flatten()
}

const fn case(interface: &'static str, name: &'static str, run: fn(&Input<'_>) -> Verdict) -> Case {
    Case {
        interface,
        name,
        run,
    }
}

impl Input<'_> {
    /// Returns `size` items.
    fn list<T>(&self, item: impl FnMut(u32) -> T) -> Vec<T> {
        (0..self.size).map(item).collect()
    }

    /// Returns a text of `size` sentences, some of whose characters are not ASCII.
    fn text(&self) -> String {
        let sentence = |number| format!("Book a train to Zürich for {number} people.\n");
        self.list(sentence).concat().trim().to_owned()
    }
}

fn agent(number: u32) -> String {
    format!("agent-{number}")
}

/// Makes a call twice. The host caches results, and replicas must agree.
fn call<T: Debug>(call: impl Fn() -> Result<T, Error>) -> Result<T, Violation> {
    let first = call()?;
    // Compared as text, in which NaN equals NaN.
    let is_same = format!("{first:?}") == format!("{:?}", call()?);
    require(is_same, "the same input gave two different results")?;
    Ok(first)
}

fn require(holds: bool, violation: impl Into<String>) -> Verdict {
    if holds {
        Ok(())
    } else {
        Err(Violation::Result(violation.into()))
    }
}

fn advise(holds: bool, violation: &'static str) -> Verdict {
    holds.then_some(()).ok_or(Violation::Unusual(violation))
}

/// Requires a number from 0.0 to 1.0.
fn fraction(field: &str, value: impl Into<f64>) -> Verdict {
    let value = value.into();
    require(
        (0.0..=1.0).contains(&value),
        format!("`{field}` is {value}, and must be 0.0 to 1.0"),
    )
}

/// Requires distinct indexes into a list of `length` entries.
fn indexes(indexes: impl IntoIterator<Item = u32>, length: usize) -> Verdict {
    let mut seen = HashSet::new();
    indexes.into_iter().try_for_each(|index| {
        require(
            (index as usize) < length,
            format!("it returned index {index} for a list of {length}"),
        )?;
        require(
            seen.insert(index),
            format!("it returned index {index} twice"),
        )
    })
}

fn at_most<T>(field: &str, list: &[T], length_max: usize) -> Verdict {
    let length = list.len();
    require(
        length <= length_max,
        format!("`{field}` has {length} entries, and may have {length_max}"),
    )
}

impl From<Error> for Violation {
    fn from(error: Error) -> Self {
        match error {
            // The finding names the file.
            Error::Replacement { error, .. } => Self::Call(*error),
            error => Self::Call(error),
        }
    }
}

impl From<LoadError> for Violation {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Engine(error) => error.into(),
            LoadError::Problems(_) => Self::Result(error.to_string()),
        }
    }
}

impl From<LoadModelError> for Violation {
    fn from(error: LoadModelError) -> Self {
        match error {
            LoadModelError::Engine(error) => error.into(),
            LoadModelError::Tables(_) => Self::Result(error.to_string()),
        }
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Call(error) => write!(formatter, "{error}"),
            Self::Result(text) => formatter.write_str(text),
            Self::Unusual(text) => formatter.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_interface_has_a_case_and_the_built_in_deciders_pass_all() {
        let deciders = kgents_mesh::deciders::for_command().unwrap();
        let mut failures = Vec::new();
        for decider in deciders.all() {
            let name = decider.name();
            let covered: HashSet<String> = cases(name).map(|case| case.interface.into()).collect();
            let interfaces = decider.interfaces().into_iter().map(|(name, _)| name);
            assert_eq!(covered, interfaces.collect(), "{name}");
            for case in cases(name) {
                for size in SIZES {
                    let input = Input {
                        deciders: &deciders,
                        policies: &[],
                        size,
                    };
                    if let Err(violation) = (case.run)(&input) {
                        failures.push(format!("{name}: {}, {size}: {violation}", case.name));
                    }
                }
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
