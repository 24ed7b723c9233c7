//! Gives the search the examples from files and feedback. They apply at once, without a training.
//! The router's `teaching` interface decides which of them count.

use super::feedback::FeedbackEntry;
use super::operator_examples::ExampleFile;
use kgents_directory::{
    Agent, Directory, Embeddings as _, Example, Readability, Taught, readability,
    reads_only_english,
};
use kgents_encoder::Embedding;
use kgents_engine::Router;
use kgents_engine::deciders::router::{Claim, Dispute, Offer};
use kgents_registry::{Embedder, Registry};
use kgents_routing::model::Overrides;
use kgents_search::words::{clip, normalise, words};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The search limit for finding an example's skill and rival.
const HITS: usize = 16;

/// An example as a file or a caller gave it.
#[derive(Clone, Copy)]
struct Given<'a> {
    agent: &'a Arc<Agent>,
    skill: Option<&'a str>,
    text: &'a str,
    /// `None` for a file.
    caller: Option<&'a str>,
    /// The part of `text` whose words are indexed; empty until [`limited`] sets it.
    indexed: &'a str,
}

impl Given<'_> {
    fn is_tool(&self) -> bool {
        self.skill.is_some() && self.agent.card.is_server()
    }
}

/// An example with its skill.
struct Placed<'a> {
    given: &'a Given<'a>,
    example: Example,
    /// The agents that the search finds for it.
    claims: Vec<Claim>,
}

/// Keeps the search's examples up to date, and deletes the vectors of withdrawn ones.
#[derive(Default)]
pub struct SearchExamples {
    /// The texts that may have a stored vector, each with whether it is still an example.
    texts: Mutex<HashMap<String, bool>>,
}

impl SearchExamples {
    /// Gives the search these examples in place of its earlier ones. `feedback` is oldest first, and
    /// `rejections` comes from the same inputs. Blocks for one search per example. Returns whether
    /// the directory got a new revision.
    ///
    /// # Errors
    /// `Refused` if an agent becomes too large for the index. `Unavailable` if the router fails; the
    /// search then gets no new example, but still loses the withdrawn ones.
    pub fn apply(
        &self,
        router: &Router,
        registry: &Registry,
        files: &[ExampleFile],
        feedback: &[FeedbackEntry],
        rejections: &Overrides,
    ) -> Result<bool, Failure> {
        let before = registry.directory();
        let all = given(&before, files, feedback);
        {
            let mut texts = self.texts.lock();
            texts.values_mut().for_each(|is_used| *is_used = false);
            texts.extend(all.iter().map(|given| (given.text.to_owned(), true)));
        }
        match select(router, registry, &before, &all, rejections) {
            Ok(taught) => registry.teach(taught),
            Err(failure) => {
                registry.teach(still_given(before.taught(), &all))?;
                Err(failure)
            }
        }
    }

    /// Deletes the stored vectors of withdrawn examples. Call it after a training, which may embed
    /// them again. Unless `is_last`, another training follows, and the next call repeats the deletion.
    pub fn delete_withdrawn(&self, registry: &Registry, is_last: bool) {
        let mut texts = self.texts.lock();
        let withdrawn = texts.iter().filter(|(_, is_used)| !**is_used);
        let mut withdrawn: HashSet<&str> = withdrawn.map(|(text, _)| text.as_str()).collect();
        if withdrawn.is_empty() {
            return;
        }
        let directory = registry.directory();
        let skills = directory.agents().flat_map(|agent| &agent.card.skills);
        for on_card in skills.flat_map(|skill| &skill.examples) {
            withdrawn.remove(on_card.as_str());
        }
        match registry.embedder().forget(withdrawn.into_iter()) {
            Ok(()) => texts.retain(|_, is_used| *is_used || !is_last),
            Err(error) => tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot delete the embeddings of withdrawn examples; retrying after the next training"
            ),
        }
    }
}

