//! The kinds of action and the categories in a reaction, for counters and audit events. They never
//! include a matched value.

use kgents_audit::ReflexMatch;
use kgents_engine::reflexes::{Manifest, Mode, ReflexAction};
use std::collections::BTreeSet;

/// A rule's actions and redaction categories in one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Matched {
    actions: BTreeSet<&'static str>,
    /// INVARIANT: the manifest declares each, so their number is bounded.
    categories: BTreeSet<String>,
}

impl Matched {
    pub fn add_action(&mut self, action: ReflexAction) {
        self.actions.insert(name(action));
    }

    pub fn add_category(&mut self, category: &str) {
        if !self.categories.contains(category) {
            self.categories.insert(category.to_owned());
        }
    }

    pub fn merge(&mut self, other: Self) {
        self.actions.extend(other.actions);
        self.categories.extend(other.categories);
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Returns each action, with one `redact:CATEGORY` for each category in place of `redact`.
    pub fn labels(&self) -> impl Iterator<Item = String> {
        let actions = self
            .actions
            .iter()
            .filter(|action| **action != name(ReflexAction::Redact));
        let categories = self.categories.iter();
        let categories = categories.map(|category| format!("redact:{category}"));
        actions.map(|action| (*action).to_owned()).chain(categories)
    }

    /// Returns the labels as lines of the run log.
    pub fn summaries(&self) -> Vec<String> {
        self.labels()
            .map(|label| label.replacen(':', " ", 1))
            .collect()
    }

    /// Returns the entry for the call's audit event. An enforced rule without `calls` has none, because
    /// the event's decision names it if it denies.
    pub fn into_audit(self, manifest: &Manifest) -> Option<ReflexMatch> {
        let mode = match manifest.mode {
            Mode::Enforce => manifest.calls.as_ref().map(|_| "enforce")?,
            Mode::Audit => "audit",
        };
        (!self.is_empty()).then(|| ReflexMatch {
            name: manifest.name.clone(),
            mode: mode.to_owned(),
            actions: self.actions.into_iter().map(str::to_owned).collect(),
            categories: self.categories.into_iter().collect(),
        })
    }
}

/// Returns the action's key in a rule.
const fn name(action: ReflexAction) -> &'static str {
    match action {
        ReflexAction::Emit => "emit",
        ReflexAction::Call => "call",
        ReflexAction::Route => "route",
        ReflexAction::Allow => "allow",
        ReflexAction::Deny => "deny",
        ReflexAction::Limit => "limit",
        ReflexAction::Mark => "mark",
        ReflexAction::Log => "log",
        ReflexAction::Count => "count",
        ReflexAction::Event => "event",
        ReflexAction::Annotate => "annotate",
        ReflexAction::Scale => "scale",
        ReflexAction::Propose => "propose",
        ReflexAction::Redact => "redact",
        ReflexAction::Set => "set",
    }
}
