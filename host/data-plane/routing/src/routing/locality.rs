//! The `federated` stage: routes a second time, among the agents of other clusters, and lets the
//! router choose between the local and the remote decision. A twin is an agent with the same name
//! in another cluster.

use super::{Routed, Routing, RoutingState};
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::router::{self, Located, Sides};
use kgents_ports::RouteRequest;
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

    /// Whether a local decision is final. If not, call [`Self::federate`].
    pub(super) fn stays_local(
        &self,
        state: &RoutingState,
        local: &Routed,
    ) -> Result<bool, Failure> {
        let input = &state.input;
        Ok(!input.directory.has_remote()
            || (!input.explain && self.locate(&sides(state, local))?.is_some()))
    }

    /// Chooses between the local decision and the best remote one. Blocks like [`Self::decide`].
    pub(super) fn federate(&self, state: &RoutingState, local: Routed) -> Result<Routed, Failure> {
        let input = &state.input;
        let request = RouteRequest {
            text: &input.text,
            without: input.without.as_deref(),
            ..RouteRequest::default()
        };
        let mut remote_state = self.ask(&input.principal, &request);
        (remote_state.input.is_remote, remote_state.input.key) = (true, None);
        remote_state.evidence.fallback = Some(None);
        let remote = self.decide(&mut remote_state)?;

        let twin = remote
            .agent
            .as_ref()
            .and_then(|agent| input.directory.agent(agent.home_name()));
        let mut twin = twin.filter(|twin| twin.status() == Status::Failed);
        if self.permitted(input, twin.as_slice())? != [true] {
            twin = None;
        }
        let mut sides = Sides {
            remote: Some(remote.decision.clone()),
            is_twin: twin.is_some(),
            ..sides(state, &local)
        };
        sides.failed = twin.map(|twin| twin.name.clone()).or(sides.failed);
        let Located {
            mut decision,
            is_remote,
            why,
        } = self.locate(&sides)?.ok_or_else(super::undecided)?;

        let explanation = local
            .explanation
            .clone()
            .map(|explanation| explanation.with_federated(is_remote, &why, &remote.decision));
        if is_remote {
            let degraded = sides
                .is_twin
                .then_some(TWIN)
                .or(remote.degraded)
                .or(local.degraded);
            return Ok(Routed {
                decision,
                degraded,
                explanation,
                is_federated: true,
                ..remote
            });
        }
        // The matching remote agent is unreachable, so "no agent handles this" would be false.
        let outage = remote
            .degraded
            .filter(|_| decision.fallback && remote_state.failing.is_some());
        if outage.is_some() {
            decision.reason = if decision.agent.is_some() {
                format!("{why}; {}", decision.reason)
            } else {
                why
            };
        }
        Ok(Routed {
            decision,
            explanation,
            degraded: local.degraded.or(outage),
            ..local
        })
    }

    /// Whether an agent is on the side being decided, local or remote. A conversation's remote agent
    /// counts on both sides.
    pub(super) fn is_on_side(&self, state: &RoutingState, agent: &Agent) -> bool {
        agent.is_remote() == state.input.is_remote
            || (agent.is_remote() && self.holder(&state.input).as_ref() == Some(&agent.name))
    }

    /// Marks the other side's agents as ineligible. Of remote twins, keeps only the best: healthy
    /// first, then in this region.
    pub(super) fn restrict_to_side(
        &self,
        state: &RoutingState,
        agents: &[&Arc<Agent>],
        eligible: &mut [bool],
    ) {
        if !state.input.directory.has_remote() {
            return;
        }
        let mut best = HashMap::new();
        for (agent, is_eligible) in agents.iter().zip(eligible.iter_mut()) {
            *is_eligible &= self.is_on_side(state, agent);
            let is_far = agent.region.as_deref() != self.locality.region.as_deref();
            let rank = (agent.status() != Status::Healthy, is_far, &agent.name);
            if *is_eligible && agent.is_remote() {
                let known = best.entry(agent.home_name()).or_insert(rank);
                *known = rank.min(*known);
            }
        }
        for (agent, is_eligible) in agents
            .iter()
            .zip(eligible)
            .filter(|(agent, _)| agent.is_remote())
        {
            *is_eligible &= best
                .get(agent.home_name())
                .is_some_and(|(_, _, name)| **name == agent.name);
        }
    }

    fn locate(&self, sides: &Sides) -> Result<Option<Located>, Failure> {
        let Locality {
            prefer_local,
            penalty,
            ..
        } = self.locality;
        self.parts
            .router
            .locate(
                sides,
                router::Locality {
                    prefer_local,
                    penalty,
                },
            )
            .map_err(super::router_failed)
    }
}

fn sides(state: &RoutingState, local: &Routed) -> Sides {
    Sides {
        text: state.input.text.clone(),
        local: local.decision.clone(),
        failed: state.failing.clone(),
        remote: None,
        is_twin: false,
    }
}
