//! Counts the approvals that wait for a reviewer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The pending approvals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WaitingApprovals {
    /// Held calls and messages.
    pub calls: u64,
    /// New or changed tools, and changed instructions, of pinned servers.
    pub tools: u64,
}

impl WaitingApprovals {
    pub(crate) fn sum(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.zip(other).map(|(one, other)| Self {
            calls: one.calls.saturating_add(other.calls),
            tools: one.tools.saturating_add(other.tools),
        })
    }

    /// `0`, or such as `2 calls, 1 tool`.
    pub(crate) fn text(self) -> String {
        let counts = [(self.calls, "call"), (self.tools, "tool")].into_iter();
        let parts: Vec<String> = counts
            .filter(|(count, _)| *count > 0)
            .map(|(count, kind)| format!("{count} {kind}{}", if count == 1 { "" } else { "s" }))
            .collect();
        if parts.is_empty() {
            "0".to_owned()
        } else {
            parts.join(", ")
        }
    }
}