/// Returns the examples of each registered agent in turn: those of files, then those of callers.
fn given<'a>(
    directory: &'a Directory,
    files: &'a [ExampleFile],
    feedback: &'a [FeedbackEntry],
) -> Vec<Given<'a>> {
    let has = |agent: &Agent, id: &str| agent.card.skills.iter().any(|skill| skill.id == id);
    let mut all = Vec::new();
    for file in files {
        let skill = file.skill.as_deref();
        let agent = directory.agent(&file.agent);
        // The trainer reports a file with an unknown agent or skill.
        let Some(agent) = agent.filter(|agent| skill.is_none_or(|id| has(agent, id))) else {
            continue;
        };
        all.extend(file.examples.iter().map(|text| Given {
            agent,
            skill,
            text: clip(text.trim()),
            caller: None,
            indexed: "",
        }));
    }
    all.extend(feedback.iter().filter_map(|entry| {
        let agent = directory.agent(entry.correct_agent()?)?;
        Some(Given {
            agent,
            skill: entry.skill.as_deref().filter(|id| has(agent, id)),
            text: &entry.text,
            caller: Some(&entry.who),
            indexed: "",
        })
    }));
    all.sort_by_key(|given| &given.agent.name);
    all
}

/// Returns the examples that the router keeps, and has their texts embedded.
fn select(
    router: &Router,
    registry: &Registry,
    before: &Directory,
    all: &[Given<'_>],
    rejections: &Overrides,
) -> Result<Taught, Failure> {
    let mut kept = Vec::new();
    for of_agent in all.chunk_by(|one, next| one.agent.name == next.agent.name) {
        kept.extend(limited(router, of_agent, rejections)?);
    }
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for given in &kept {
        let of_agent = texts.entry(given.agent.name.clone()).or_default();
        of_agent.push(given.text.to_owned());
    }
    registry.embed_examples(texts);
    let embedder = registry.embedder();
    let place_all = |taught: Taught, of_callers: bool| {
        let some = kept.iter().filter(|one| one.caller.is_some() == of_callers);
        let some: Vec<&Given<'_>> = some.collect();
        if some.is_empty() {
            return Ok(Vec::new());
        }
        let changed = before.teach(before.revision, taught, embedder);
        let changed =
            changed.map_err(|error| Failure::new(FailureKind::Refused, error.to_string()))?;
        let known = changed.as_ref().map_or(before, |new| &new.directory);
        let placed = some
            .into_iter()
            .filter_map(|one| place(one, known, embedder));
        Ok::<Vec<Placed<'_>>, Failure>(placed.collect())
    };
    let of_files = place_all(Taught::new(), false)?;
    let of_callers = place_all(by_agent(&of_files), true)?;
    let mut placed: Vec<&Placed<'_>> = of_files.iter().collect();
    for of_agent in of_callers.chunk_by(|one, next| one.given.agent.name == next.given.agent.name) {
        placed.extend(undisputed(router, of_agent)?);
    }
    Ok(by_agent(placed))
}

/// Returns those of one agent's examples that are not rejected, and within the router's limits.
fn limited<'a>(
    router: &Router,
    examples: &[Given<'a>],
    rejections: &Overrides,
) -> Result<Vec<Given<'a>>, Failure> {
    let mut text_ids = HashMap::new();
    let mut offered = Vec::new();
    let mut offers = Vec::new();
    for (id, given) in (0..).zip(examples) {
        let normal = normalise(given.text);
        if normal.is_empty() || rejections.rejects(&normal, &given.agent.name) {
            continue;
        }
        offered.push(*given);
        offers.push(Offer {
            caller: given.caller.map(str::to_owned),
            skill: given.skill.map(str::to_owned),
            is_tool: given.is_tool(),
            words: u32::try_from(words(&normal).count()).unwrap_or(u32::MAX),
            text_id: *text_ids.entry(normal).or_insert(id),
        });
    }
    let limits = router.limit_examples(&offers).map_err(router_failed)?;
    let kept = offered
        .into_iter()
        .zip(limits)
        .filter_map(|(given, bytes)| {
            let end = given.text.floor_char_boundary(bytes? as usize);
            let indexed = given.text.get(..end)?;
            Some(Given { indexed, ..given })
        });
    Ok(kept.collect())
}

