//! Collects candidates from the search and the classifier, as if the agents that the caller may
//! not use did not exist.

use super::history_record::scored;
use super::overlaps::overlaps;
use super::{Routing, RoutingState, router_failed};
use crate::model::TrainedModel;
use kgents_classifier::RANKED_MAX;
use kgents_directory::successor;
use kgents_directory::{Agent, Directory, Readability, Via};
use kgents_engine::deciders::router::{Found, NameRival, Ranked};
use kgents_search::Hit;
use kgents_types::Failure;
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Initial search limit. It grows if the caller may use too few of the results.
pub const CANDIDATES: usize = 64;
/// Number of routes that are scored, and the initial ranking limit.
pub(super) const RANKED: u32 = RANKED_MAX as u32;
/// Factor by which a limit grows on each retry.
pub(super) const LIMIT_GROWTH: usize = 8;
/// Number of eligible results needed for a decision and its alternatives. Later ones change neither.
const ELIGIBLE_MIN: usize = 6;
/// From this limit on, a single eligible result is enough.
const WIDE_LIMIT: usize = 2_048;

/// An agent, and how the request names it.
type Named<'a> = (&'a Arc<Agent>, Via);

impl Routing {
    /// Returns the agents that the request names. A display name of several words could also be a
    /// question, so the router compares it with the classifier's best agent.
    /// Returns `None` if that check would block and blocking is not allowed.
    pub(super) fn named_agents<'a>(
        &self,
        state: &mut RoutingState,
        directory: &'a Directory,
    ) -> Result<Option<Vec<Named<'a>>>, Failure> {
        let mut found: Vec<_> = directory.exact(&state.input.normalised).collect();
        let is_display_name = |(_, via): &Named<'_>| *via == Via::Alias;
        if !state.input.normalised.contains(' ') || !found.iter().any(is_display_name) {
            return Ok(Some(found));
        }
        // Classify the normalised text, so that every spelling of a name has the same result.
        state.input.text.clone_from(&state.input.normalised);
        let Some(classified) = self.classifier(state)? else {
            return Ok(None);
        };
        let best = classified.and_then(|classified| classified.agents.into_iter().next());
        let Some(best) = best else {
            return Ok(Some(found));
        };
        let rival = NameRival {
            confidence: best.confidence,
            is_taught: best.is_taught,
            is_builtin: directory
                .agent(&best.agent)
                .is_some_and(|agent| agent.is_builtin()),
            is_named: found
                .iter()
                .any(|(agent, _)| is_same_responder(directory, &agent.name, &best.agent)),
        };
        let is_overruled = self.parts.router.overrules_name(rival, state.input.accept);
        if is_overruled.map_err(router_failed)? {
            tracing::debug!(agent = %best.agent, "ignoring a display name that is another agent's question");
            found.retain(|named| !is_display_name(named));
        }
        Ok(Some(found))
    }

    /// Filters the top `limit` routes by eligibility. Returns `None` if too few remain, so the
    /// caller must rank more.
    pub(super) fn among(
        &self,
        state: &mut RoutingState,
        trained: &TrainedModel,
        ranked: Vec<Ranked>,
        limit: u32,
    ) -> Result<Option<Vec<Ranked>>, Failure> {
        if limit == RANKED {
            state.failing = self.failing(state, trained, &ranked)?;
        }
        let directory = &state.input.directory;
        let is_exhausted = ranked.len() < limit as usize;
        let owners = trained.agents(directory);
        let known: Vec<(&Arc<Agent>, Ranked)> = ranked
            .into_iter()
            .filter_map(|ranked| Some((owners.agent(ranked.route)?, ranked)))
            .collect();
        let agents: Vec<&Arc<Agent>> = known.iter().map(|(agent, _)| *agent).collect();
        let mut eligible = self.eligible(state, &agents)?;
        let mut stand_ins = Vec::new();
        for (owner, is_eligible) in agents.iter().zip(&mut eligible) {
            if let Some(copy) = self.stand_in(state, owner, *is_eligible)? {
                stand_ins.push((owner.name.clone(), copy));
                *is_eligible = true;
            }
        }
        state.stand_ins = stand_ins;
        let mut kept = retain_eligible(known, &eligible);
        let enough = if (limit as usize) < WIDE_LIMIT {
            ELIGIBLE_MIN
        } else {
            1
        };
        if !is_exhausted && kept.len() < enough {
            return Ok(None);
        }
        merge_successors(directory, &mut kept, |a, b| b.logit.total_cmp(&a.logit));
        kept.truncate(RANKED_MAX);
        Ok(Some(kept.into_iter().map(|(_, ranked)| ranked).collect()))
    }

    /// Whether the agents of all these routes are eligible, and none may be replaced by another. If so, scores that
    /// were computed before filtering are valid.
    pub(super) fn are_all_eligible(
        &self,
        state: &RoutingState,
        trained: &TrainedModel,
        routes: &[u32],
    ) -> Result<bool, Failure> {
        let owners = trained.agents(&state.input.directory);
        let agents = routes.iter().map(|route| owners.agent(*route));
        let Some(agents) = agents.collect::<Option<Vec<&Arc<Agent>>>>() else {
            return Ok(false);
        };
        let is_replaceable = |agent: &&Arc<Agent>| {
            agent.card.deprecated().is_some()
                || agent.is_remote() && state.input.directory.copies(agent).len() > 1
        };
        if agents.iter().any(is_replaceable) {
            return Ok(false);
        }
        let eligible = self.eligible(state, &agents)?;
        Ok(!eligible.contains(&false))
    }

    /// Searches the eligible agents. Returns `None` if that would block and blocking is not allowed.
    pub(super) fn search(&self, state: &mut RoutingState) -> Result<Option<Found>, Failure> {
        let encoder = self.parts.catalog.encoder().map(str::to_owned);
        if self.parts.catalog.has_encoder() && !state.may_block {
            return Ok(None);
        }
        let query = self.sentence(state);
        let encoder = query.as_ref().and(encoder);
        let input = &state.input;
        let mut limit = CANDIDATES;
        let mut found = loop {
            let hits = input.directory.search(&input.text, query.as_ref(), limit);
            let agents: Vec<&Arc<Agent>> = hits.iter().map(|(agent, _)| *agent).collect();
            let eligible = self.eligible(state, &agents)?;
            if is_enough(&hits, &eligible, limit) {
                break retain_eligible(hits, &eligible);
            }
            if !state.may_block {
                return Ok(None);
            }
            limit = limit.saturating_mul(LIMIT_GROWTH);
        };
        self.merge_copies(state, &mut found)?;
        merge_successors(&input.directory, &mut found, |a, b| {
            let by_meaning = cosine(b).total_cmp(&cosine(a));
            by_meaning.then(b.lexical.total_cmp(&a.lexical))
        });
        let overlaps = overlaps(&input.directory, &found);
        let unscored = self.unscored(state, &found, query.is_some())?;
        let candidates = self.weigh(state, query.as_ref(), found, unscored)?;
        state.context.overlaps = overlaps;
        state.context.is_unreadable =
            query.is_none() && state.readability() == Readability::Foreign;
        Ok(Some(Found {
            candidates,
            encoder,
        }))
    }

    /// Returns the agents that could have been chosen, eligible or not: exact matches, the
    /// conversation's agent, the top results of search and classifier, and the fallback.
    pub(super) fn near(&self, state: &mut RoutingState) -> Result<Vec<Arc<Agent>>, Failure> {
        let sentence = self.sentence(state);
        let directory = &state.input.directory;
        let found = state.evidence.search.as_ref();
        let is_found = |agent: &Agent| {
            let candidates = found.into_iter().flat_map(scored);
            candidates
                .map(|one| &one.agent)
                .any(|name| *name == agent.name)
        };
        let mut limit = CANDIDATES;
        let mut near: BTreeMap<String, Arc<Agent>> = loop {
            let hits = directory.search(&state.input.text, sentence.as_ref(), limit);
            // Widen the limit as the search did, until it includes an eligible agent.
            if hits.len() < limit || hits.iter().any(|(agent, _)| is_found(agent)) {
                let agents = hits.into_iter().map(|(agent, _)| Arc::clone(agent));
                break agents.map(|agent| (agent.name.clone(), agent)).collect();
            }
            limit = limit.saturating_mul(LIMIT_GROWTH);
        };
        let holder = state.input.holder_name();
        let fallback = self.parts.catalog.fallback();
        let named = holder.into_iter().chain(fallback);
        let named = named.filter_map(|name| directory.agent(name));
        let exact = directory
            .exact(&state.input.normalised)
            .map(|(agent, _)| agent);
        near.extend(
            named
                .chain(exact)
                .map(|agent| (agent.name.clone(), Arc::clone(agent))),
        );
        if let Some((trained, words)) = state.trained.as_ref().zip(state.words.as_ref()) {
            let mut vectors = words.vectors.clone();
            vectors.sentence = sentence.map(|vector| vector.values().to_vec());
            let ranked = trained.router.rank(&vectors, RANKED).unwrap_or_default();
            let routes = &trained.model.tables.routes;
            let routes = ranked
                .iter()
                .filter_map(|one| routes.get(one.route as usize));
            let agents = routes.filter_map(|route| directory.agent(&route.agent));
            near.extend(agents.map(|agent| (agent.name.clone(), Arc::clone(agent))));
        }
        Ok(near.into_values().collect())
    }
}

