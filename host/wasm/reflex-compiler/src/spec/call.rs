//! The trigger and the actions that only rules with `calls` have.

use std::collections::BTreeMap;

use kgents_engine::reflexes::{CallGroup, CallKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Whole;

/// The responses that trigger the rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Response {
    /// The kinds of call whose responses the rule sees and may redact.
    #[schemars(length(min = 1))]
    pub calls: Vec<CallKind>,
    /// Keeps one memory for each caller or target, which is available as `group`.
    #[serde(default)]
    pub group_by: Option<CallGroup>,
    /// Whether the rule leaves out the tool calls that a model writes for its client.
    #[serde(default)]
    pub skip_tool_calls: bool,
    /// Takes no action and keeps its memory after an error that is not the agent's fault, such as
    /// invalid parameters or a tool's error result. `redact` and `deny` still apply.
    #[serde(default)]
    pub skip_caller_errors: bool,
    /// Only responses of this agent or MCP server.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name", "examples" = ["translation"]))]
    pub to: Option<String>,
    /// Only responses to this caller; `anonymous` matches unauthenticated callers.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-name", "examples" = ["anonymous"]))]
    pub from: Option<String>,
}

/// The text to replace. Set `detect`, `pattern` or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Redact {
    /// Built-in detectors.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub detect: Option<Vec<Detector>>,
    /// A regular expression in RE2 syntax. Its matches have the category `pattern`.
    #[serde(default)]
    #[schemars(extend("examples" = ["EMP-[0-9]{6}"]))]
    pub pattern: Option<String>,
    /// Only text with these roles. Default: all, but only `secret` scans `definition`.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub roles: Option<Vec<Role>>,
    /// The replacement, as plain text. Default: `[REDACTED:CATEGORY]`.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub with: Option<String>,
    /// Regular expressions. A value in which one of them matches is left as it is.
    #[serde(default)]
    #[schemars(length(max = 16))]
    pub except: Vec<String>,
    /// Gives each value a placeholder of its own, and puts the value back in the model's answer.
    #[serde(default)]
    pub restore: bool,
    /// With `restore`: put the original values back only in calls of these tools. `*` matches any
    /// text in a name.
    #[serde(default)]
    pub restore_in: Option<Vec<String>>,
    /// With `restore`: the hosts that may get any value in a URL or a command. `*` matches any text.
    #[serde(default)]
    pub restore_at: Vec<String>,
    /// The tools whose arguments may contain a placeholder for a redacted value. `*` matches any
    /// text in a name.
    #[serde(default)]
    pub allow_in: Vec<String>,
}

/// The length at which the texts of a tool's result are cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Truncate {
    /// How many characters to keep of each text.
    #[schemars(range(min = 100, max = 16_000_000))]
    pub max_chars: u32,
    /// The tools whose arguments may contain the marker that replaces truncated text. `*` matches
    /// any text in a name.
    #[serde(default)]
    pub allow_in: Vec<String>,
}

/// The turns of a conversation with a model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Turn {
    /// The whole request.
    #[default]
    All,
    /// The user's last message and the tools' results that the model has not answered.
    Newest,
}

/// A built-in detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Detector {
    /// API keys, tokens and private keys.
    Secret,
    /// Payment card numbers.
    Card,
    /// International bank account numbers.
    Iban,
    /// Email addresses.
    Email,
    /// Phone numbers.
    Phone,
}

impl Detector {
    /// All detectors.
    pub const ALL: [Self; 5] = [
        Self::Secret,
        Self::Card,
        Self::Iban,
        Self::Email,
        Self::Phone,
    ];

    /// Its name in rules, which is also the category of its redactions.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Card => "card",
            Self::Iban => "iban",
            Self::Email => "email",
            Self::Phone => "phone",
        }
    }
}

/// The author of a text.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// A model's instructions.
    System,
    /// The caller.
    User,
    /// An agent or a model.
    Assistant,
    /// A tool's arguments and results.
    Tool,
    /// The description and schema of a tool that a model may call.
    Definition,
}

impl Role {
    /// The keys of `request.text_by_role`.
    pub const NAMES: [&str; 5] = ["system", "user", "assistant", "tool", "definition"];
}

/// The value to set. Set exactly one of `argument`, `max_output_tokens` and
/// `default_output_tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Set {
    /// The name of a top-level argument of the tool. Needs `value` or `default`.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub argument: Option<String>,
    /// Replaces the caller's value: any JSON value, or `"${…}"`.
    #[serde(default)]
    pub value: Option<serde_json::Value>,
    /// Applies only if the caller gave no value: any JSON value, or `"${…}"`.
    #[serde(default)]
    pub default: Option<serde_json::Value>,
    /// Caps a model's output. A lower cap of the caller is kept.
    #[serde(default)]
    pub max_output_tokens: Option<Whole>,
    /// Caps a model's output only if the caller gave no cap.
    #[serde(default)]
    pub default_output_tokens: Option<Whole>,
}

/// The kind of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum GivenKind {
    Message,
    Tool,
    Model,
}

/// The texts of a request, by role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "each field is named after a role")]
pub struct GivenTexts {
    #[serde(default)]
    pub system: Option<String>,
    #[serde(default)]
    pub user: Option<String>,
    #[serde(default)]
    pub assistant: Option<String>,
    #[serde(default)]
    pub tool: Option<String>,
    #[serde(default)]
    pub definition: Option<String>,
}

/// A tool's arguments, as JSON values.
pub type GivenArguments = BTreeMap<String, serde_json::Value>;

/// A complete response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenResponse {
    /// The response's text. Default: empty.
    #[serde(default)]
    pub text: String,
    /// How the call ended. Default: `ok`.
    #[serde(default)]
    pub outcome: Outcome,
    /// The time since the request arrived. Default: `0s`.
    #[serde(default)]
    #[schemars(extend("format" = "kgents-span"))]
    pub latency: Option<String>,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Outcome {
    #[default]
    Ok,
    Error,
    Timeout,
}

/// The result to check of the `redact` actions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpectedRedact {
    /// All text after redaction. Several texts are joined by newlines.
    #[serde(default)]
    pub text: Option<String>,
}

/// The fields to check on a `set` action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are documented on the action")]
pub struct ExpectedSet {
    #[serde(default)]
    pub argument: Option<String>,
    #[serde(default)]
    pub value: Option<serde_json::Value>,
    #[serde(default)]
    pub default: Option<serde_json::Value>,
    #[serde(default)]
    pub max_output_tokens: Option<u32>,
    #[serde(default)]
    pub default_output_tokens: Option<u32>,
}
