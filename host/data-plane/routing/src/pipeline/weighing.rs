//! Describes the hits of a search to the router, which weighs their names and examples.

use super::{Routing, RoutingState, router_failed};
use kgents_directory::Agent;
use kgents_encoder::Embedding;
use kgents_engine::deciders::router::{self, Candidate, Training, Weight};
use kgents_search::Hit;
use kgents_search::words::words;
use kgents_types::Failure;
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

impl Routing {
    /// Returns the candidates for the search's hits, followed by those for the `unscored` agents.
    pub(super) fn weigh(
        &self,
        state: &RoutingState,
        query: Option<&Embedding>,
        found: Vec<(&Arc<Agent>, Hit)>,
        unscored: Vec<(&Arc<Agent>, Hit)>,
    ) -> Result<Vec<Candidate>, Failure> {
        let directory = &state.input.directory;
        let asked: HashSet<Cow<'_, str>> = words(&state.input.text).collect();
        let query = LazyCell::new(|| query.map(|query| directory.query_vector(query)));
        let training = |agent: &Arc<Agent>, hit: &Hit| {
            let trained = state.trained.as_ref()?;
            let copies = directory.copies(agent);
            if !copies.iter().any(|copy| trained.is_taught(copy)) {
                return None;
            }
            let taught = copies
                .iter()
                .filter_map(|copy| directory.taught().get(&copy.name));
            let taught: usize = taught.map(|examples| examples.len()).sum();
            let on_card = agent.card.skills.iter().map(|skill| skill.examples.len());
            let cosine = || Some(query.as_ref()?.cosine(directory.skill_vector(hit)?));
            Some(Training {
                card_examples: u32::try_from(on_card.max().unwrap_or(0)).unwrap_or(u32::MAX),
                taught_examples: u32::try_from(taught).unwrap_or(u32::MAX),
                skill_cosine: (taught > 0).then(cosine).flatten(),
            })
        };
        let scored = found.iter().map(|(agent, hit)| router::Hit {
            name_words: name_words(&asked, agent, hit),
            training: training(agent, hit),
            ..self.measured(agent, hit)
        });
        let listed = unscored.iter().map(|(agent, hit)| router::Hit {
            is_scored: false,
            training: training(agent, hit),
            ..self.measured(agent, hit)
        });
        let hits: Vec<router::Hit> = scored.chain(listed).collect();
        let mut weights = self.parts.router.weigh(&hits).map_err(router_failed)?;
        // INVARIANT: an unscored agent gains nothing. It may be ineligible, and any score ranks it.
        for weight in weights.iter_mut().skip(found.len()) {
            weight.coverage = 0.0;
        }
        let all = found.into_iter().chain(unscored).zip(weights);
        let all = all.map(|((agent, hit), weight)| candidate(agent, hit, weight));
        Ok(all.collect())
    }

    /// Returns the candidate for one hit, without regard to its names and examples.
    pub(super) fn weigh_alone(&self, agent: &Agent, hit: Hit) -> Result<Candidate, Failure> {
        let weights = self.parts.router.weigh(&[self.measured(agent, &hit)]);
        let weight = weights.map_err(router_failed)?.pop();
        Ok(candidate(agent, hit, weight.ok_or_else(super::undecided)?))
    }

    fn measured(&self, agent: &Agent, hit: &Hit) -> router::Hit {
        router::Hit {
            is_scored: true,
            coverage: hit.coverage,
            vector: hit.vector,
            is_builtin: agent.is_builtin(),
            is_foreign: agent.foreign_language().is_some() && !self.reads_only_english(),
            name_words: Vec::new(),
            training: None,
        }
    }
}

/// Returns the words of the card's and the skill's names that are in `asked`, sorted and distinct.
fn name_words(asked: &HashSet<Cow<'_, str>>, agent: &Agent, hit: &Hit) -> Vec<String> {
    let all = words(&agent.card.name).chain(words(&hit.skill));
    let shared: BTreeSet<_> = all.filter(|word| asked.contains(&**word)).collect();
    shared.into_iter().map(Cow::into_owned).collect()
}

fn candidate(agent: &Agent, hit: Hit, weight: Weight) -> Candidate {
    Candidate {
        agent: agent.name.clone(),
        cluster: agent.cluster.to_string(),
        skill: hit.skill,
        lexical: hit.lexical,
        coverage: weight.coverage,
        vector: hit.vector,
        is_taught: weight.is_taught,
    }
}
