//! Authorizes the tool that an A2A message to an MCP server selects.

use super::params::{invalid_arguments, recorded};
use super::{Checked, Items, is_governed};
use crate::request_path::AuditContext;
use crate::tools::arguments::canonical;
use kgents_directory::Agent;
use kgents_mcp::{Object, message_to_tool_call};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, Message, Operation, Payload, Target};
use serde_json::json;

impl Items<'_> {
    /// Authorizes the tool that an A2A message selects. Also returns the call to forward instead,
    /// which names the checked tool and arguments, so that no later hop chooses again.
    pub(super) async fn check_message(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        server: &Agent,
        call: &Call,
        message: &Message,
    ) -> Result<(Checked, Option<Call>), Failure> {
        let selected = self.with_nearest_tool(server, message);
        let message = selected.as_ref().unwrap_or(message);
        let rewritten = |message| with_message(call, message);
        let only = || match server.card.skills.as_slice() {
            [only] => Some(only.id.clone()),
            _ => None,
        };
        let name = message_to_tool_call::named_tool(message).or_else(only);
        context.action.tool = name.as_deref().map(recorded);
        if !is_governed(context, server) {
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
            return Box::pin(self.check_message(context, principal, server, call, &message)).await;
        };
        let checked = self
            .check_tool(context, principal, server, &name, None)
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
            .check_tool(context, principal, server, &name, Some(&text))
            .await?;
        let data = tool_data(&name, arguments);
        Ok((checked, Some(rewritten(with_only_data(message, data)))))
    }

    /// Returns the message with the tool and the arguments that it selects as its only content, so that
    /// reflexes see what the server will get.
    pub(crate) async fn name_tool(
        &self,
        context: &mut AuditContext,
        principal: &Principal,
        server: &Agent,
        call: &Call,
        message: &Message,
    ) -> Result<Call, Failure> {
        let selected = self.with_nearest_tool(server, message);
        let selected = selected.as_ref().unwrap_or(message);
        let named = message_to_tool_call::named_tool(selected);
        if named.is_none_or(|name| self.tool(principal, server, &name).is_none()) {
            self.refresh_tools(principal, server).await?;
        }
        let tools = if is_governed(context, server) {
            self.permitted_tools(principal, server)?
        } else {
            Vec::from_iter(self.tools_for(principal, server).values().cloned())
        };
        let tools: Vec<Object> = tools.iter().map(|tool| tool.fields()).collect();
        let data = message_to_tool_call::select(&tools, selected).and_then(|tool| {
            let is_routed = call.target == Target::Mesh;
            let arguments =
                message_to_tool_call::arguments_for(tool, selected, &server.name, is_routed)?;
            Ok(tool_data(
                &tool.text("name").unwrap_or_default(),
                Payload::of(&arguments),
            ))
        });
        match data {
            Ok(data) => Ok(with_message(call, with_only_data(selected, data))),
            Err(failure) => {
                // A policy's denial takes precedence, and is audited as one.
                self.check_message(context, principal, server, call, message)
                    .await?;
                Err(failure)
            }
        }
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

fn tool_data(tool: &str, arguments: Payload) -> Payload {
    Payload::of(&json!({ "tool": tool })).amended(&[("arguments", Some(arguments))])
}

fn with_message(call: &Call, message: Message) -> Call {
    Call {
        operation: if call.operation.streams() {
            Operation::StreamMessage(message)
        } else {
            Operation::SendMessage(message)
        },
        ..call.clone()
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
