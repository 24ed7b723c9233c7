//! Finds the policies that read a call's tool, prompt, resource or arguments, or need approval.

use kgents_engine::deciders::policy::{Query, Source, Subject, ToolRule};
use kgents_engine::{Error, Policy, PolicySet};
use kgents_ports::{DependsOn, PolicyDecision};

use crate::query::lacks_arguments;

const ATTRIBUTES: [&str; 9] = [
    "tool",
    "prompt",
    "uri",
    "annotations",
    "args",
    "path_of",
    "host_of",
    "domain_of",
    "lowercase",
];

/// Asks the decider, unless the text rules such policies out. Asking parses the policies again.
pub(crate) fn find(decider: &Policy, sources: &[Source]) -> Result<Vec<ToolRule>, Error> {
    if sources.iter().any(|source| may_have(&source.text)) {
        decider.tool_rules(sources)
    } else {
        Ok(Vec::new())
    }
}

fn may_have(text: &str) -> bool {
    let has_name = text.contains('\\') || ATTRIBUTES.iter().any(|name| text.contains(name));
    text.contains("approval") || (text.contains("context") && has_name)
}

/// Adds the arguments that policies read to each decision about a call whose arguments are unknown.
/// A decision for which they read none is final.
pub(crate) fn add_arguments_read(
    set: &PolicySet,
    subject: &Subject,
    queries: &[Query],
    decisions: &mut [PolicyDecision],
) -> Result<(), Error> {
    let pairs = queries.iter().zip(decisions);
    let (open, decisions): (Vec<Query>, Vec<_>) = pairs
        .filter(|(query, it)| it.depends_on == DependsOn::Arguments && lacks_arguments(query))
        .map(|(query, decision)| (query.clone(), decision))
        .unzip();
    if open.is_empty() {
        return Ok(());
    }
    for (decision, paths) in decisions
        .into_iter()
        .zip(set.arguments_read(subject, &open)?)
    {
        if paths.is_empty() {
            decision.depends_on = DependsOn::Item;
        } else {
            decision.arguments_read = Some(paths.into());
        }
    }
    Ok(())
}

/// The deciding decision, with all that two decisions about one request depend on.
pub(crate) fn merged(
    deciding: &PolicyDecision,
    [first, second]: [&PolicyDecision; 2],
) -> PolicyDecision {
    PolicyDecision {
        audit_required: first.audit_required || second.audit_required,
        depends_on: first.depends_on.max(second.depends_on),
        arguments_read: match (&first.arguments_read, &second.arguments_read) {
            (Some(first), Some(second)) => Some([&**first, second].concat().into()),
            (first, second) => first.as_ref().or(second.as_ref()).cloned(),
        },
        ..deciding.clone()
    }
}
