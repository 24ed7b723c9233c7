//! Offers the router the copies of an agent, whose cards have the same texts. The search and the
//! classifier score them as one, and only the copy that the router prefers is a candidate.

use super::candidates::retain_eligible;
use super::{Routing, RoutingState, router_failed, undecided};
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{Alternative, CardCopy, Classified, Decision, Method};
use kgents_types::Failure;
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of alternatives in a decision. Source: `decision` in `wit/router`.
const ALTERNATIVES_MAX: usize = 5;

impl Routing {
    fn card_copy(&self, state: &RoutingState, agent: &Agent) -> CardCopy {
        CardCopy {
            agent: agent.name.clone(),
            cluster: agent.cluster.to_string(),
            is_remote: agent.is_remote(),
            is_in_region: agent.region.as_deref() == self.locality.region.as_deref(),
            is_healthy: agent.status() == Status::Healthy,
            is_deprecated: agent.card.deprecated().is_some(),
            is_holder: state.input.holder_name() == Some(&agent.name),
            revision: agent.revision,
        }
    }

    /// Sorts items by the router's preference among their agents.
    pub(super) fn order_copies<T>(
        &self,
        state: &RoutingState,
        items: &mut Vec<T>,
        agent_of: impl Fn(&T) -> &Agent,
    ) -> Result<(), Failure> {
        if items.len() < 2 {
            return Ok(());
        }
        let agents = items
            .iter()
            .map(|item| self.card_copy(state, agent_of(item)));
        let order = self.parts.router.order_copies(&agents.collect::<Vec<_>>());
        let order = order.map_err(router_failed)?;
        let mut unsorted: Vec<Option<T>> = items.drain(..).map(Some).collect();
        let take = |index: u32| unsorted.get_mut(index as usize)?.take();
        items.extend(order.into_iter().filter_map(take));
        Ok(())
    }

    /// Keeps the preferred one of each group of copies.
    pub(super) fn merge_copies<T>(
        &self,
        state: &RoutingState,
        found: &mut Vec<(&Arc<Agent>, T)>,
    ) -> Result<(), Failure> {
        let directory = &state.input.directory;
        if found
            .iter()
            .all(|(agent, _)| directory.copies(agent).len() < 2)
        {
            return Ok(());
        }
        self.order_copies(state, found, |(agent, _)| agent)?;
        let mut seen = HashSet::new();
        found.retain(|&(agent, _)| seen.insert(agent.content()));
        Ok(())
    }

    /// Returns the eligible agents with the same texts as `agent`.
    fn eligible_copies<'a>(
        &self,
        state: &'a RoutingState,
        agent: &'a Arc<Agent>,
    ) -> Result<Vec<&'a Arc<Agent>>, Failure> {
        let copies: Vec<&Arc<Agent>> = state.input.directory.copies(agent).iter().collect();
        let eligible = self.eligible(state, &copies)?;
        Ok(retain_eligible(copies, &eligible))
    }

    /// Like [`Self::eligible_copies`], with the preferred one first.
    pub(super) fn preferred_copies<'a>(
        &self,
        state: &'a RoutingState,
        agent: &'a Arc<Agent>,
    ) -> Result<Vec<&'a Arc<Agent>>, Failure> {
        let mut copies = self.eligible_copies(state, agent)?;
        self.order_copies(state, &mut copies, |copy| copy)?;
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
        let first = self.preferred_copies(state, owner)?.into_iter().next();
        Ok(first.filter(|first| first.name != owner.name).cloned())
    }

    /// Returns the copy of a scored agent that gets the call, and updates the decision.
    pub(super) fn choose_copy(
        &self,
        state: &RoutingState,
        decision: &mut Decision,
        chosen: Arc<Agent>,
    ) -> Result<Arc<Agent>, Failure> {
        let is_scored = !matches!(
            decision.method,
            Method::Exact | Method::Rule | Method::Conversation | Method::Fallback
        );
        if !is_scored || state.input.directory.copies(&chosen).len() < 2 {
            return Ok(chosen);
        }
        let mut copies = self.eligible_copies(state, &chosen)?;
        copies.retain(|copy| copy.name != chosen.name);
        if copies.is_empty() {
            return Ok(chosen);
        }
        copies.insert(0, &chosen);
        let offered = copies.iter().map(|copy| self.card_copy(state, copy));
        let offered: Vec<CardCopy> = offered.collect();
        let choice = self.parts.router.choose_copy(&offered);
        let choice = choice.map_err(router_failed)?;
        let winner = copies.get(choice.index as usize).ok_or_else(undecided)?;
        if winner.name != chosen.name {
            tracing::debug!(scored = %chosen.name, copy = %winner.name, "the router chose a copy");
            decision.reason = format!(
                "{}; the router prefers its copy `{}`",
                decision.reason, winner.name
            );
            decision.agent = Some(winner.name.clone());
            decision.cluster = Some(winner.cluster.to_string());
        }
        let listed = choice.alternatives.iter().take(ALTERNATIVES_MAX);
        let listed = listed.filter_map(|index| copies.get(*index as usize));
        let listed = listed.map(|copy| Alternative {
            agent: copy.name.clone(),
            cluster: copy.cluster.to_string(),
            confidence: decision.confidence,
        });
        let listed: Vec<Alternative> = listed.collect();
        let others = &mut decision.alternatives;
        others.retain(|other| {
            other.agent != winner.name && listed.iter().all(|copy| copy.agent != other.agent)
        });
        others.splice(0..0, listed);
        others.truncate(ALTERNATIVES_MAX);
        Ok(Arc::clone(winner))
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
