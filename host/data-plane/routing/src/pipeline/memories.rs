//! Keeps what the router remembers of recent conversations. It is in this process only: a turn
//! without it is routed by its message and the conversation's agent.

use super::{Routed, Routing, RoutingState, router_failed};
use kgents_engine::deciders::router::{Memory, Turn};
use kgents_types::Failure;

/// The number of conversations that are remembered. Each takes about 1 KB.
const CONVERSATIONS: usize = 16_384;

/// A caller and a `contextId`.
pub(super) type ConversationKey = (String, String);

/// Each conversation's memory, with the agent that its last turn was routed to.
pub(super) struct Memories(quick_cache::sync::Cache<ConversationKey, (Option<String>, Memory)>);

impl Default for Memories {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(CONVERSATIONS))
    }
}

impl Memories {
    pub(super) fn clear(&self) {
        self.0.clear();
    }

    /// Returns a conversation's memory, unless it has moved since: by a call by name, a failed call or
    /// a turn at another replica.
    pub(super) fn of(&self, key: &ConversationKey, holder: Option<&str>) -> Option<Memory> {
        let (agent, memory) = self.0.get(key)?;
        (agent.as_deref() == holder).then_some(memory)
    }
}

impl RoutingState {
    /// Replaces the conversation's memory, for a request that is played outside a mesh.
    pub fn set_memory(&mut self, memory: Option<Memory>) {
        self.input.memory = memory;
    }
}

impl Routing {
    /// Describes the request as a turn; `None` if it belongs to no conversation.
    pub(super) fn turn(&self, state: &RoutingState) -> Result<Option<Turn>, Failure> {
        let input = &state.input;
        if !input.has_context {
            return Ok(None);
        }
        // If the conversation's agent is not eligible, the message is a new request.
        let is_lost =
            input.holder.is_some() && !matches!(state.evidence.conversation, Some(Some(_)));
        let new_request = self.parts.router.new_request(&input.text);
        Ok(new_request.map_err(router_failed)?.map(|new_request| Turn {
            new_request,
            memory: input.memory.clone().filter(|_| !is_lost),
            cluster: self.parts.cluster.clone(),
        }))
    }

    /// Returns the conversation's memory after a request that went to `agent`. A decision without the
    /// search adds nothing, and starts afresh if it changes the agent.
    ///
    /// # Errors
    /// `Unavailable` when the decider fails.
    pub fn memory_after(
        &self,
        state: &RoutingState,
        agent: Option<&str>,
    ) -> Result<Option<Memory>, Failure> {
        let holder = state.input.holder_name();
        match (&state.turn, &state.evidence.search) {
            (Some(turn), Some(found)) => self
                .parts
                .router
                .remember(turn, holder, found)
                .map_err(router_failed),
            _ => Ok(state.input.memory.clone().filter(|_| agent == holder)),
        }
    }

    /// Keeps the memory for the conversation's next turn. A failover repeats a turn, and is left out.
    pub(super) fn remember(&self, state: &RoutingState, routed: &Routed) -> Result<(), Failure> {
        let input = &state.input;
        let Some(key) = input
            .conversation
            .as_ref()
            .filter(|_| input.without.is_none())
        else {
            return Ok(());
        };
        let agent = routed.decision.agent.clone();
        match self.memory_after(state, agent.as_deref())? {
            Some(memory) => self.memories.0.insert(key.clone(), (agent, memory)),
            None => drop(self.memories.0.remove(key)),
        }
        Ok(())
    }
}
