//! Finds the policies that read a call's tool, prompt, resource or arguments, or need approval.

use kgents_engine::deciders::policy::{Source, ToolRule};
use kgents_engine::{Error, Policy};

const ATTRIBUTES: [&str; 5] = ["tool", "prompt", "uri", "annotations", "args"];

/// Asks the decider, unless the text rules such policies out. Asking parses the policies again.
pub(crate) fn find(decider: &Policy, sources: &[Source]) -> Result<Vec<ToolRule>, Error> {
    match sources.iter().any(|source| may_have(&source.text)) {
        true => decider.tool_rules(sources),
        false => Ok(Vec::new()),
    }
}

fn may_have(text: &str) -> bool {
    let has_name = text.contains('\\') || ATTRIBUTES.iter().any(|name| text.contains(name));
    text.contains("approval") || (text.contains("context") && has_name)
}
