//! Loads the Policy resources of one namespace as one set.

use kgents_authorization::{NamespacePolicies, PolicyStore};
use kgents_client::sync::{Key, Problem};
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::{self, Source};

use crate::parse;
use crate::store::Record;

/// Accepts each pending version that loads together with the good versions of the others, and
/// notes the problem of each that does not. Returns the set of good versions, if there are any.
///
/// INVARIANT: the good versions of a namespace always load together, so a change to one Policy
/// cannot deactivate another.
pub(crate) fn settle(
    store: &PolicyStore,
    namespace: &str,
    records: &mut [Record],
) -> Result<Option<NamespacePolicies>, LoadError> {
    let load = |records: &[Record], is_tried: &dyn Fn(&Key) -> bool| {
        let source = |record: &Record| {
            let pending = record.pending.as_ref().filter(|_| is_tried(&record.key));
            parse::policy(&record.key, pending.or(record.good.as_ref())?).ok()
        };
        // The pending versions come last, so that a duplicate ID is reported against them.
        let (tried, others): (Vec<&Record>, Vec<&Record>) = records
            .iter()
            .partition(|record| record.pending.is_some() && is_tried(&record.key));
        let sources: Vec<Source> = others.into_iter().chain(tried).filter_map(source).collect();
        if sources.is_empty() {
            Ok(None)
        } else {
            store.load_namespace(namespace, &sources).map(Some)
        }
    };
    if let Ok(set) = load(records, &|_| true) {
        records.iter_mut().for_each(accept);
        return Ok(set);
    }
    // Accepting one version may free an id that an earlier one needs.
    let mut has_progressed = true;
    while std::mem::take(&mut has_progressed) {
        let pending = records.iter().filter(|record| record.pending.is_some());
        let pending: Vec<Key> = pending.map(|record| record.key.clone()).collect();
        for key in pending {
            let loaded = load(records, &|other| *other == key);
            let Some(record) = records.iter_mut().find(|record| record.key == key) else {
                continue;
            };
            match loaded {
                Ok(_) => {
                    accept(record);
                    has_progressed = true;
                }
                Err(LoadError::Problems(problems)) => record.problem = Some(describe(&problems)),
                Err(error) => record.problem = Some(Problem::invalid(error.to_string())),
            }
        }
    }
    load(records, &|_| false)
}

fn accept(record: &mut Record) {
    if let Some(latest) = record.pending.take() {
        record.good = Some(latest);
        record.problem = None;
    }
}

fn describe(problems: &[policy::Problem]) -> Problem {
    let line = |problem: &policy::Problem| {
        // The decider appends the column to its message.
        let split = problem.message.strip_suffix(')');
        let split = split.and_then(|message| message.rsplit_once(" (column "));
        let (message, column) = match split {
            Some((message, column)) => (message, format!(", column {column}")),
            None => (&*problem.message, String::new()),
        };
        let line = problem.line.map(|line| format!(", line {line}"));
        let hint = problem.hint.as_ref().map(|hint| format!(" ({hint})"));
        let line = line.unwrap_or_default();
        let hint = hint.unwrap_or_default();
        format!("spec.cedar{line}{column}: {message}{hint}")
    };
    Problem::invalid(problems.iter().map(line).collect::<Vec<_>>().join("; "))
}
