//! Forwards MCP requests to one server, under the same policies, budget and audit as A2A.

use super::interaction::Interaction;
use super::request_state::Seal;
use super::{Done, Exchange, bug};
use crate::ownership::{caller, session};
use crate::ports::Action;
use crate::principal::Principal;
use futures_util::{StreamExt, TryStreamExt};
use kgents_directory::Agent;
use kgents_types::{Call, Failure, FailureKind, McpCall, Message, Operation, Target};
use std::sync::Arc;

impl Exchange {
    pub(super) async fn mcp(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
        request: &McpCall,
    ) -> Result<Done, Failure> {
        self.run_pre_route_rules(interaction, principal, call)?;
        let Target::Agent(name) = &call.target else {
            return Err(bug());
        };
        let agent = self.router.by_name(name)?.0;
        interaction.target.clone_from(&agent.name);
        self.authorize_agent(interaction, principal, &agent, Action::Invoke)?;
        interaction.agent = Some(agent.name.clone());
        if !agent.card.is_server() {
            let message = format!("agent `{name}` is not an MCP server");
            return Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its skills are available as tools at /mcp"));
        }
        for task in request.tasks() {
            self.check_owner(principal, &agent, &task)?;
        }
        let audit = Arc::clone(&self.audit);
        let seal = Seal {
            caller: caller(principal),
            server: agent.name.clone(),
            hash: move |bytes: &[u8]| audit.input_hash(bytes),
        };
        let params = seal.open(&request.params)?;
        if request.acts() {
            self.check_rate_limit(interaction, principal, &agent)
                .await?;
            self.reserve(interaction, principal, &agent).await?;
        } else {
            self.intend(interaction).await?;
        }
        let session = session(principal, &request.session);
        let operation = Operation::Mcp(McpCall {
            params,
            session,
            ..request.clone()
        });
        let call = Call {
            operation,
            ..call.clone()
        };
        Ok(
            match self.forward(interaction, principal, &call, &agent).await? {
                Done::Once(message) => Done::Once(seal.close(message)),
                Done::Recorded(message) => Done::Recorded(seal.close(message)),
                Done::Events(messages) => {
                    Done::Events(messages.map_ok(move |message| seal.close(message)).boxed())
                }
            },
        )
    }

    /// Turns a plain-text message to an MCP server into a call of the best matching tool. Returns
    /// `None` for other calls, and for a message that names its tool or carries data.
    pub(super) fn select_mcp_tool(&self, call: &Call, agent: &Agent) -> Option<Call> {
        let (Operation::SendMessage(message) | Operation::StreamMessage(message)) = &call.operation
        else {
            return None;
        };
        if !agent.card.is_server() || message.skill.is_some() || message.data.is_some() {
            return None;
        }
        let directory = self.catalog.directory();
        let message = Message {
            skill: Some(directory.nearest_skill(agent, &message.text, None)?),
            ..message.clone()
        };
        Some(Call {
            operation: Operation::SendMessage(message),
            ..call.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_prefixed_by_the_caller_unless_anonymous() {
        let ada = Principal::parse("spiffe://local/users/ada", "local").unwrap();
        assert_eq!(session(&ada, "1"), "user/ada/1");
        assert_eq!(session(&Principal::anonymous("local"), ""), "/");
    }
}