/// Searches `known` for an example. Returns `None` if its agent has no skill.
fn place<'a>(given: &'a Given<'a>, known: &Directory, embedder: &Embedder) -> Option<Placed<'a>> {
    let agent = given.agent;
    let text = given.text;
    // To an English encoder, all texts of another language look alike.
    let is_read = !reads_only_english(embedder.name()) || readability(text) != Readability::Foreign;
    let vectors = is_read.then(|| embedder.cached(&[text.to_owned()]));
    let vector = vectors.flatten().and_then(|mut vectors| vectors.pop());
    let query = vector.as_ref().map(|vector| vector.values.map(f32::from));
    let query = query.and_then(|values| Embedding::normalised(&values).ok());
    let hits = known.search(text, query.as_ref(), HITS);
    let is_own = |found: &Agent| found.content() == agent.content();
    let claims = hits.iter().map(|(found, hit)| Claim {
        agent: found.name.clone(),
        is_own: is_own(found),
        is_server: found.card.is_server(),
        coverage: hit.coverage,
        vector: hit.vector,
    });
    let skills = &agent.card.skills;
    let nearest = || match hits.iter().find(|(found, _)| is_own(found)) {
        Some((_, hit)) => {
            let found = skills.iter().find(|skill| skill.name == hit.skill);
            found.map(|skill| skill.id.clone())
        }
        None if skills.len() > 1 => known.nearest_skill(agent, text, query.as_ref()),
        None => None,
    };
    let skill = given.skill.map(str::to_owned).or_else(nearest);
    Some(Placed {
        given,
        example: Example {
            skill: skill.or_else(|| Some(skills.first()?.id.clone()))?,
            text: given.indexed.to_owned(),
            is_private: given.caller.is_some(),
            vector,
        },
        // Only a caller's example can be disputed.
        claims: given.caller.map(|_| claims.collect()).unwrap_or_default(),
    })
}

/// Returns those of the callers' examples for one agent that have no rival, or count despite it.
fn undisputed<'a>(
    router: &Router,
    examples: &'a [Placed<'a>],
) -> Result<Vec<&'a Placed<'a>>, Failure> {
    let mut disputed = Vec::new();
    let mut disputes = Vec::new();
    for (index, placed) in examples.iter().enumerate() {
        let rival = router.find_rival(placed.given.is_tool(), &placed.claims);
        if let Some(rival) = rival.map_err(router_failed)? {
            disputed.push(index);
            disputes.push(Dispute {
                caller: placed.given.caller.unwrap_or_default().to_owned(),
                skill: placed.example.skill.clone(),
                rival,
            });
        }
    }
    let verdicts = router.settle_disputes(&disputes).map_err(router_failed)?;
    let verdicts: HashMap<usize, bool> = disputed.into_iter().zip(verdicts).collect();
    let all = examples.iter().enumerate();
    let kept = all.filter(|(index, _)| verdicts.get(index) != Some(&false));
    Ok(kept.map(|(_, placed)| placed).collect())
}

/// Returns the examples in `taught` that have not been withdrawn.
fn still_given(taught: &Taught, all: &[Given<'_>]) -> Taught {
    let remaining = |name: &String, examples: &[Example]| {
        let of_agent = all.iter().filter(|given| given.agent.name == *name);
        let of_agent: Vec<&Given<'_>> = of_agent.collect();
        let is_given = |example: &&Example| {
            of_agent.iter().any(|given| {
                given.caller.is_some() == example.is_private
                    && given.text.starts_with(&example.text)
            })
        };
        examples.iter().filter(is_given).cloned().collect()
    };
    let agents = taught.iter();
    agents
        .map(|(name, examples)| (name.clone(), remaining(name, examples)))
        .collect()
}

fn router_failed(error: kgents_engine::Error) -> Failure {
    let message = format!("the router cannot select examples: {error}");
    Failure::new(FailureKind::Unavailable, message)
}

fn by_agent<'a>(placed: impl IntoIterator<Item = &'a Placed<'a>>) -> Taught {
    let mut all: BTreeMap<&str, Vec<Example>> = BTreeMap::new();
    for one in placed {
        let examples = all.entry(&one.given.agent.name).or_default();
        if !examples.contains(&one.example) {
            examples.push(one.example.clone());
        }
    }
    let all = all.into_iter();
    all.map(|(name, examples)| (name.to_owned(), examples.into()))
        .collect()
}
