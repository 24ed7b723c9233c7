//! Scores the agents of all clusters for `l-gent`, which lists those that can do a task.
//!
//! Routing chooses one agent, so agents that fit equally split its confidence. A lookup therefore
//! also scores each of them alone.

use super::explain::empty_evidence;
use super::{Routing, RoutingState, undecided};
use kgents_directory::Agent;
use kgents_engine::deciders::router::{Candidate, Evidence, Found, Question, Rung, Step};
use kgents_ports::RouteRequest;
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of different cards from the search. Each costs one call of the router.
const HITS_MAX: usize = 20;

/// An agent with its scores for a task. All are 0.0 to 1.0.
#[derive(Clone, Debug)]
pub struct Scored {
    /// The agent. It may have failed.
    pub agent: Arc<Agent>,
    /// Whether an earlier agent of the result has the same card.
    pub is_copy: bool,
    /// The router's confidence in it among all agents.
    pub routed: f32,
    /// The search's confidence in it without rivals.
    pub alone: f32,
    /// Cosine of the task and its best skill; `None` without a sentence encoder.
    pub cosine: Option<f32>,
    /// Share of the task's words that the skill has, by rarity.
    pub coverage: f32,
}

impl Routing {
    /// Scores the agents nearest to `task` that the caller may use, with all their copies. Calls
    /// none, and ignores health and locality. May block for milliseconds on the encoder.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn look_up(&self, principal: &Principal, task: &str) -> Result<Vec<Scored>, Failure> {
        let request = RouteRequest {
            text: task,
            without: Some("l-gent"),
            ..RouteRequest::default()
        };
        let mut state = self.ask(principal, &request);
        state.may_block = true;
        state.input.is_lookup = true;
        let decision = self.conclude(&mut state, &mut None)?;
        let decision = decision.ok_or_else(undecided)?;
        if state.evidence.search.is_none() {
            self.gather(Rung::Search, &mut state, &mut None)?;
        }
        let found = state.evidence.search.as_ref().ok_or_else(undecided)?;
        let directory = &state.input.directory;
        let mut hits: Vec<&Candidate> = found.candidates.iter().collect();
        hits.retain(|hit| directory.agent(&hit.agent).is_some_and(|a| !a.is_builtin()));
        let nearness = |hit: &Candidate| hit.vector.unwrap_or_default() + hit.coverage;
        hits.sort_by(|one, other| nearness(other).total_cmp(&nearness(one)));

        let chosen = decision.agent.iter().filter(|_| !decision.fallback);
        let chosen = chosen.map(|name| (name, decision.confidence));
        let alternatives = decision.alternatives.iter();
        let alternatives = alternatives.map(|other| (&other.agent, other.confidence));
        let searched = hits.iter().take(HITS_MAX).map(|hit| (&hit.agent, 0.0));
        let mut scored = Vec::new();
        let mut seen = HashSet::new();
        for (name, routed) in chosen.chain(alternatives).chain(searched) {
            let Some(agent) = directory.agent(name) else {
                continue;
            };
            let successor = self.usable_successor(&state.input, agent)?;
            let mut copies = self.preferred_copies(&state, successor.unwrap_or(agent))?;
            copies.retain(|copy| seen.insert(copy.number()));
            let hit = hits.iter().find(|hit| hit.agent == *name);
            let alone = match hit.filter(|_| !copies.is_empty()) {
                Some(hit) => self.confidence_alone(&state, found, hit)?,
                None => 0.0,
            };
            scored.extend(copies.into_iter().enumerate().map(|(index, copy)| Scored {
                agent: Arc::clone(copy),
                is_copy: index > 0,
                routed,
                alone,
                cosine: hit.and_then(|hit| hit.vector),
                coverage: hit.map_or(0.0, |hit| hit.coverage),
            }));
        }
        Ok(scored)
    }

    /// Returns the router's confidence in `hit` if the search had found nothing else.
    fn confidence_alone(
        &self,
        state: &RoutingState,
        found: &Found,
        hit: &Candidate,
    ) -> Result<f32, Failure> {
        let question = Question {
            accept: 0.0,
            ..self.question(state)
        };
        let evidence = Evidence {
            search: Some(Found {
                candidates: vec![hit.clone()],
                encoder: found.encoder.clone(),
            }),
            ..empty_evidence()
        };
        match self.step(&question, &evidence, &state.context)? {
            Step::Decided(decision) => Ok(decision.confidence),
            Step::Need(_) => Err(undecided()),
        }
    }
}
