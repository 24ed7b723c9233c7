//! What a request asks of an MCP server, as policies see it.

use serde::Deserialize;

/// A tool, prompt or resource. Without arguments, a decision says whether some would be allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A tool call.
    Tool {
        /// The tool's name at its server.
        name: String,
        /// What the server says about the tool.
        annotations: Annotations,
        /// The text of a JSON object.
        arguments: Option<String>,
    },
    /// A request for a prompt.
    Prompt {
        /// The prompt's name at its server.
        name: String,
        /// The text of a JSON object.
        arguments: Option<String>,
    },
    /// A read of a resource, or a subscription to it.
    Resource {
        /// The resource's URI at its server.
        uri: String,
    },
    /// Asks whether any resource could be read.
    AnyResource,
    /// A method that the mesh does not know.
    Other,
}

/// A tool's annotations. Source of the names and defaults: MCP 2026-07-28, `ToolAnnotations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Annotations {
    read_only_hint: bool,
    destructive_hint: bool,
    idempotent_hint: bool,
    open_world_hint: bool,
}

impl Default for Annotations {
    fn default() -> Self {
        Self {
            read_only_hint: false,
            destructive_hint: true,
            idempotent_hint: false,
            open_world_hint: true,
        }
    }
}

impl Annotations {
    /// The names of the hints that are true. A read-only tool is never destructive.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        [
            ("readOnlyHint", self.read_only_hint),
            (
                "destructiveHint",
                self.destructive_hint && !self.read_only_hint,
            ),
            ("idempotentHint", self.idempotent_hint),
            ("openWorldHint", self.open_world_hint),
        ]
        .into_iter()
        .filter_map(|(name, is_set)| is_set.then_some(name))
    }
}

/// The most specific part of a call that any applicable policy reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependsOn {
    /// Only the agent.
    #[default]
    Agent,
    /// The tool, prompt or resource.
    Item,
    /// The call's arguments.
    Arguments,
}
