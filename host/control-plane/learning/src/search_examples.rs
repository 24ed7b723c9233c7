//! Selects the examples from files and feedback that the search indexes. They apply at once,
//! without a training.
//!
//! A caller's example is disputed if another agent fits it better, by the cards and files alone.
//! Only her first one against each agent counts in a skill. If the other agent fits it much better,
//! it counts only once a second caller has given such an example too.

use super::feedback::FeedbackEntry;
use super::operator_examples::ExampleFile;
use kgents_directory::{
    Agent, Directory, Embeddings as _, Example, Readability, Taught, readability,
    reads_only_english,
};
use kgents_encoder::Embedding;
use kgents_registry::{Embedder, Registry};
use kgents_routing::model::Overrides;
use kgents_search::Hit;
use kgents_search::words::{clip, normalise, words};
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Maximum number of one caller's examples for a skill; the newest count.
const OF_CALLER_MAX: usize = 20;
/// Maximum number of a skill's examples from files, and again from callers; the newest count.
const OF_SKILL_MAX: usize = 64;
/// The words of a caller's example are indexed up to here. A pasted page would match any query.
const INDEXED_BYTES_MAX: usize = 200;
/// A caller's shorter example, such as "yes please", could be a follow-up in any conversation.
const WORDS_MIN: usize = 3;
/// An agent with a lower score has no claim to a request.
const CLAIM_MIN: f32 = 0.25;
/// The lead from which a request clearly belongs to another agent. With it, that agent scores 0.4,
/// at which the search of a small mesh begins to accept it.
const CLEAR_LEAD: f32 = 0.15;
/// The same between two tools. The tool search lists five, so a close one displaces no other.
const CLEAR_LEAD_OF_TOOL: f32 = 0.3;
/// The search limit for finding an example's skill and rival.
const HITS: usize = 16;

/// An example as a file or a caller gave it.
struct Given<'a> {
    agent: &'a Arc<Agent>,
    skill: Option<&'a str>,
    text: &'a str,
    /// `None` for a file.
    caller: Option<&'a str>,
}

impl Given<'_> {
    fn is_tool(&self) -> bool {
        self.skill.is_some() && self.agent.card.is_server()
    }
}

/// An example with its skill, and the other agent that fits it best.
struct Placed<'a> {
    given: &'a Given<'a>,
    example: Example,
    /// That agent's name, and whether its lead is clear; `None` unless the example is disputed.
    rival: Option<(String, bool)>,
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
    /// `Refused` if an agent becomes too large for the index.
    pub fn apply(
        &self,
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
        let all = bounded(all, rejections);
        let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for given in &all {
            let of_agent = texts.entry(given.agent.name.clone()).or_default();
            of_agent.push(given.text.to_owned());
        }
        registry.embed_examples(texts);
        let embedder = registry.embedder();
        let place_all = |taught: Taught, of_callers: bool| {
            let some = all.iter().filter(|one| one.caller.is_some() == of_callers);
            let some: Vec<&Given<'_>> = some.collect();
            if some.is_empty() {
                return Ok(Vec::new());
            }
            let changed = before.teach(before.revision, taught, embedder);
            let changed =
                changed.map_err(|error| Failure::new(FailureKind::Refused, error.to_string()))?;
            let known = changed.as_ref().map_or(&*before, |new| &new.directory);
            let placed = some
                .into_iter()
                .filter_map(|one| place(one, known, embedder));
            Ok::<Vec<Placed<'_>>, Failure>(placed.collect())
        };
        let mut placed = place_all(Taught::new(), false)?;
        let of_callers = place_all(by_agent(&placed), true)?;
        placed.extend(undisputed(of_callers));
        registry.teach(by_agent(&placed))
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

/// Returns the examples for registered agents: those of files, then those of callers.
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
        }));
    }
    all.extend(feedback.iter().filter_map(|entry| {
        let agent = directory.agent(entry.correct_agent()?)?;
        Some(Given {
            agent,
            skill: entry.skill.as_deref().filter(|id| has(agent, id)),
            text: &entry.text,
            caller: Some(&entry.who),
        })
    }));
    all
}

