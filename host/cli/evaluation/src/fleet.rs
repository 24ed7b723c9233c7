//! Builds a directory of candidate agents from cards or descriptions, with the mesh's own
//! registry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kgents_codecs::{BuiltinAgentInfo, Card, Skill, builtin_card};
use kgents_directory::{Directory, all_texts};
use kgents_engine::Router;
use kgents_learning::search_examples::SearchExamples;
use kgents_learning::{ExampleFile, FeedbackEntry};
use kgents_records::store::Store;
use kgents_registry::{Embedder, Encode, Registry, Step as Caught};
use kgents_routing::model::Overrides;

use crate::error::Error;
use crate::lines::{Described, Labelled};
use crate::progress::{ProgressSink, Step};

/// The placeholder URL of agents that exist only in a file.
const PLACEHOLDER_URL: &str = "http://mesh.invalid/";
/// The cluster of all agents.
pub const CLUSTER: &str = "local";
/// Texts to encode between two progress reports.
const PROGRESS_BATCH: usize = 64;
/// Consecutive failures after which an encoder endpoint is given up. The backoff adds up to over a
/// minute, enough for a restart.
const FAILURES_MAX: usize = 12;
/// How long to wait after the first failure; each further one doubles it.
const WAIT_FIRST: Duration = Duration::from_secs(1);
/// Maximum backoff. It equals the ten-second cooldown of a failed endpoint.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A temporary registry of agents.
pub struct Fleet {
    store: Arc<Store>,
    registry: Arc<Registry>,
    directory: Arc<Directory>,
}

impl Fleet {
    /// Registers the agents and encodes all their texts. Of two with the same name, the last wins.
    ///
    /// # Errors
    /// [`Error::NoAgents`], [`Error::Folder`], [`Error::Registry`], and [`Error::Less`]
    /// for an endpoint that fails.
    pub fn open(
        agents: Vec<(String, Card)>,
        encoder: Option<Arc<dyn Encode>>,
        progress: &dyn ProgressSink,
    ) -> Result<Self, Error> {
        if agents.is_empty() {
            return Err(Error::NoAgents);
        }
        let folder = tempfile::tempdir().map_err(Error::Folder)?;
        let store = Arc::new(Store::open(&folder.path().join("state.redb"))?);
        // Open files outlive their directory, so an interrupted run leaves nothing behind.
        drop(folder);
        let is_local = encoder
            .as_ref()
            .is_some_and(|encoder| encoder.remote().is_none());
        let embedder = Embedder::new(encoder, Arc::clone(&store));
        if is_local {
            encode(&agents, &embedder, progress);
        }
        let registry = Registry::open(Arc::clone(&store), embedder, CLUSTER, agents)?;
        catch_up(&registry, progress, thread::sleep)?;
        Ok(Self {
            store,
            directory: registry.directory(),
            registry: Arc::new(registry),
        })
    }

    /// Gives the search the examples from files and feedback, as a mesh does.
    pub(crate) fn teach(
        &mut self,
        router: &Router,
        files: &[ExampleFile],
        feedback: &[FeedbackEntry],
        rejections: &Overrides,
        progress: &dyn ProgressSink,
    ) -> Result<(), Error> {
        let examples = SearchExamples::default();
        let apply = || examples.apply(router, &self.registry, files, feedback, rejections);
        apply()?;
        if self.registry.waiting() > 0 {
            catch_up(&self.registry, progress, thread::sleep)?;
            apply()?;
        }
        self.directory = self.registry.directory();
        Ok(())
    }

    /// All agents.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The registry.
    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// The registry's temporary store.
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// The registry's embedder.
    pub fn embedder(&self) -> &Embedder {
        self.registry.embedder()
    }
}

/// Encodes all texts ahead of the registry, which cannot report progress.
fn encode(agents: &[(String, Card)], embedder: &Embedder, progress: &dyn ProgressSink) {
    let texts: Vec<String> = agents
        .iter()
        .flat_map(|(_, card)| all_texts(card))
        .collect();
    for (done, batch) in texts.chunks(PROGRESS_BATCH).enumerate() {
        progress.at(Step::Encoding, done * PROGRESS_BATCH, texts.len());
        embedder.embed(batch);
    }
}

/// Waits until a remote encoder has embedded all agents, which a mesh does in the background.
/// Without vectors, agents are matched lexically only.
fn catch_up(
    registry: &Registry,
    progress: &dyn ProgressSink,
    sleep: impl Fn(Duration),
) -> Result<(), Error> {
    let all = registry.waiting();
    let mut failures = 0;
    let mut wait = WAIT_FIRST;
    while registry.waiting() > 0 {
        let waiting = registry.waiting();
        if failures == FAILURES_MAX {
            let why = format!("the encoder returned no vectors for {waiting} of {all} agents");
            return Err(Error::Less(why));
        }
        progress.at(Step::Encoding, all.saturating_sub(waiting), all);
        if registry.step() != Caught::Failed {
            failures = 0;
            wait = WAIT_FIRST;
            continue;
        }
        failures += 1;
        if failures < FAILURES_MAX {
            sleep(wait);
            wait = (wait * 2).min(WAIT_MAX);
        }
    }
    Ok(())
}

/// Builds an agent for each label, with the questions as its skill's examples.
///
/// # Errors
/// [`Error::Card`].
pub fn of_examples(lines: &[Labelled]) -> Result<Vec<(String, Card)>, Error> {
    let mut routes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for line in lines {
        for route in line.routes() {
            routes.entry(route).or_default().push(line.query.clone());
        }
    }
    let agent = |(name, examples): (&str, Vec<String>)| {
        let skill = Skill {
            id: name.to_owned(),
            name: spaced(name),
            examples,
            ..Skill::default()
        };
        card(name, String::new(), vec![skill])
    };
    routes.into_iter().map(agent).collect()
}

