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
