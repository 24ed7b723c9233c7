//! The inputs of a rule's expressions that can differ between two runs on one call.
//!
//! They have a custom section of their own, because earlier releases refuse a manifest with a new
//! field, and must still load the component after a rollback.

use serde::{Deserialize, Serialize};

use super::manifest::{add_section, section};

/// Name of the custom section; its content is JSON.
const SECTION: &str = "kgents:expression-inputs";

/// What a rule's conditions and computed values read. The scan of `redact` is no expression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExpressionInputs {
    /// `request.target`, which a routed message lacks until it reaches its agent.
    pub target: bool,
    /// The request's text or arguments.
    pub content: bool,
    /// `now`.
    pub clock: bool,
}

impl ExpressionInputs {
    /// Reads them from a component. `None` for a Rust reflex, or a rule of an earlier compiler.
    pub fn read(component: &[u8]) -> Option<Self> {
        serde_json::from_slice(section(component, SECTION).ok()??).ok()
    }

    /// Appends them to a component.
    pub fn add(self, component: &mut Vec<u8>) {
        // Serializing these fields cannot fail.
        let json = serde_json::to_vec(&self).unwrap_or_default();
        add_section(component, SECTION, &json);
    }
}
