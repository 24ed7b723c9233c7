//! The `conversation` stage: finds the agent that holds the conversation, and treats its
//! successor and predecessors as the same agent.

use super::candidates::is_same_responder;
use super::{Routing, RoutingInput, RoutingState};
use kgents_engine::deciders::router::{Decision, Evidence, Holder};
use kgents_types::Failure;

impl Routing {
    /// Returns the name of the agent that last answered in the request's conversation.
    pub(super) fn holder(&self, input: &RoutingInput) -> Option<String> {
        let context = input.context.as_deref()?;
        let caller = kgents_ports::ownership::caller(&input.principal);
        self.parts.catalog.holder(&caller, context)
    }

    /// Returns the conversation's agent, if it is eligible. Only operators' example files can
    /// exclude it; feedback cannot.
    pub(super) fn conversation(&self, state: &RoutingState) -> Result<Option<Holder>, Failure> {
        let input = &state.input;
        let holder = self.holder(input);
        let Some(agent) = holder.and_then(|name| input.directory.agent(&name).cloned()) else {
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
    /// Renames the successor and predecessors of the conversation's agent to that agent, because the
    /// router compares agents by name. Skipped if the request is itself a name, since the evidence
    /// must then keep referring to the named agents.
    pub(super) fn merge_with_holder(&mut self) {
        let Some(Some(holder)) = self.evidence.conversation.clone() else {
            return;
        };
        let is_named = self.evidence.exact.iter().flatten().next().is_some();
        if is_named || self.input.without.is_some() {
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

    /// Whether a decision lists a successor or predecessor of the conversation's agent separately.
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
