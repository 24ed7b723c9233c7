//! The `conversation` stage: finds the agent that holds the conversation, and treats its
//! successor and predecessors as the same agent.

use super::candidates::is_same_responder;
use super::{Routing, RoutingInput, RoutingState};
use kgents_engine::deciders::router::{Decision, Evidence, Holder};
use kgents_types::Failure;

impl Routing {
    /// Name of the agent that has the conversation.
    pub(super) fn holder(&self, asked: &RoutingInput) -> Option<String> {
        let context = asked.context.as_deref()?;
        let caller = kgents_exchange::ownership::caller(&asked.who);
        self.parts.evidence.holder(&caller, context)
    }

    /// The agent that has the conversation, if the caller may be led to it; what callers
    /// refuted takes nobody out of it.
    pub(super) fn conversation(&self, state: &RoutingState) -> Result<Option<Holder>, Failure> {
        let asked = &state.asked;
        let holder = self.holder(asked);
        let Some(agent) = holder.and_then(|name| asked.directory.agent(&name).cloned()) else {
            return Ok(None);
        };
        let refuted = state.rejections.by_files(&asked.normal);
        let eligible = self.eligible_but(asked, refuted, &[&agent])?;
        Ok(eligible.contains(&true).then(|| Holder {
            agent: agent.name.clone(),
            cluster: agent.cluster.to_string(),
        }))
    }
}

impl RoutingState {
    /// Calls the successor of the agent that has the conversation, and whom it takes over
    /// from, by that agent's name, as the router tells agents apart by names. Not where the
    /// words are a name: then the evidence has to go on meaning the same agents.
    pub(super) fn merge_with_holder(&mut self) {
        let Some(Some(holder)) = self.evidence.conversation.clone() else {
            return;
        };
        let is_named = self.evidence.exact.iter().flatten().next().is_some();
        if is_named || self.asked.without.is_some() {
            return;
        }
        let directory = &self.asked.directory;
        let merge_successors = |agent: &mut String, cluster: &mut String| {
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
        if let Some(Some(before)) = cache {
            merge_successors(&mut before.agent, &mut before.cluster);
            for other in &mut before.alternatives {
                merge_successors(&mut other.agent, &mut other.cluster);
            }
        }
        if let Some(Some(before)) = similar {
            merge_successors(&mut before.agent, &mut before.cluster);
            for other in before.alternatives.iter_mut().flatten() {
                merge_successors(&mut other.agent, &mut other.cluster);
            }
        }
        if let Some(Some(classified)) = classifier {
            for one in &mut classified.agents {
                merge_successors(&mut one.agent, &mut one.cluster);
            }
        }
        if let Some(found) = search {
            for one in &mut found.candidates {
                merge_successors(&mut one.agent, &mut one.cluster);
            }
        }
    }

    /// Whether a decision names somebody beside the agent that has the conversation who
    /// counts as one with it.
    pub(super) fn is_divided(&self, decision: &Decision) -> bool {
        let Some(Some(holder)) = &self.evidence.conversation else {
            return false;
        };
        let others = decision.alternatives.iter().map(|other| &other.agent);
        let mut all = decision.agent.iter().chain(others);
        let directory = &self.asked.directory;
        all.any(|name| *name != holder.agent && is_same_responder(directory, name, &holder.agent))
    }
}
