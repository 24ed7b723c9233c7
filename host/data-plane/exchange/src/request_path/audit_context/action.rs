//! What a request does, and to which target.

use crate::request_path::operation_facts::{kind, message_of};
use kgents_audit::Action;
use kgents_ports::Item;
use kgents_types::audit::{ActionType, Method};
use kgents_types::{Call, Payload, Target};
use smol_str::SmolStr;
use std::sync::Arc;

/// Recorded in place of a target that is not a valid agent name.
pub(crate) const NO_NAME: &str = "(not a name)";

/// The facts about a request's action.
pub struct ActionFacts {
    /// The action type in the audit event.
    pub(crate) kind: ActionType,
    /// The protocol method.
    pub(crate) method: Method,
    /// The agent's name, or `mesh`.
    pub target: SmolStr,
    /// The agent that answers, once known.
    pub agent: Option<SmolStr>,
    /// The operation that a built-in agent parsed from the message.
    pub(crate) operation: Option<String>,
    /// The MCP tool that it calls.
    pub(crate) tool: Option<String>,
    /// The MCP prompt that it gets.
    pub(crate) prompt: Option<String>,
    /// The URI of the MCP resource that it reads.
    pub(crate) resource: Option<String>,
    /// The skill that the message names, if the agent's card has it.
    pub(crate) skill: Option<String>,
    /// The id of the approval that it waits for, uses or decides.
    pub(crate) approval: Option<String>,
    /// The tools, prompts or resources that were authorized.
    pub(crate) items: Vec<Arc<Item>>,
    /// The keyed hash of the request.
    pub(crate) input_hash: SmolStr,
    /// Whether the request is a message. Only a message can start a task or use tokens; reading
    /// a task repeats usage that was already charged.
    pub(crate) is_message: bool,
    /// The message's `contextId`.
    pub(crate) conversation: Option<String>,
    /// The message's push notification config.
    pub(crate) push_config: Option<Payload>,
}

impl ActionFacts {
    pub(super) fn new(call: &Call, input_hash: SmolStr) -> Self {
        let message = message_of(call);
        let target = match &call.target {
            Target::Mesh => "mesh",
            // Keeps arbitrary caller input out of the audit log.
            Target::Agent(name) if !kgents_types::is_label(name) => NO_NAME,
            Target::Agent(name) => name,
        };
        Self {
            kind: kind(&call.operation),
            method: call.operation.method(),
            target: target.into(),
            agent: None,
            operation: None,
            tool: None,
            prompt: None,
            resource: None,
            skill: None,
            approval: None,
            items: Vec::new(),
            input_hash,
            is_message: message.is_some(),
            conversation: message.and_then(|message| message.context_id.clone()),
            push_config: message.and_then(|message| message.push.clone()),
        }
    }

    /// The action in the audit event.
    pub(super) fn record(&self) -> Action {
        Action {
            kind: self.kind.clone(),
            target: self.target.clone(),
            method: self.method.clone(),
            operation: self.operation.clone(),
            input_hash: self.input_hash.clone(),
            tool: self.tool.clone(),
            prompt: self.prompt.clone(),
            resource: self.resource.clone(),
            skill: self.skill.clone(),
            approval: self.approval.clone(),
            diff: None,
        }
    }
}
