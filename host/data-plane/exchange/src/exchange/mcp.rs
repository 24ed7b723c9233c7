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
        it: &mut Interaction,
        who: &Principal,
        call: &Call,
        asked: &McpCall,
    ) -> Result<Done, Failure> {
        self.run_pre_route_rules(it, who, call)?;
        let Target::Agent(name) = &call.target else {
            return Err(bug());
        };
        let agent = self.router.by_name(name)?.0;
        it.target.clone_from(&agent.name);
        self.authorize_agent(it, who, &agent, Action::Invoke)?;
        it.agent = Some(agent.name.clone());
        if !agent.card.is_server() {
            let message = format!("agent `{name}` is not an MCP server");
            return Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its skills are available as tools at /mcp"));
        }
        for task in asked.tasks() {
            self.check_owner(who, &agent, &task)?;
        }
        let audit = Arc::clone(&self.audit);
        let seal = Seal {
            caller: caller(who),
            server: agent.name.clone(),
            hash: move |bytes: &[u8]| audit.input_hash(bytes),
        };
        let params = seal.open(&asked.params)?;
        if asked.acts() {
            self.check_rate_limit(it, who, &agent).await?;
            self.reserve(it, who, &agent).await?;
        } else {
            self.intend(it).await?;
        }
        let session = session(who, &asked.session);
        let operation = Operation::Mcp(McpCall {
            params,
            session,
            ..asked.clone()
        });
        let call = Call {
            operation,
            ..call.clone()
        };
        Ok(match self.forward(it, who, &call, &agent).await? {
            Done::Once(piece) => Done::Once(seal.close(piece)),
            Done::Recorded(piece) => Done::Recorded(seal.close(piece)),
            Done::Events(pieces) => {
                Done::Events(pieces.map_ok(move |piece| seal.close(piece)).boxed())
            }
        })
    }

    /// A question in plain words to a server, for the one of its tools that resembles it
    /// most; nothing where the call is not one, or names its tool.
    pub(super) fn select_mcp_tool(&self, call: &Call, agent: &Agent) -> Option<Call> {
        let (Operation::SendMessage(message) | Operation::StreamMessage(message)) = &call.operation
        else {
            return None;
        };
        if !agent.card.is_server() || message.skill.is_some() || message.data.is_some() {
            return None;
        }
        let directory = self.evidence.directory();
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
    fn anonymous_callers_have_no_name_by_which_one_could_be_taken_for_another() {
        let ada = Principal::parse("spiffe://local/users/ada", "local").unwrap();
        assert_eq!(session(&ada, "1"), "user/ada/1");
        assert_eq!(session(&Principal::anonymous("local"), ""), "/");
    }
}