/// Drops rejected, repeated and short examples, and the oldest beyond the limits. The examples that name no
/// skill count as those of one.
fn bounded<'a>(mut all: Vec<Given<'a>>, rejections: &Overrides) -> Vec<Given<'a>> {
    let mut seen = HashSet::new();
    let mut of_author = HashMap::new();
    let mut of_skill = HashMap::new();
    all.reverse();
    all.retain(|given| {
        let agent = given.agent.name.as_str();
        let normal = normalise(given.text);
        let by_author = of_author.entry((agent, given.skill, given.caller));
        let by_all = of_skill.entry((agent, given.skill, given.caller.is_some()));
        let by_author = by_author.or_insert(0_usize);
        let by_all = by_all.or_insert(0_usize);
        let is_kept = (given.caller.is_none() || *by_author < OF_CALLER_MAX)
            && *by_all < OF_SKILL_MAX
            && !normal.is_empty()
            && (given.caller.is_none() || given.is_tool() || words(&normal).count() >= WORDS_MIN)
            && !rejections.rejects(&normal, agent)
            && seen.insert((agent, given.caller, normal));
        *by_author += usize::from(is_kept);
        *by_all += usize::from(is_kept);
        is_kept
    });
    all.reverse();
    all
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
    let hits = known.search(text, query.as_ref(), HITS).into_iter();
    let (own, others): (Vec<_>, Vec<_>) =
        hits.partition(|(found, _)| found.content() == agent.content());
    let score = |hit: &Hit| match hit.vector {
        Some(cosine) => kgents_fusion::score(cosine, hit.coverage),
        None => hit.coverage,
    };
    let fit = own.iter().map(|(_, hit)| score(hit));
    let fit = fit.fold(CLAIM_MIN, f32::max);
    let leads = others.iter().map(|(other, hit)| (other, score(hit) - fit));
    let rival = leads.max_by(|(_, one), (_, other)| one.total_cmp(other));
    let rival = rival.filter(|(_, lead)| *lead > 0.0);
    let clear_lead = |other: &Agent| {
        if given.is_tool() && other.card.is_server() {
            CLEAR_LEAD_OF_TOOL
        } else {
            CLEAR_LEAD
        }
    };
    let skills = &agent.card.skills;
    let nearest = || match own.first() {
        Some((_, hit)) => {
            let found = skills.iter().find(|skill| skill.name == hit.skill);
            found.map(|skill| skill.id.clone())
        }
        None if skills.len() > 1 => known.nearest_skill(agent, text, query.as_ref()),
        None => None,
    };
    let skill = given.skill.map(str::to_owned).or_else(nearest);
    let indexed = match given.caller {
        Some(_) => text.get(..text.floor_char_boundary(INDEXED_BYTES_MAX))?,
        None => text,
    };
    Some(Placed {
        given,
        example: Example {
            skill: skill.or_else(|| Some(skills.first()?.id.clone()))?,
            text: indexed.to_owned(),
            is_private: given.caller.is_some(),
            vector,
        },
        rival: rival.map(|(other, lead)| (other.name.clone(), lead >= clear_lead(other))),
    })
}

/// Drops the callers' disputed examples that do not count.
fn undisputed(mut placed: Vec<Placed<'_>>) -> Vec<Placed<'_>> {
    let mut callers: HashMap<(&str, String), HashSet<Option<&str>>> = HashMap::new();
    for Placed { given, rival, .. } in &placed {
        if let Some((rival, true)) = rival {
            let given: &Given<'_> = given;
            let pair = callers.entry((given.agent.name.as_str(), rival.clone()));
            pair.or_default().insert(given.caller);
        }
    }
    let mut seen = HashSet::new();
    let is_kept = |one: &Placed<'_>| {
        let Some((rival, is_clear)) = &one.rival else {
            return true;
        };
        let agent = &one.given.agent.name;
        let callers = callers.get(&(agent.as_str(), rival.clone()));
        let caller = one.given.caller.map(str::to_owned);
        (!is_clear || callers.is_some_and(|callers| callers.len() > 1))
            && seen.insert((
                caller,
                agent.clone(),
                one.example.skill.clone(),
                rival.clone(),
            ))
    };
    let mut kept = placed.iter().map(is_kept).collect::<Vec<_>>().into_iter();
    placed.retain(|_| kept.next().unwrap_or(false));
    placed
}

fn by_agent(placed: &[Placed<'_>]) -> Taught {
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