/// Builds cards from descriptions. An agent without skills gets one named after it.
///
/// # Errors
/// [`Error::Card`].
pub fn of_descriptions(agents: &[Described]) -> Result<Vec<(String, Card)>, Error> {
    let agent = |agent: &Described| {
        let mut skills = agent.skills.clone();
        if skills.is_empty() {
            skills.push(Skill {
                id: agent.name.clone(),
                name: spaced(&agent.name),
                ..Skill::default()
            });
        }
        card(&agent.name, agent.description.clone(), skills)
    };
    agents.iter().map(agent).collect()
}

/// Builds a card, bypassing the validation of its name.
fn card(name: &str, description: String, skills: Vec<Skill>) -> Result<(String, Card), Error> {
    let payload = builtin_card(
        PLACEHOLDER_URL,
        &BuiltinAgentInfo {
            name: "agent",
            description: "",
            version: "",
            skills: &[],
        },
    );
    let mut card = Card::parse(payload).map_err(|failure| Error::Card {
        name: name.to_owned(),
        problem: failure.message,
    })?;
    name.clone_into(&mut card.name);
    card.description = description;
    card.skills = skills;
    Ok((name.to_owned(), card))
}

/// Splits a name into words: `book_flight` becomes `book flight`.
fn spaced(name: &str) -> String {
    name.replace(['_', '-', '.', '/'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_encoder::{DIMENSIONS, Embedding};
    use kgents_registry::{EncodeError, Remote};
    use std::cell::RefCell;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// An endpoint that fails a given number of times.
    struct Flaky(AtomicUsize);

    impl Encode for Flaky {
        fn name(&self) -> Option<&str> {
            Some("hiccups")
        }

        fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
            let left = self.0.load(Ordering::Relaxed);
            if left > 0 {
                self.0.store(left - 1, Ordering::Relaxed);
                return Err(EncodeError::Resting);
            }
            let vector = Embedding::normalised(&[1.0; DIMENSIONS]).unwrap();
            Ok(vec![vector; texts.len()])
        }

        fn remote(&self) -> Option<Remote> {
            Some(Remote {
                timeout: Duration::from_secs(1),
                batch: 64,
            })
        }
    }

    #[test]
    fn a_failing_endpoint_is_retried_with_backoff() {
        let lines = [labelled("take me to rome", Some("book_flight"))];
        let cases = [
            (0, vec![], true),
            (5, vec![1, 2, 4, 8, 10], true),
            (99, vec![1, 2, 4, 8, 10, 10, 10, 10, 10, 10, 10], false),
        ];
        for (failures, expected, is_ok) in cases {
            let folder = tempfile::tempdir().unwrap();
            let store = Arc::new(Store::open(&folder.path().join("state.redb")).unwrap());
            let encoder = Arc::new(Flaky(AtomicUsize::new(usize::MAX)));
            let embedder = Embedder::new(Some(encoder.clone()), Arc::clone(&store));
            let agents = of_examples(&lines).unwrap();
            let registry = Registry::open(store, embedder, CLUSTER, agents).unwrap();
            assert_eq!(registry.waiting(), 1);
            encoder.0.store(failures, Ordering::Relaxed);
            let waits = RefCell::new(Vec::new());
            let caught_up = catch_up(&registry, &(), |wait| {
                waits.borrow_mut().push(wait.as_secs())
            });
            assert_eq!(caught_up.is_ok(), is_ok, "{failures}");
            assert_eq!(waits.into_inner(), expected, "{failures}");
        }
    }

    fn labelled(query: &str, route: Option<&str>) -> Labelled {
        Labelled {
            query: query.to_owned(),
            route: route.map(str::to_owned),
            line: 1,
            ..Labelled::default()
        }
    }

    #[test]
    fn labels_of_any_letters_become_agents_with_their_questions() {
        let lines = [
            labelled("take me to rome", Some("book_flight")),
            labelled("how is it", None),
            labelled("a room, please", Some("a room / bed")),
            labelled("fly me", Some("book_flight")),
        ];
        let fleet = Fleet::open(of_examples(&lines).unwrap(), None, &()).unwrap();
        let examples: Vec<_> = fleet
            .directory()
            .agents()
            .map(|agent| (agent.name.as_str(), agent.card.skills[0].examples.len()))
            .collect();
        assert_eq!(examples, [("a room / bed", 1), ("book_flight", 2)]);
        let found = fleet.directory().search("flight", None, 3);
        assert_eq!(found[0].0.name, "book_flight");
    }

    #[test]
    fn an_agent_is_found_by_its_description_alone() {
        let described = |name: &str, description: &str| Described {
            name: name.to_owned(),
            description: description.to_owned(),
            skills: Vec::new(),
            line: 1,
        };
        let agents = [
            described("atlas", "Translates contracts"),
            described("b", "Plans trips"),
        ];
        let fleet = Fleet::open(of_descriptions(&agents).unwrap(), None, &()).unwrap();
        let found = fleet.directory().search("translate this contract", None, 3);
        assert_eq!(found[0].0.name, "atlas");
    }

    #[test]
    fn without_agents_there_is_nothing_to_measure() {
        let error = Fleet::open(Vec::new(), None, &()).err().unwrap();
        assert_eq!(error.code(), "NO_AGENTS");
    }
}
