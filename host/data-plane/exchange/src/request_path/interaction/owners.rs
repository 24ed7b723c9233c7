//! Records the caller as the owner of the tasks, conversations and stored state of its call.

use crate::request_path::Interaction;
use crate::request_path::admission::conversation::{self, Claim};
use kgents_ports::affinity::ReplicaId;
use kgents_ports::ownership::{Holder, TaskOwner, caller, on_behalf_of};
use kgents_types::audit::ActionType;
use kgents_types::{Payload, ResultMetadata};

impl Interaction {
    /// Records an owner of a conversation or of provider-side state. It becomes durable with the outcome.
    pub fn record_state_owner(&mut self, owner: TaskOwner) {
        if self.exchange.catalog.own(&owner) {
            owner.insert_into(&mut self.conversations);
        }
    }

    /// Records the caller as the owner of `task`.
    pub fn own(&mut self, task: &str) {
        if self.has_task {
            return;
        }
        if let (Some(principal), Some(agent)) =
            (&self.context.caller.principal, &self.context.action.agent)
        {
            self.has_task = true;
            self.context.processing.task = Some(task.to_owned());
            let caller = caller(principal);
            let owner = TaskOwner {
                replica: self.replica,
                on_behalf_of: self.begun_for(),
                data_class: principal.data_class().map(str::to_owned),
                needs_nucleus: self
                    .open_call
                    .as_ref()
                    .is_some_and(|guard| guard.call.hop.is_private()),
                tool: self.context.action.tool.clone(),
                ..TaskOwner::new(agent.to_string(), task.to_owned(), caller)
            };
            self.task = self.exchange.catalog.own(&owner).then_some(owner);
        }
    }

    /// Records an owner of the conversation `context`, which the call has claimed or the agent has named.
    pub fn own_conversation(&mut self, context: &str) {
        let (Some(principal), Some(agent)) =
            (&self.context.caller.principal, &self.context.action.agent)
        else {
            return;
        };
        match conversation::owner(&*self.exchange.catalog, principal, agent, context) {
            Ok(owner) => self.own_conversation_as(owner, context),
            Err(failure) => tracing::warn!(failure.message, "cannot record a conversation's owner"),
        }
    }

    /// Records the conversation that admission has claimed.
    pub(crate) fn record_claim(&mut self, claim: Claim<'_>) {
        match claim {
            Claim::Own { owner, context } => self.own_conversation_as(owner, context),
            Claim::TakeOver(record) => self.record_state_owner(*record),
        }
    }

    /// Records `owner`, the caller or the original caller, as an owner of the conversation `context`.
    fn own_conversation_as(&mut self, owner: String, context: &str) {
        let on_behalf_of = self.begun_for().filter(|origin| *origin != owner);
        let agent = self.context.action.agent.as_ref();
        if let Some(record) =
            agent.and_then(|agent| TaskOwner::of_conversation(agent, context, owner))
        {
            self.record_state_owner(TaskOwner {
                replica: self.replica,
                request: on_behalf_of.as_ref().and_then(|_| self.request_name()),
                on_behalf_of,
                ..record
            });
        }
    }

    /// The event of the request's first call.
    fn request_name(&self) -> Option<String> {
        Some(self.context.trace.hop.as_ref()?.request.to_string())
    }

    /// The original caller of a delegated message or tool call. A read changes no record's caller.
    fn begun_for(&self) -> Option<String> {
        let principal = self
            .context
            .caller
            .principal
            .as_ref()
            .filter(|_| self.context.action.kind == ActionType::Invoke);
        principal.and_then(on_behalf_of)
    }

    /// Records the replica that responded, and pins the call's conversation or session to it.
    pub(crate) fn served_by(&mut self, replica: Option<ReplicaId>, conversation: Option<&str>) {
        self.replica = replica;
        if let Some(conversation) = conversation.filter(|_| replica.is_some()) {
            self.own_conversation(conversation);
        }
    }

    /// Remembers which agent answered in a conversation, so that follow-ups are routed to it.
    /// Uses the request's `contextId` until a response names one. A fallback agent is not
    /// remembered, so the next message is routed afresh.
    pub fn record_conversation(&mut self, facts: &ResultMetadata, payload: &Payload) {
        let is_fallback = self
            .context
            .routing
            .chosen
            .as_ref()
            .is_some_and(|routing| routing.fallback);
        let known = self.holder.as_ref();
        let had_asked = known
            .and_then(|record| record.holder.as_ref())
            .is_some_and(|holder| holder.has_asked);
        if is_fallback || self.has_context && had_asked {
            return;
        }
        let context = match known.filter(|_| self.has_context) {
            Some(record) => Some(&record.task),
            None => facts
                .context_id
                .as_ref()
                .or(self.context.action.conversation.as_ref()),
        };
        let (Some(context), Some(principal), Some(agent)) = (
            context,
            &self.context.caller.principal,
            &self.context.action.agent,
        ) else {
            return;
        };
        let has_asked = had_asked || facts.asks(payload);
        // A later event of a stream matters only if it is the first to ask for something.
        if self.has_context && !has_asked {
            return;
        }
        let holder = Holder {
            agent: agent.to_string(),
            has_asked,
        };
        let is_generated = principal.chain().is_none()
            && self.context.action.conversation.as_ref() != Some(context);
        let request = is_generated.then(|| self.request_name()).flatten();
        let record = TaskOwner::of_holder(caller(principal), context, holder);
        self.holder = record.map(|record| TaskOwner { request, ..record });
        self.has_context |= facts.context_id.is_some();
        if let Some(record) = &self.holder
            && self.exchange.catalog.own(record)
        {
            record.insert_into(&mut self.conversations);
        }
    }

    /// Whether it has recorded a new owner of a task or conversation.
    pub(crate) fn has_new_owner(&self) -> bool {
        self.task.is_some()
            || self
                .conversations
                .iter()
                .any(|record| record.holder.is_none())
    }
}
