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
use kgents_approvals::Approvals;
use kgents_audit::{AgentAuditEvent, event_name, timestamp};
use kgents_directory::Agent;
use kgents_ports::Effects;
use kgents_ports::principal::Principal;
use kgents_types::audit::ActionType;
use kgents_types::{Call, Failure, Operation, Payload, Target};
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

    /// Records the end of a held call that a reviewer has denied. Like an approved call, it gets an
    /// event of its own, so every view counts it under its caller. The event is not durable yet.
    pub fn record_denied_call(&self, approvals: &Approvals, id: &str) {
        let stored = approvals.denial_event(id);
        let parse = |event: Payload| serde_json::from_slice::<AgentAuditEvent>(event.as_bytes());
        let Some(Ok(mut event)) = stored.map(parse) else {
            return;
        };
        let now_ms = self.clock.now_ms();
        let mut random = [0; 5];
        self.random.fill(&mut random);
        event.metadata.name = event_name(now_ms, random);
        // The wait already stands for the event of a sidecar that relayed the call.
        event.metadata.caller_event = None;
        event.spec.timestamp = timestamp(now_ms);
        event.spec.action.approval = Some(id.to_owned());
        self.0.group_lists.shorten(&mut event, now_ms);
        // The adapter logs a failure, and the reviewer's own event then fails too.
        let _ = self.audit.conclude(event, Effects::default());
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
        interaction.reflex_state.reports.run();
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
