//! The `federated` stage: the router has scored the agents of all clusters together, and now
//! prefers a local one that does the same work. A twin is an agent with the same name in another
//! cluster.

use super::history_record::is_named;
use super::{Routed, Routing, RoutingState};
use crate::route_cache::Flight;
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{self, Decision, Located, Method};
use kgents_types::Failure;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

const TWIN: &str = "the local agent fails its probes, so its twin in another cluster took over";

/// This cluster's region, and how strongly local agents are preferred.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Locality {
    /// The `region` setting.
    pub region: Option<String>,
    /// The `thresholds.prefer_local` setting.
    pub prefer_local: f32,
    /// The `thresholds.locality_penalty` setting.
    pub penalty: f32,
}

impl Default for Locality {
    /// Any accepted local agent wins.
    fn default() -> Self {
        Self {
            region: None,
            prefer_local: 0.0,
            penalty: 1.0,
        }
    }
}

impl Routing {
    /// Sets the preference for local agents in a federation.
    #[must_use]
    pub fn with_locality(self, locality: Locality) -> Self {
        Self { locality, ..self }
    }

    /// Applies the locality rule to the router's decision, and completes the result.
    pub(super) fn localized(
        &self,
        decision: Decision,
        state: &mut RoutingState,
        flight: Option<Flight<'_>>,
    ) -> Result<Routed, Failure> {
        let Some(located) = self.locate(&decision, state)? else {
            return self.routed(decision, state, flight);
        };
        let mut routed = self.routed(located.decision, state, flight)?;
        let remote = routed.agent.clone().filter(|agent| agent.is_remote());
        let remote = remote.filter(|agent| match routed.decision.method {
            Method::Exact => !is_named(&state.evidence, &agent.name),
            Method::Rule | Method::Conversation | Method::Fallback => false,
            Method::Cache | Method::Similar | Method::Classifier | Method::Search => true,
        });
        routed.is_federated = remote.is_some();
        let mut why = located.why;
        if let Some(agent) = remote
            && let Some(twin) = self.failed_twin(state, &agent)
            && self.permitted(&state.input, &[twin])? == [true]
        {
            why = format!(
                "`{}` {} here, so its twin `{}` takes over",
                twin.name,
                twin.outage(),
                agent.name
            );
            routed.decision.reason = format!("{}; {why}", decision.reason);
            routed.degraded = Some(TWIN);
        }
        let explanation = routed.explanation.take();
        routed.explanation =
            explanation.map(|all| all.with_federated(routed.is_federated, &why, &decision));
        Ok(routed)
    }

    /// Returns `None` if the locality rule cannot change the decision, and need not be explained.
    fn locate(
        &self,
        decision: &Decision,
        state: &RoutingState,
    ) -> Result<Option<Located>, Failure> {
        let directory = &state.input.directory;
        let chosen = decision
            .agent
            .as_deref()
            .and_then(|name| directory.agent(name));
        let is_remote = chosen.is_some_and(|agent| agent.is_remote());
        if !directory.has_remote() || !(is_remote || state.input.explain) {
            return Ok(None);
        }
        let locality = router::Locality {
            prefer_local: self.locality.prefer_local,
            // At zero, a remote candidate is the twin of a failed agent, and must win.
            penalty: self.locality.penalty.max(f32::EPSILON),
        };
        let question = self.question(state);
        let parts = &self.parts;
        let located = parts
            .router
            .localize(&question, decision, &parts.cluster, locality);
        located.map_err(super::router_failed)
    }

    /// Returns the local twin of a remote agent, if it fails its probes.
    fn failed_twin<'a>(&self, state: &'a RoutingState, remote: &Agent) -> Option<&'a Arc<Agent>> {
        let twin = state.input.directory.agent(remote.home_name());
        twin.filter(|twin| twin.status() == Status::Failed)
    }

    /// Of remote twins, keeps only the eligible one that the router prefers. With a
    /// penalty of zero, keeps only those of failed agents. A conversation's agent always stays.
    pub(super) fn restrict_remote(
        &self,
        state: &RoutingState,
        agents: &[&Arc<Agent>],
        eligible: &mut [bool],
    ) -> Result<(), Failure> {
        if !state.input.directory.has_remote() || state.input.is_lookup {
            return Ok(());
        }
        let mut best: HashMap<&str, &Agent> = HashMap::new();
        let mut twins: Vec<&Agent> = Vec::new();
        for (agent, is_eligible) in agents.iter().zip(&*eligible) {
            let may_win = self.locality.penalty > 0.0 || self.failed_twin(state, agent).is_some();
            if *is_eligible && agent.is_remote() && may_win {
                let first = *best.entry(agent.home_name()).or_insert(agent);
                if first.name != agent.name {
                    twins.extend([first, agent]);
                }
            }
        }
        twins.sort_unstable_by_key(|twin| twin.number());
        twins.dedup_by_key(|twin| twin.number());
        self.order_copies(state, &mut twins, |twin| twin)?;
        // The last one of each name stays in the map.
        best.extend(twins.into_iter().rev().map(|twin| (twin.home_name(), twin)));
        for (agent, is_eligible) in agents.iter().zip(eligible) {
            *is_eligible &= !agent.is_remote()
                || state.input.holder_name() == Some(&agent.name)
                || best
                    .get(agent.home_name())
                    .is_some_and(|best| best.name == agent.name);
        }
        Ok(())
    }
}
