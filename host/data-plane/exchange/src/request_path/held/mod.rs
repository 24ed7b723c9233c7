//! Holds a call until a person decides about it, or has the nucleus decide what a sidecar cannot.
//!
//! The wait is an interaction of its own, of the type `HOLD_CALL`. An approved call then runs as a
//! new interaction, so policies, reflexes and the budget apply as they are by then.
//! An MCP client waits in `wait`, for a limited time; an A2A client in `task`.

mod task;
mod wait;

use crate::request_path::admission::approval::{Decided, Grant};
use crate::request_path::admission::chain::issue_token;
use crate::request_path::admission::items::Checked;
use crate::request_path::{Done, Exchange, Interaction};
use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_types::audit::ActionType;
use kgents_types::{Call, Failure, Operation, Target};
use std::sync::Arc;
use wait::Held;

/// What has become of a call that needs approval.
pub(crate) enum Sought {
    /// It goes on, and uses this approval.
    Granted(Grant),
    /// It waits; this is its response.
    Held(Done),
    /// The nucleus has served it; this is its response.
    Relayed(Done),
}

impl Exchange {
    /// Relays a call that needs approval, or else runs the approval step and holds the call if it must wait.
    /// `unedited` is the call as it arrived, if a reflex has changed it.
    pub(crate) async fn seek_approval(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Arc<Agent>,
        (call, unedited): (&Call, Option<&Call>),
        checked: &Checked,
    ) -> Result<Sought, Failure> {
        let named = Call {
            target: Target::Agent(agent.name.clone()),
            ..call.clone()
        };
        // A routed question stays one until its tool is known to be read-only.
        let relayed = checked.unknown_tool.as_ref().map_or(&named, |_| call);
        // The nucleus runs the reflexes itself.
        let relayed = unedited.unwrap_or(relayed);
        if let Some(relaying) = self.control.relay(self, interaction, relayed) {
            return relaying.await.map(Sought::Relayed);
        }
        let context = &mut interaction.context;
        // An erasure finds a held call by its subject.
        self.note_card_subject(context, principal, agent, call)
            .await?;
        match self
            .gate()
            .check(context, principal, agent, &named, checked)
            .await?
        {
            Decided::Granted(grant) => Ok(Sought::Granted(grant)),
            Decided::Pending {
                approvals,
                id,
                requests,
            } => {
                let held = Held::new(interaction, approvals, principal, id);
                let done = self.hold(interaction, held, agent, named, requests).await?;
                Ok(Sought::Held(done))
            }
        }
    }

    async fn hold(
        &self,
        interaction: &mut Interaction,
        held: Held,
        agent: &Arc<Agent>,
        call: Call,
        requests: u64,
    ) -> Result<Done, Failure> {
        interaction.context.action.kind = ActionType::HoldCall;
        interaction.context.action.is_message = false;
        self.intend(interaction).await?;
        let items = &interaction.context.action.items;
        interaction.reauthorization.calls_agent(&call, agent, items);
        if !matches!(call.operation, Operation::Mcp(_)) {
            return held.wait_in_task(call.operation.streams()).await;
        }
        // The wait has no event until it ends, so a request's tree needs this entry.
        let guard = issue_token(&self.delegation, &mut interaction.context, &call, agent);
        interaction.keep_open(guard);
        if let Some(open) = &interaction.open_call {
            open.call.set_held();
        }
        Ok(Done::Events(held.wait_with_progress(call, requests)))
    }
}
