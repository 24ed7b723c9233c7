//! Chooses one agent among copies, whose cards have the same texts. The search and the classifier
//! score them as one, and the router sees only that one.

use super::candidates::retain_eligible;
use super::{Routing, RoutingState};
use kgents_directory::{Agent, Directory, Status};
use kgents_engine::deciders::router::{Alternative, Classified, Decision, Method};
use kgents_types::Failure;
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of alternatives in a decision. Source: `decision` in `wit/router`.
const ALTERNATIVES_MAX: usize = 5;

impl Routing {
    /// Orders copies: local ones as the directory does, and then remote ones that are healthy, and
    /// in this region.
    pub(super) fn preference<'a>(&self, agent: &'a Agent) -> impl Ord + use<'a> {
        let is_far = agent.region.as_deref() != self.locality.region.as_deref();
        let remote = agent
            .is_remote()
            .then(|| (agent.status() != Status::Healthy, is_far));
        let age = (!agent.is_remote()).then_some(agent.revision);
        (remote, agent.card.deprecated().is_some(), age, &agent.name)
    }

    /// Keeps the preferred one of each group of copies.
    pub(super) fn merge_copies<T>(&self, directory: &Directory, found: &mut Vec<(&Arc<Agent>, T)>) {
        if found
            .iter()
            .all(|(agent, _)| directory.copies(agent).len() < 2)
        {
            return;
        }
        found.sort_by(|(one, _), (other, _)| self.preference(one).cmp(&self.preference(other)));
        let mut seen = HashSet::new();
        found.retain(|&(agent, _)| seen.insert(agent.content()));
    }

    /// Returns the eligible agents with the same texts as `agent`, the preferred one first.
    pub(super) fn eligible_copies<'a>(
        &self,
        state: &'a RoutingState,
        agent: &'a Arc<Agent>,
    ) -> Result<Vec<&'a Arc<Agent>>, Failure> {
        let copies: Vec<&Arc<Agent>> = state.input.directory.copies(agent).iter().collect();
        let eligible = self.eligible(state, &copies)?;
        let mut copies = retain_eligible(copies, &eligible);
        copies.sort_by(|one, other| self.preference(one).cmp(&self.preference(other)));
        Ok(copies)
    }

    /// Returns the copy that answers for a route of the classifier, if the route's own agent is
    /// ineligible or remote and a copy is preferable.
    pub(super) fn stand_in(
        &self,
        state: &RoutingState,
        owner: &Arc<Agent>,
        is_eligible: bool,
    ) -> Result<Option<Arc<Agent>>, Failure> {
        if is_eligible && !owner.is_remote() || state.input.directory.copies(owner).len() < 2 {
            return Ok(None);
        }
        let first = self.eligible_copies(state, owner)?.into_iter().next();
        Ok(first.filter(|first| first.name != owner.name).cloned())
    }

    /// Puts the eligible copies of a scored agent first among the decision's alternatives.
    pub(super) fn list_copies(
        &self,
        state: &RoutingState,
        decision: &mut Decision,
    ) -> Result<(), Failure> {
        let directory = &state.input.directory;
        let is_scored = !matches!(
            decision.method,
            Method::Exact | Method::Rule | Method::Conversation | Method::Fallback
        );
        let chosen = decision
            .agent
            .as_deref()
            .and_then(|name| directory.agent(name));
        let Some(chosen) = chosen.filter(|chosen| is_scored && directory.copies(chosen).len() > 1)
        else {
            return Ok(());
        };
        let mut copies = self.eligible_copies(state, chosen)?;
        copies.retain(|copy| copy.name != chosen.name && copy.card.deprecated().is_none());
        decision
            .alternatives
            .retain(|other| copies.iter().all(|copy| copy.name != other.agent));
        let confidence = decision.confidence;
        let listed = copies.into_iter().map(|copy| Alternative {
            agent: copy.name.clone(),
            cluster: copy.cluster.to_string(),
            confidence,
        });
        decision
            .alternatives
            .splice(0..0, listed.take(ALTERNATIVES_MAX));
        decision.alternatives.truncate(ALTERNATIVES_MAX);
        Ok(())
    }
}

/// Renames each agent of the classifier's result that has a stand-in.
pub(super) fn substitute(classified: &mut Classified, stand_ins: &[(String, Arc<Agent>)]) {
    if stand_ins.is_empty() {
        return;
    }
    for classed in &mut classified.agents {
        if let Some((_, copy)) = stand_ins.iter().find(|(owner, _)| *owner == classed.agent) {
            classed.agent = copy.name.clone();
            classed.cluster = copy.cluster.to_string();
        }
    }
    let mut seen = HashSet::new();
    classified
        .agents
        .retain(|classed| seen.insert(classed.agent.clone()));
}
