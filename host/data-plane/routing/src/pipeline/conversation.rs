//! The `conversation` stage: finds the agent that holds the conversation, and treats its
//! successor, predecessors and copies as the same agent.

use super::candidates::is_same_responder;
use super::memories::ConversationKey;
use super::{Routing, RoutingInput, RoutingState};
use kgents_engine::deciders::router::{Decision, Evidence, Holder};
use kgents_ports::ownership;
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::validate::ID_BYTES_MAX;

/// The `degraded` note of a request whose conversation could not be looked up.
pub(super) const UNREADABLE: &str = "the conversation's agent could not be looked up";

/// Returns the key of a request's conversation; `None` without a valid `contextId`.
pub(super) fn key(principal: &Principal, context: Option<&str>) -> Option<ConversationKey> {
    let is_valid =
        |context: &&str| context.len() <= ID_BYTES_MAX && !context.contains(char::is_control);
    let context = context.filter(is_valid)?;
    Some((ownership::caller(principal), context.to_owned()))
}

impl RoutingInput {
    /// The name of the agent that last answered in the request's conversation.
    pub(super) fn holder_name(&self) -> Option<&str> {
        self.holder.as_ref().map(|holder| holder.agent.as_str())
    }
}

impl Routing {
    /// Looks up the agent that last answered the caller in a conversation.
    pub(super) fn holder(
        &self,
        conversation: Option<&ConversationKey>,
    ) -> Result<Option<ownership::Holder>, Failure> {
        match conversation {
            Some((caller, context)) => self.parts.catalog.holder(caller, context),
            None => Ok(None),
        }
    }

    /// Returns the conversation's agent, if it is eligible. Only operators' example files can
    /// exclude it; feedback cannot.
    pub(super) fn conversation(&self, state: &RoutingState) -> Result<Option<Holder>, Failure> {
        let input = &state.input;
        let holder = input.holder_name();
        let Some(agent) = holder.and_then(|name| input.directory.agent(name).cloned()) else {
            return Ok(None);
        };
        let refuted = state.overrides.by_files(&input.normalised);
        let eligible = self.eligible_excluding(input, refuted, &[&agent])?;
        Ok(eligible.contains(&true).then(|| Holder {
            agent: agent.name.clone(),
            cluster: agent.cluster.to_string(),
        }))
    }
}

impl RoutingState {
    /// Renames the successor, predecessors and copies of the conversation's agent to that agent, because the
    /// router compares agents by name. Skipped if the request is itself a name, since the evidence
    /// must then keep referring to the named agents.
    pub(super) fn merge_with_holder(&mut self) {
        let Some(Some(holder)) = self.evidence.conversation.clone() else {
            return;
        };
        let is_named = self.evidence.exact.iter().flatten().next().is_some();
        // The caller's feedback against the conversation's agent does not hold for its copies.
        let is_rejected = self
            .overrides
            .rejects(&self.input.normalised, &holder.agent)
            && self.holder_excluded_by_others().is_none();
        if is_named || is_rejected || self.input.without.is_some() {
            return;
        }
        let directory = &self.input.directory;
        let rename_to_holder = |agent: &mut String, cluster: &mut String| {
            if *agent != holder.agent && is_same_responder(directory, agent, &holder.agent) {
                agent.clone_from(&holder.agent);
                cluster.clone_from(&holder.cluster);
            }
        };
        let Evidence {
            cache,
            similar,
            classifier,
            search,
            ..
        } = &mut self.evidence;
        if let Some(Some(cached)) = cache {
            rename_to_holder(&mut cached.agent, &mut cached.cluster);
            for other in &mut cached.alternatives {
                rename_to_holder(&mut other.agent, &mut other.cluster);
            }
        }
        if let Some(Some(cached)) = similar {
            rename_to_holder(&mut cached.agent, &mut cached.cluster);
            for other in cached.alternatives.iter_mut().flatten() {
                rename_to_holder(&mut other.agent, &mut other.cluster);
            }
        }
        if let Some(Some(classified)) = classifier {
            for one in &mut classified.agents {
                rename_to_holder(&mut one.agent, &mut one.cluster);
            }
        }
        if let Some(found) = search {
            for one in &mut found.candidates {
                rename_to_holder(&mut one.agent, &mut one.cluster);
            }
        }
    }

    /// Whether a decision lists a successor, predecessor or copy of the conversation's agent separately.
    pub(super) fn splits_holder(&self, decision: &Decision) -> bool {
        let Some(Some(holder)) = &self.evidence.conversation else {
            return false;
        };
        let others = decision.alternatives.iter().map(|other| &other.agent);
        let mut all = decision.agent.iter().chain(others);
        let directory = &self.input.directory;
        all.any(|name| *name != holder.agent && is_same_responder(directory, name, &holder.agent))
    }
}
