//! Caller feedback on routing decisions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether a routing decision was right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The agent was the right one.
    Right,
    /// The agent was the wrong one.
    Wrong,
}

/// Feedback on a routing decision, as a caller gives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FeedbackDraft {
    /// The decision's `id`: the name of its audit event, also sent as a
    /// `kgents-event` header.
    pub decision: String,
    /// Whether the decision was right.
    pub verdict: Verdict,
    /// The agent that should have been chosen; only with `wrong`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub should_be: Option<String>,
    /// The id of the matching skill: of `shouldBe`, or else of the chosen agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skill: Option<String>,
    /// The question, if the mesh no longer remembers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The agent that was chosen, if the mesh no longer remembers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
}
