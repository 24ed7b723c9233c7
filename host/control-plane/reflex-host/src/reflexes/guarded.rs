//! Finds the placeholders that a rule can produce.

use super::deployed::Deployed;
use kgents_engine::reflexes::{Manifest, Placeholder, ReflexAction};
use std::sync::Arc;

/// A placeholder of a deployed rule.
#[derive(Clone)]
pub(super) struct Guarded {
    pub reflex: Arc<Deployed>,
    pub placeholder: Arc<Placeholder>,
}

/// Returns the placeholders that a rule can produce. A replacement such as `***` is left out, because
/// it is ordinary text too.
pub(super) fn declared(manifest: &Manifest) -> Vec<Placeholder> {
    let is_active = manifest.mode.is_enforce() && manifest.may.contains(&ReflexAction::Redact);
    let Some(calls) = manifest.calls.as_ref().filter(|_| is_active) else {
        return Vec::new();
    };
    let mut all = calls.placeholders.clone();
    if all.is_empty() {
        all.extend(calls.categories.iter().map(|category| Placeholder {
            text: Some(format!("[REDACTED:{category}]")),
            ..Placeholder::default()
        }));
    }
    let is_distinct = |text: &str| {
        let is_marked = text.contains(|letter: char| !letter.is_alphabetic() && letter != ' ');
        is_marked && text.chars().filter(|letter| letter.is_alphabetic()).count() >= 4
    };
    all.retain(|placeholder| placeholder.text.as_deref().is_none_or(is_distinct));
    all
}
