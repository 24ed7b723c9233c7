//! Chooses among the skills of one agent.

use super::{Routing, RoutingState, router_failed};
use crate::model::TrainedModel;
use kgents_directory::Agent;
use kgents_engine::deciders::router::{Ranked, SkillFit};
use kgents_ports::RouteRequest;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};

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
        let best = match state.trained.clone() {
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
                own.map(|(_, hit)| (hit.skill, SkillFit::Coverage(hit.coverage)))
            }
        };
        let Some((name, fit)) = best else {
            return Ok(None);
        };
        let is_accepted = self.parts.router.accepts_skill(fit);
        if !is_accepted.map_err(router_failed)? {
            return Ok(None);
        }
        let skill = agent.card.skills.iter().find(|skill| skill.name == name);
        Ok(skill.map(|skill| skill.id.clone()))
    }

    /// Returns the name and fit of the best skill, scored as if there were no other agents.
    fn classified_skill(
        &self,
        state: &mut RoutingState,
        trained: &TrainedModel,
        agent: &Agent,
    ) -> Result<Option<(String, SkillFit)>, kgents_engine::Error> {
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
        Ok(classified.and_then(|all| {
            let best = all.agents.into_iter().next()?;
            Some((best.skill, SkillFit::InScope(all.in_scope)))
        }))
    }
}
