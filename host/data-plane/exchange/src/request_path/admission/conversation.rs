//! Checks that a message's conversation is its caller's. An agent sees the mesh as one client, so
//! it could leak another caller's messages.
//!
//! The conversation of a request belongs to the original caller at every agent. An agent that acts
//! for her uses it under her name, so it keeps no right to it when the chain ends.

use crate::request_path::operation_facts::message_of;
use crate::request_path::{Exchange, Interaction};
use kgents_directory::Agent;
use kgents_ports::delegation::{Hop, Role};
use kgents_ports::ownership::{TaskOwner, caller, conversations_with, holders_of, shared_with};
use kgents_ports::principal::Principal;
use kgents_types::{Call, Failure, FailureKind};

impl Exchange {
    /// Gives the original caller the conversation of her request. That is the `contextId` of her
    /// message, else that of the task which it continues, else the one that her agent has answered with.
    pub(crate) fn find_conversation(
        &self,
        principal: Principal,
        call: &Call,
        hop: &mut Hop,
        of_task: Option<&str>,
    ) -> Principal {
        let sent = message_of(call).and_then(|message| message.context_id.as_deref());
        let Some(origin) = hop.callers.first_mut() else {
            return principal.in_conversation(sent.or(of_task));
        };
        // If the records cannot be read, nothing is shared, and the claim reports the failure.
        if let Some(context) = sent.filter(|_| origin.conversation().is_none())
            && let Ok(Some(request)) = self.first_request(origin, context)
            && request == hop.request.as_str()
        {
            *origin = origin.clone().in_conversation(sent);
        }
        principal
    }

    /// The request in which an agent gave `origin` this new `contextId`. Sidecars do not know it.
    fn first_request(&self, origin: &Principal, context: &str) -> Result<Option<String>, Failure> {
        if self.delegation.role != Role::Nucleus {
            return Ok(None);
        }
        let holders = self
            .catalog
            .records(&holders_of(&caller(origin)), context)?;
        Ok(holders.into_iter().find_map(|holder| holder.request))
    }

    /// Claims a message's conversation, so that no other caller can take it while the agent answers.
    /// Any caller may take an unowned conversation.
    pub(super) fn claim_conversation(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
    ) -> Result<(), Failure> {
        let Some(context) = message_of(call).and_then(|it| it.context_id.as_deref()) else {
            return Ok(());
        };
        let owners = (self.catalog).records(&conversations_with(&agent.name), context)?;
        let is_taken_over = owners.iter().any(|it| it.is_taken_over);
        let is_open_to = |name: &str| {
            // A caller that has returned to an expired conversation has a record and a tombstone.
            let mut records = (owners.iter())
                .filter(|it| it.belongs_to(name) && !(is_taken_over && it.on_behalf_of.is_some()))
                .peekable();
            let is_own = records.peek().is_some()
                && records.all(|it| it.is_visible_to(principal, Some(agent)));
            owners.is_empty() || is_own
        };
        let own = caller(principal);
        let origin = caller(principal.origin());
        let is_origins = principal.chain().is_none() || shared_with(principal, context).is_some();
        if is_origins && is_open_to(&origin) {
            interaction.own_conversation_as(origin, context);
        } else if is_origins && self.was_begun_for_origin(principal, context, &owners)? {
            if let Some(mut record) = TaskOwner::of_conversation(&agent.name, context, origin) {
                record.replica = owners.iter().find_map(|it| it.replica);
                record.is_taken_over = true;
                interaction.record_state_owner(record);
            }
        } else if is_open_to(&own) {
            interaction.own_conversation_as(own, context);
        } else {
            let message = format!("conversation `{context}` not found");
            let failure = Failure::new(FailureKind::InvalidParams, message);
            return Err(failure.hint("omit `contextId` to start a new one"));
        }
        Ok(())
    }

    /// Whether agents used the conversation for the original caller before its id reached her. An
    /// orchestrator generates the id, and calls its workers before it answers.
    fn was_begun_for_origin(
        &self,
        principal: &Principal,
        context: &str,
        owners: &[TaskOwner],
    ) -> Result<bool, Failure> {
        let origin = principal.origin();
        if !owners.iter().all(|it| it.is_for(&caller(origin))) {
            return Ok(false);
        }
        // Another cluster has the same records for its own agents, and has checked them.
        let of_cluster = format!("agent/spiffe://{}/", principal.trust_domain());
        let is_vouched = principal.home_cluster().is_some()
            && principal.chain().is_none()
            && owners.iter().any(|it| it.agent.starts_with(&of_cluster));
        let request = self.first_request(origin, context)?;
        Ok(is_vouched || (request.is_some() && owners.iter().any(|it| it.request == request)))
    }

    /// The caller under whose name `principal` uses a conversation that it has claimed or received.
    pub(crate) fn conversation_owner(
        &self,
        principal: &Principal,
        agent: &str,
        context: &str,
    ) -> Result<String, Failure> {
        if let Some(origin) = shared_with(principal, context) {
            let owners = self.catalog.records(&conversations_with(agent), context)?;
            if owners.iter().any(|it| it.agent == origin) {
                return Ok(origin);
            }
        }
        Ok(caller(principal))
    }
}
