//! The part of a manifest that a reflex of `wit/call-reflex` adds to its request trigger.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The calls that run a reflex, and the inputs that it needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CallTrigger {
    /// Whether it runs on requests or on responses.
    pub phase: Phase,
    /// The kinds of call; at least one.
    pub kinds: Vec<CallKind>,
    /// Keeps one memory for each caller or target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_by: Option<CallGroup>,
    /// The inputs that it reads. The host leaves the others empty. Default: all but `budget`.
    #[serde(default = "content_inputs")]
    pub reads: Vec<Input>,
    /// The categories that its redactions may name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub categories: Vec<String>,
    /// The canaries that it names literally. The response rules of its `to` apply to them too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub canaries: Vec<String>,
    /// The texts that it puts in place of values. Default: `[REDACTED:CATEGORY]` for each category.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placeholders: Vec<Placeholder>,
    /// The texts of a model call that the host leaves out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skips: Option<Skipped>,
}

/// The text that stands for the values of one category. The host refuses a tool call that carries it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Placeholder {
    /// The category of the redactions.
    pub category: String,
    /// The replacement. Without one, the host masks each value and restores it in the answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The tools that get masked values back. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_in: Option<Vec<String>>,
    /// The hosts that get masked values in addresses, also if the request has not paired them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restore_at: Vec<String>,
    /// The tools that may be called with the placeholder itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_in: Vec<String>,
}

/// A part of a model call that a reflex does not see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Skipped {
    /// Everything in a request but the user's last message and the tools' newest results.
    EarlierTurns,
    /// The tool calls in an answer that the client runs.
    ToolCalls,
}

/// A manifest that does not list its inputs must not get an empty text.
fn content_inputs() -> Vec<Input> {
    vec![Input::Text, Input::WholeResponse, Input::Tool]
}

/// The half of a call that a reflex sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Before the call is forwarded.
    Request,
    /// Before the response is sent to the caller.
    Response,
}

/// A kind of call.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ReflexCallKind")]
pub enum CallKind {
    /// A2A messages and task calls.
    Messages,
    /// MCP requests other than lists, and messages to MCP servers.
    Tools,
    /// Calls of language models.
    Models,
}

/// The key of a reflex's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CallGroup {
    /// The caller.
    Caller,
    /// The agent, MCP server or model.
    Target,
}

/// An input that costs the host something to provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    /// The text and its parts. A stream's text is given piece by piece.
    Text,
    /// The complete text, outcome or latency of a response. If the reflex can deny or redact, the
    /// host holds a stream back until it ends.
    WholeResponse,
    /// The kind, the tool and its arguments. A message's tool is known only after routing.
    Tool,
    /// The share of the budget that is left.
    Budget,
    /// The cause of an error. After one that is not the agent's fault, the host applies only the
    /// reflex's redactions and denial.
    ErrorCause,
    /// The names under which data holds its values, as extra parts.
    Names,
}

/// Whether a reflex's actions take effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The mesh carries out the actions.
    #[default]
    Enforce,
    /// The mesh records what would happen, and changes nothing.
    Audit,
}

impl Mode {
    /// Whether this is [`Self::Enforce`].
    pub const fn is_enforce(&self) -> bool {
        matches!(self, Self::Enforce)
    }
}

impl CallTrigger {
    /// Creates a trigger that reads no input and changes nothing.
    pub const fn new(phase: Phase, kinds: Vec<CallKind>, group_by: Option<CallGroup>) -> Self {
        Self {
            phase,
            kinds,
            group_by,
            reads: Vec::new(),
            categories: Vec::new(),
            canaries: Vec::new(),
            placeholders: Vec::new(),
            skips: None,
        }
    }

    /// Whether the reflex reads `input`.
    pub fn reads(&self, input: Input) -> bool {
        self.reads.contains(&input)
    }
}

/// The target of a rate limit. The `agent` of a WIT `limit` holds its text form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitTarget<'a> {
    /// `AGENT`
    Agent(&'a str),
    /// `AGENT#TOOL`, or `#TOOL` for any MCP server.
    Tool {
        /// The MCP server.
        agent: Option<&'a str>,
        /// The tool.
        tool: &'a str,
    },
    /// `model:NAME`
    Model(&'a str),
}

impl<'a> LimitTarget<'a> {
    /// Reads the text form. An agent's name contains neither `#` nor `:`.
    pub fn parse(text: &'a str) -> Self {
        if let Some(model) = text.strip_prefix("model:") {
            return Self::Model(model);
        }
        match text.split_once('#') {
            Some((agent, tool)) => Self::Tool {
                agent: Some(agent).filter(|agent| !agent.is_empty()),
                tool,
            },
            None => Self::Agent(text),
        }
    }

    /// The agent or MCP server that it names.
    pub const fn agent(self) -> Option<&'a str> {
        match self {
            Self::Agent(agent) => Some(agent),
            Self::Tool { agent, .. } => agent,
            Self::Model(_) => None,
        }
    }
}

impl std::fmt::Display for LimitTarget<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Agent(agent) => formatter.write_str(agent),
            Self::Tool { agent, tool } => write!(formatter, "{}#{tool}", agent.unwrap_or_default()),
            Self::Model(model) => write!(formatter, "model:{model}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_target_round_trips_through_its_text() {
        let tool = |agent, tool| LimitTarget::Tool { agent, tool };
        for target in [
            LimitTarget::Agent("notes.team-a"),
            tool(Some("notes"), "a#b"),
            tool(None, "model:write"),
            LimitTarget::Model("ft:small#2"),
        ] {
            assert_eq!(LimitTarget::parse(&target.to_string()), target);
        }
    }
}
