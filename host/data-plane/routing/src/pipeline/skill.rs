//! Chooses among the skills of one agent.

use super::{Routing, RoutingState};
use crate::model::TrainedModel;
use kgents_directory::Agent;
use kgents_engine::deciders::router::Ranked;
use kgents_ports::RouteRequest;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};

/// Smallest probability that the agent has a skill for the text. It is below the default
/// threshold, so that a text which was routed to the agent gets a skill.
const IN_SCOPE_MIN: f32 = 0.7;
/// Smallest share of the text's words that a skill needs while there is no classifier.
const COVERAGE_MIN: f32 = 0.7;

impl Routing {
    /// Returns the id of the agent's skill that fits `text`, if one does. The classifier decides,
    /// or the lexical search until that is trained. May block for milliseconds on the encoder.
    ///
    /// # Errors
    /// `Unavailable` when the router decider fails.
    pub fn skill_of(
        &self,
        principal: &Principal,
        agent: &Agent,
        text: &str,
    ) -> Result<Option<String>, Failure> {
        let request = RouteRequest {
            text,
            ..RouteRequest::default()
        };
        let mut state = self.ask(principal, &request);
        let name = match state.trained.clone() {
            Some(trained) => {
                self.classified_skill(&mut state, &trained, agent)
                    .map_err(|error| {
                        tracing::warn!(code = error.code(), %error, "classifier query failed");
                        Failure::new(FailureKind::Unavailable, "the classifier is unavailable")
                            .hint("try again")
                    })?
            }
            None => {
                let directory = &state.input.directory;
                let hits = directory.search(&state.input.text, None, directory.len());
                let own = hits.into_iter().find(|(found, _)| found.name == agent.name);
                own.filter(|(_, hit)| hit.coverage >= COVERAGE_MIN)
                    .map(|(_, hit)| hit.skill)
            }
        };
        let mut skills = agent.card.skills.iter();
        let skill = skills.find(|skill| Some(&skill.name) == name.as_ref());
        Ok(skill.map(|skill| skill.id.clone()))
    }

    /// Returns the name of the best skill, scored as if there were no other agents.
    fn classified_skill(
        &self,
        state: &mut RoutingState,
        trained: &TrainedModel,
        agent: &Agent,
    ) -> Result<Option<String>, kgents_engine::Error> {
        let vectors = self.vectors(state, trained);
        let routes = &trained.model.tables.routes;
        let limit = u32::try_from(routes.len()).unwrap_or(u32::MAX);
        let mut ranked = trained.router.rank(&vectors, limit)?;
        ranked.retain(|one: &Ranked| {
            let route = routes.get(one.route as usize);
            let owner = route.and_then(|route| state.input.directory.agent(&route.agent));
            owner.is_some_and(|owner| owner.content() == agent.content())
        });
        let classified = trained.router.judge(&vectors, &ranked)?;
        let in_scope = classified.filter(|all| all.in_scope >= IN_SCOPE_MIN);
        let best = in_scope.and_then(|all| all.agents.into_iter().next());
        Ok(best.map(|best| best.skill))
    }
}
