//! Asks a rule whether it masks a value that the host remembers.
//!
//! The host knows neither a rule's conditions nor its exceptions. So it runs the rule without effects
//! on the same call, with the value under the name `password` in place of the text.

use kgents_content::{Part, Review, Role, Source, Text};
use kgents_engine::reflexes::call::Change;

use super::executor::RequestDecision;

/// Stands in for a remembered value that is too short to count as a password by its name.
const SPECIMEN: &str = "q7Lm2xR9tb4Z";
/// A rule may scan only some of them.
const ROLES: [Role; 5] = [
    Role::System,
    Role::User,
    Role::Assistant,
    Role::Tool,
    Role::Definition,
];

/// One rule's view of the remembered values in one call.
#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    /// Runs the rule on another text. Returns `None` if it does not fire.
    pub run: &'a dyn Fn(Text) -> Option<RequestDecision>,
    /// Whether the rule fired on the call's own text.
    pub has_fired: bool,
    /// Whether it is known without a run that the rule applies to the call.
    pub is_certain: bool,
}

impl Probe<'_> {
    /// Like [`Self::masks`], for this value or any password.
    pub fn masks_such(&self, category: &str, value: &str) -> Option<bool> {
        match self.masks(category, value) {
            Some(true) => Some(true),
            own => own.max(self.masks(category, SPECIMEN)),
        }
    }

    /// Whether the rule masks the value; `None` if it does not fire. A rule that cannot be evaluated
    /// denies, and so the value stays masked.
    fn masks(&self, category: &str, value: &str) -> Option<bool> {
        let decision = (self.run)(named(value))?;
        let is_own =
            |change: &Change| matches!(change, Change::Redact(own) if own.category == category);
        Some(decision.denies.is_some() || decision.changes.iter().any(is_own))
    }
}

impl Review for Probe<'_> {
    fn applies(&self, category: &str, value: &str) -> bool {
        let applies = self.is_certain || self.masks_such(category, value).unwrap_or(self.has_fired);
        tracing::debug!(
            category,
            applies,
            "decided whether to mask remembered values"
        );
        applies
    }

    fn excepts(&self, category: &str, value: &str) -> bool {
        let excepts = self.masks(category, value) == Some(false);
        tracing::debug!(
            category,
            excepts,
            "asked a changed rule about a remembered value"
        );
        excepts
    }
}

/// Returns a text in which each role has `value` as a password.
fn named(value: &str) -> Text {
    let mut text = Text::default();
    for role in ROLES {
        if !text.text.is_empty() {
            text.text.push('\n');
        }
        let start = text.text.len() as u32;
        text.text.push_str(value);
        text.parts.push(Part {
            role,
            start,
            scan_from: start,
            end: text.text.len() as u32,
            is_open: false,
        });
        text.sources.push(Source {
            names: [Some("password".into()), None],
            ..Source::default()
        });
    }
    text
}
