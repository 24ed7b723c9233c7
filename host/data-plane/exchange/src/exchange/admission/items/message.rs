//! Authorizes the tool that an A2A message to an MCP server selects.

use super::params::{invalid_arguments, recorded};
use super::{Checked, is_governed};
use crate::exchange::{Exchange, Interaction};
use crate::tools::arguments::canonical;
use kgents_directory::Agent;
use kgents_mcp::{Object, message_to_tool_call};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, Message, Operation, Payload, Target};
use serde_json::json;

impl Exchange {
    /// Authorizes the tool that an A2A message selects. Also returns the call to forward instead,
    /// which names the checked tool and arguments, so that no later hop chooses again.
    pub(super) async fn check_message(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        server: &Agent,
        call: &Call,
        message: &Message,
    ) -> Result<(Checked, Option<Call>), Failure> {
        let selected = self.with_nearest_tool(server, message);
        let message = selected.as_ref().unwrap_or(message);
        let rewritten = |message| Call {
            operation: match call.operation.streams() {
                true => Operation::StreamMessage(message),
                false => Operation::SendMessage(message),
            },
            ..call.clone()
        };
        let only = || match server.card.skills.as_slice() {
            [only] => Some(only.id.clone()),
            _ => None,
        };
        let name = message_to_tool_call::named_tool(message).or_else(only);
        interaction.context.action.tool = name.as_deref().map(recorded);
        if !is_governed(interaction, server) {
            return Ok((Checked::default(), selected.map(rewritten)));
        }
        let Some(name) = name else {
            let permitted = self.permitted_tools(principal, server)?;
            let fields: Vec<Object> = permitted.iter().map(|tool| tool.fields()).collect();
            let name = message_to_tool_call::select(&fields, message)?.text("name");
            let message = Message {
                skill: name,
                ..message.clone()
            };
            return Box::pin(self.check_message(interaction, principal, server, call, &message))
                .await;
        };
        let checked = self
            .check_tool(interaction, principal, server, &name, None)
            .await?;
        let Some(tool) = checked.tool else {
            return Ok((checked, None));
        };
        if let Some(data) = &message.data {
            canonical(data.as_bytes()).map_err(|why| invalid_arguments(&tool, &why))?;
        }
        let is_routed = call.target == Target::Mesh;
        let arguments =
            message_to_tool_call::arguments_for(&tool.fields(), message, &server.name, is_routed)?;
        let arguments = Payload::of(&arguments);
        let text = String::from_utf8_lossy(arguments.as_bytes()).into_owned();
        let checked = self
            .check_tool(interaction, principal, server, &name, Some(&text))
            .await?;
        let data = Payload::of(&json!({ "tool": name })).amended(&[("arguments", Some(arguments))]);
        Ok((checked, Some(rewritten(with_only_data(message, data)))))
    }

    /// Names the best matching tool in a plain-text message. Returns `None` for a message that names
    /// its tool or carries data.
    fn with_nearest_tool(&self, server: &Agent, message: &Message) -> Option<Message> {
        if message.skill.is_some() || message.data.is_some() {
            return None;
        }
        let skill = self
            .catalog
            .directory()
            .nearest_skill(server, &message.text, None)?;
        Some(Message {
            skill: Some(skill),
            ..message.clone()
        })
    }
}

fn with_only_data(message: &Message, data: Payload) -> Message {
    let parts = Payload::of(&[Payload::EMPTY.amended(&[("data", Some(data.clone()))])]);
    let inner = message.params.member("message").unwrap_or(Payload::EMPTY);
    Message {
        params: message
            .params
            .amended(&[("message", Some(inner.amended(&[("parts", Some(parts))])))]),
        data: Some(data),
        ..message.clone()
    }
}