/// Keeps the items whose flag in `eligible` is set.
pub(super) fn retain_eligible<T>(all: Vec<T>, eligible: &[bool]) -> Vec<T> {
    let judged = all.into_iter().zip(eligible);
    judged
        .filter(|(_, is_eligible)| **is_eligible)
        .map(|(one, _)| one)
        .collect()
}

/// Whether the top `limit` hits, both by BM25 and by cosine, contain enough eligible agents or
/// exhaust the matches.
fn is_enough(hits: &[(&Arc<Agent>, Hit)], eligible: &[bool], limit: usize) -> bool {
    let ineligible = eligible.iter().filter(|is_eligible| !**is_eligible).count();
    let is_wide = limit >= WIDE_LIMIT && ineligible < hits.len();
    if is_wide || ineligible + ELIGIBLE_MIN <= limit {
        return true;
    }
    let is_enough_by = |score: fn(&Hit) -> f32| {
        let scores = hits.iter().map(|(_, hit)| score(hit));
        let mut first: Vec<(f32, bool)> = scores.zip(eligible.iter().copied()).collect();
        first.sort_by(|(a, _), (b, _)| b.total_cmp(a));
        first.truncate(limit);
        // A score of zero means that there are no further matches.
        let is_exhausted =
            first.len() < limit || first.last().is_none_or(|(score, _)| *score <= 0.0);
        is_exhausted || first.iter().filter(|(_, is_eligible)| *is_eligible).count() >= ELIGIBLE_MIN
    };
    is_enough_by(|hit| hit.lexical) && is_enough_by(cosine)
}

