//! Derives from an audit event how its call used an agent: which tool, and whether it was held.

use kgents_audit::event::Spec;
use kgents_ports::{Annotations, Item};
use kgents_types::audit::{ActionType, Method};

/// The MCP methods, other than a tool call, whose item is authorized.
const ITEM_METHODS: [Method; 7] = [
    Method::McpPromptsGet,
    Method::McpResourcesRead,
    Method::McpResourcesDirectoryRead,
    Method::McpSkillsGet,
    Method::McpCompletionComplete,
    Method::McpSubscriptionsListen,
    Method::McpOther,
];

/// What a request asked of its agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Usage {
    /// Nothing that policies tell apart or hold for approval, such as a list.
    Exempt,
    /// A message to an A2A agent, or a request whose event does not name its item.
    Unnamed,
    Tool(String),
    Prompt(String),
    Resource(String),
}

impl Usage {
    pub fn of(spec: &Spec) -> Self {
        let action = &spec.action;
        let is_call = matches!(action.kind, ActionType::Invoke | ActionType::HoldCall)
            || (action.kind == ActionType::Describe && ITEM_METHODS.contains(&action.method));
        if !is_call {
            return Self::Exempt;
        }
        // The event has a long or unprintable name only in part.
        let whole = |name: &Option<String>| {
            name.clone()
                .filter(|name| !name.contains(['…', '\u{fffd}']))
        };
        whole(&action.tool)
            .map(Self::Tool)
            .or_else(|| whole(&action.prompt).map(Self::Prompt))
            .or_else(|| whole(&action.resource).map(Self::Resource))
            .unwrap_or(Self::Unnamed)
    }

    /// The item, without arguments and with the default annotations.
    pub fn item(&self) -> Option<Item> {
        Some(match self.clone() {
            Self::Exempt | Self::Unnamed => return None,
            Self::Tool(name) => Item::Tool {
                name,
                annotations: Annotations::default(),
                arguments: None,
            },
            Self::Prompt(name) => Item::Prompt {
                name,
                arguments: None,
            },
            Self::Resource(uri) => Item::Resource { uri },
        })
    }
}
