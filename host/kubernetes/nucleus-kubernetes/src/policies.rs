//! Loads the Policy resources of one namespace as one set.

use kgents_authorization::partial::Latest;
use kgents_authorization::{NamespacePolicies, PolicyStore};
use kgents_client::sync::{Content, Problem};
use kgents_engine::LoadError;
use kgents_engine::deciders::policy::{self, Source};

use serde_json::json;

use crate::store::Record;

/// Accepts each pending version that is valid, and notes the problem of each that is not. Returns the
/// set of good versions, if there are any. `before` are the namespace's records before the change.
///
/// INVARIANT: the good versions of a namespace always load together, so a change to one Policy
/// cannot deactivate another. The good version of an invalid Policy also has the `forbid`s that may
/// have moved to it.
pub(crate) fn settle(
    store: &PolicyStore,
    namespace: &str,
    before: &[&Record],
    records: &mut [Record],
) -> Result<Option<NamespacePolicies>, LoadError> {
    let load = |sources: &[Source]| {
        let set = (!sources.is_empty()).then(|| store.load_namespace(namespace, sources));
        set.transpose()
    };
    let good = |record: &Record| source(record, record.good.as_ref()?);
    let earlier = |old: &&Record| {
        let mut source = good(old)?;
        // A recreated resource inherits no last valid version.
        if records
            .iter()
            .any(|new| new.key == old.key && new.uid != old.uid)
        {
            source.name.push_str(" (deleted)");
        }
        Some(source)
    };
    let before: Vec<Source> = before.iter().filter_map(earlier).collect();
    let mut latest = Latest::default();
    for record in &*records {
        match &record.pending {
            Some(pending) => latest.sources.extend(source(record, pending)),
            None if record.problem.is_some() => latest.unreadable.push(record.key.name.clone()),
            None => latest.sources.extend(good(record)),
        }
    }
    if latest.is_complete(&before)
        && let Ok(set) = load(&latest.sources)
    {
        records.iter_mut().for_each(accept);
        return Ok(set);
    }
    let selected = latest.select(store.decider(), &before);
    let (set, selection) = match selected.and_then(|it| Ok((load(&it.sources)?, it))) {
        Ok(loaded) => loaded,
        // For example, the last valid versions bring the set above the decider's limit.
        Err(error) => {
            for record in records.iter_mut().filter(|it| it.pending.is_some()) {
                record.problem = Some(problem(&error));
            }
            return load(&Vec::from_iter(records.iter().filter_map(good)));
        }
    };
    for record in records {
        let name = &record.key.name;
        match selection.invalid.get(name) {
            Some(error) => record.problem = Some(problem(error)),
            None if latest.unreadable.contains(name) => {}
            None => {
                accept(record);
                continue;
            }
        }
        let in_force = selection.sources.iter().find(|it| it.name == *name);
        if in_force != good(record).as_ref() {
            record.good = in_force.map(document);
        }
    }
    Ok(set)
}

/// The policies of a version that has passed [`crate::parse::policy`], or that [`document`] has made.
fn source(record: &Record, content: &Content) -> Option<Source> {
    let Content::Document(document) = content else {
        return None;
    };
    Some(Source {
        name: record.key.name.clone(),
        text: document.pointer("/spec/cedar")?.as_str()?.to_owned(),
    })
}

fn document(source: &Source) -> Content {
    Content::Document(json!({
        "apiVersion": "policy.kgents.io/v1", "kind": "Policy",
        "metadata": { "name": source.name }, "spec": { "cedar": source.text },
    }))
}

fn problem(error: &LoadError) -> Problem {
    match error {
        LoadError::Problems(problems) => describe(problems),
        LoadError::Engine(error) => Problem::invalid(error.to_string()),
    }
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