fn cosine(hit: &Hit) -> f32 {
    hit.vector.unwrap_or_default()
}

/// Keeps only the best of an agent and its deprecated predecessors. They all lead to the same
/// responder, so they must not split the probability.
pub(super) fn merge_successors<'a, T>(
    directory: &'a Directory,
    found: &mut Vec<(&'a Arc<Agent>, T)>,
    best_first: impl Fn(&T, &T) -> Ordering,
) {
    let is_deprecated = |agent: &Agent| agent.card.deprecated().is_some();
    if !found.iter().any(|(agent, _)| is_deprecated(agent)) {
        return;
    }
    found.sort_by(|(a, one), (b, other)| {
        let successor_first = is_deprecated(a).cmp(&is_deprecated(b));
        best_first(one, other).then(successor_first)
    });
    let mut best_by_responder: HashMap<&'a str, &'a str> = HashMap::new();
    found.retain(|&(agent, _)| {
        let replacement = successor(directory, agent).unwrap_or(agent);
        *best_by_responder
            .entry(&replacement.name)
            .or_insert(&agent.name)
            == agent.name
    });
}

/// Whether the same agent answers for both names, as for an agent and its successor, or copies of one.
pub(super) fn is_same_responder(directory: &Directory, one: &str, other: &str) -> bool {
    let responder = |name: &str| {
        let agent = directory.agent(name)?;
        let replacement = successor(directory, agent).unwrap_or(agent);
        Some(replacement.content())
    };
    responder(one).is_some_and(|content| responder(other) == Some(content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_codecs::card::Card;
    use kgents_records::store::Store;
    use kgents_registry::{Embedder, Entry, Registry};
    use kgents_types::Payload;
    use serde_json::json;

    /// `new` is the successor of `old`, and `other` is unrelated.
    fn directory() -> (tempfile::TempDir, Arc<Directory>) {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
        let embedder = Embedder::new(None, Arc::clone(&store));
        let registry = Registry::open(store, embedder, "here", Vec::new()).unwrap();
        let entry = |name: &str| {
            let successor = json!([{
                "uri": "https://kgents.dev/ext/deprecated/v1", "params": { "successor": "new" }
            }]);
            let extensions = if name == "old" { successor } else { json!([]) };
            let card = json!({
                "name": name, "description": format!("does {name} things"), "version": "1",
                "capabilities": { "extensions": extensions },
                "supportedInterfaces": [
                    { "url": "http://127.0.0.1:9/", "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }
                ],
                "skills": [{ "id": "s", "name": "s", "description": "s", "tags": [] }],
            });
            Entry {
                name: name.into(),
                card: Card::parse(Payload::of(&card)).unwrap(),
                source: "api".into(),
            }
        };
        let entries = ["old", "new", "other"].map(entry);
        registry.put(entries.into()).unwrap();
        (dir, registry.directory())
    }

    #[test]
    fn only_the_better_of_an_agent_and_its_successor_is_kept() {
        let (_dir, directory) = directory();
        let cases: [(&[(&str, f32)], &str); 5] = [
            (&[("old", 0.5), ("new", 0.49), ("other", 0.1)], "old other"),
            (&[("old", 0.4), ("new", 0.49), ("other", 0.9)], "other new"),
            (&[("old", 0.5), ("new", 0.5)], "new"),
            (&[("old", 0.5), ("new", 0.4), ("old", 0.3)], "old old"),
            (&[("old", 0.5), ("other", 0.5)], "other old"),
        ];
        for (found, expected) in cases {
            let agent = |name: &str| directory.agent(name).unwrap();
            let found_by = found.iter().map(|(name, score)| (agent(name), *score));
            let mut left: Vec<(&Arc<Agent>, f32)> = found_by.collect();
            merge_successors(&directory, &mut left, |a, b| b.total_cmp(a));
            let names: Vec<&str> = left.iter().map(|(agent, _)| &*agent.name).collect();
            assert_eq!(names.join(" "), expected, "{found:?}");
        }
    }

    #[test]
    fn only_an_agent_and_its_successor_share_a_responder() {
        let (_dir, directory) = directory();
        for (one, other, expected) in [
            ("old", "new", true),
            ("new", "old", true),
            ("other", "other", true),
            ("old", "other", false),
            ("other", "new", false),
            ("gone", "gone too", false),
        ] {
            assert_eq!(
                is_same_responder(&directory, one, other),
                expected,
                "{one}, {other}"
            );
        }
    }

    #[test]
    fn the_search_widens_when_too_few_hits_are_eligible() {
        let (_dir, directory) = directory();
        let agent = directory.agent("other").unwrap();
        let hit = |lexical, cosine| Hit {
            agent: "other".into(),
            skill: "s".into(),
            lexical,
            coverage: 0.0,
            vector: Some(cosine),
        };
        // Limit, lexical and semantic hits, how many of each are eligible, and the result.
        let cases = [
            (32, (32, 32), (32, 32), true),
            (32, (32, 32), (6, 6), true),
            (32, (32, 32), (32, 5), false),
            (32, (32, 32), (5, 32), false),
            (32, (1, 32), (1, 0), false),
            (32, (31, 31), (0, 0), true),
            (256, (256, 256), (1, 0), false),
            (WIDE_LIMIT, (WIDE_LIMIT, WIDE_LIMIT), (1, 0), true),
            (WIDE_LIMIT, (WIDE_LIMIT, WIDE_LIMIT), (0, 0), false),
        ];
        for (limit, (words, meanings), (words_left, meanings_left), expected) in cases {
            let by_words = (0..words).map(|at| (hit(1.0, 0.0), at < words_left));
            let by_meaning = (0..meanings).map(|at| (hit(0.0, 0.5), at < meanings_left));
            let all = by_words.chain(by_meaning);
            let (hits, eligible): (Vec<_>, Vec<bool>) = all
                .map(|(hit, is_eligible)| ((agent, hit), is_eligible))
                .unzip();
            let case = (words, meanings, words_left, meanings_left);
            assert_eq!(is_enough(&hits, &eligible, limit), expected, "{case:?}");
        }
    }
}
