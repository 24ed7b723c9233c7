//! Measures a change's test coverage for its risk score: the added tests that exercise the change,
//! minus the removed tests.
//!
//! A test exercises a change if the version in force gives another result. Tests that show the same
//! difference count once, so variations of one request do not add up.

use std::collections::BTreeSet;

use kgents_authorization::PolicyStore;
use kgents_config::policy_tests::{Case, cases};
use kgents_reflex_compiler::{Example, check};

use crate::review::policies::Context;
use crate::review::{Handles, MeshFolder};

/// Returns the coverage of a policy change. `texts` are its tests before and after the change, and
/// `changed` has the policies after it.
pub(crate) fn of_policy(handles: &Handles, changed: &PolicyStore, texts: [Option<&str>; 2]) -> i32 {
    let [before, after] = texts.map(|text| text.map(cases).unwrap_or_default());
    let is_in = |case: &Case, all: &[Case]| {
        all.iter()
            .any(|other| (&other.request, other.expect) == (&case.request, case.expect))
    };
    let contexts = [&*handles.policies, changed].map(|policies| Context::of(handles, policies));
    let differences: BTreeSet<_> = after
        .iter()
        .filter(|case| !is_in(case, &before))
        .filter_map(|case| {
            let [old, new] = contexts.each_ref().map(|context| {
                let found = context.explain(&case.request).ok()?;
                Some((found.allowed, found.approval.is_some(), found.policy))
            });
            old.zip(new).filter(|(old, new)| old != new)
        })
        .collect();
    let removed = before.iter().filter(|case| !is_in(case, &after));
    net(differences.len(), removed.count())
}

/// Returns the coverage of a reflex change. `texts` are the reflex before and after the change. At
/// most one example counts for each of its actions.
pub(crate) fn of_reflex(folder: &dyn MeshFolder, texts: [Option<&str>; 2]) -> i32 {
    let [before, after] = texts.map(|text| check(text?).ok());
    let actions = after.as_ref().map_or(0, |after| after.program.then.len());
    let [before, after] =
        [before, after].map(|one| one.map(|one| one.examples).unwrap_or_default());
    let is_in = |example: &Example, all: &[Example]| {
        all.iter().any(|other| {
            (&other.stimulus, &other.call, &other.memory, other.wanted())
                == (
                    &example.stimulus,
                    &example.call,
                    &example.memory,
                    example.wanted(),
                )
        })
    };
    let added: Vec<Example> = after
        .iter()
        .filter(|one| !is_in(one, &before))
        .cloned()
        .collect();
    let passed_before = match texts {
        [Some(old), _] if !added.is_empty() => folder.try_reflex(old, &added).unwrap_or_default(),
        // Without the reflex, nothing happens.
        _ => added.iter().map(|one| one.wanted().is_empty()).collect(),
    };
    let mut differences = Vec::new();
    for (example, passed) in added.iter().zip(passed_before) {
        if !passed && !differences.contains(&example.wanted()) {
            differences.push(example.wanted());
        }
    }
    let removed = before.iter().filter(|one| !is_in(one, &after));
    net(differences.len().min(actions), removed.count())
}

pub(crate) fn net(added: usize, removed: usize) -> i32 {
    let [added, removed] = [added, removed].map(|count| i32::try_from(count).unwrap_or(i32::MAX));
    added - removed
}
