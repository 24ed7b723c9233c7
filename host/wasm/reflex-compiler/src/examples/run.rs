//! Runs a compiled rule against its examples.

use kgents_engine::reflexes::Reflex;

use super::Example;
use super::call::with_declared_inputs;

/// A failed example.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedExample {
    /// The example's title.
    pub name: String,
    /// Line of the file where it begins, 1-based.
    pub line: u64,
    /// How the result differed.
    pub reason: String,
}

/// Runs the examples against a compiled rule, and returns the failures in order.
pub fn prove(reflex: &Reflex, examples: &[Example]) -> Vec<FailedExample> {
    let unmet = examples.iter().filter_map(|example| {
        let result = match example.call.as_ref().zip(reflex.manifest().calls.as_ref()) {
            Some((call, calls)) => {
                reflex.inspect(&with_declared_inputs(call, calls), &example.memory)
            }
            None => reflex
                .react(&example.stimulus, &example.memory)
                .map(|result| result.map(Into::into)),
        };
        let reason = match result {
            Ok(Ok(reaction)) => example.unmet_by(&reaction)?,
            Ok(Err(fault)) => format!("`{}` failed to evaluate: {}", fault.place, fault.reason),
            Err(error) => error.to_string(),
        };
        Some(FailedExample {
            name: example.name.clone(),
            line: example.line,
            reason,
        })
    });
    unmet.collect()
}
