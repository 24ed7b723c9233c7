//! The directory: all agents at one revision, immutable, with what is derived
//! from their cards.

use super::embed::Embedder;
use super::namings::{Naming, namings, short_examples};
use super::renewal::Renewal;
use super::sorted::{Sorted, Text};
use crate::cards::Standing;
use kgents_encoder::Whitening;
use kgents_gateway::card::{Card, Skill};
use kgents_search::{AgentDoc, AgentKey, Availability, Hit, Index, SkillDoc};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Instant;

/// Where an agent comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// One of the mesh's own.
    Own,
    /// A registered card.
    Registered {
        /// A URL, `api`, or `file:` and a file in the mesh folder.
        source: String,
    },
}

impl Origin {
    /// The file in the mesh folder that it comes from.
    pub fn file(&self) -> Option<&str> {
        match self {
            Self::Own => None,
            Self::Registered { source } => source.strip_prefix("file:"),
        }
    }

    /// The URL that it was read from.
    pub fn url(&self) -> Option<&str> {
        let Self::Registered { source } = self else {
            return None;
        };
        let is_url = source.contains("://") && self.file().is_none();
        is_url.then_some(source.as_str())
    }
}

/// Whether an agent answers its probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "Health")]
pub enum Status {
    /// Not probed yet, or not for long.
    Unknown,
    /// It answers.
    Healthy,
    /// It answers, but slowly.
    Degraded,
    /// It does not answer; it is not routed to.
    Failed,
}

impl Status {
    /// Its name in answers.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
        }
    }
}

/// Agents that this process has seen so far.
static SEEN: AtomicU64 = AtomicU64::new(0);

/// One agent. Its card never changes: another card makes another agent.
#[derive(Debug)]
pub struct Agent {
    /// Its name in this mesh: an RFC 1123 label.
    pub name: String,
    /// Its card.
    pub card: Card,
    /// Where it comes from.
    pub origin: Origin,
    /// What the signatures of its card say.
    pub standing: Standing,
    /// The registry's revision when its card, or what its signatures say, last changed.
    pub revision: u64,
    /// The cluster it runs in.
    pub cluster: Arc<str>,
    /// When its card is read again, where that came from a URL.
    pub renewal: Renewal,
    /// Set when it has turned out to speak A2A 0.3 although its card says 1.0.
    pub speaks_old: std::sync::atomic::AtomicBool,
    status: AtomicU8,
    number: u64,
}

impl Agent {
    pub(super) fn new(
        name: String,
        card: Card,
        (origin, standing): (Origin, Standing),
        revision: u64,
        cluster: &Arc<str>,
    ) -> Self {
        let status = if origin == Origin::Own {
            Status::Healthy
        } else {
            Status::Unknown
        };
        Self {
            name,
            card,
            origin,
            standing,
            revision,
            cluster: Arc::clone(cluster),
            renewal: Renewal::new(Instant::now()),
            speaks_old: false.into(),
            status: AtomicU8::new(status as u8),
            number: SEEN.fetch_add(1, Ordering::Relaxed) + 1,
        }
    }

    /// One of its own, from 1 on, that no other agent has as long as this process runs,
    /// nor the same one with another card.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Whether it is one of the mesh's own.
    pub fn is_own(&self) -> bool {
        self.origin == Origin::Own
    }

    /// What the last probes said.
    pub fn status(&self) -> Status {
        match self.status.load(Ordering::Relaxed) {
            1 => Status::Healthy,
            2 => Status::Degraded,
            3 => Status::Failed,
            _ => Status::Unknown,
        }
    }

    /// Notes what the probes say. True when that is news.
    pub fn set_status(&self, status: Status) -> bool {
        self.status.swap(status as u8, Ordering::Relaxed) != status as u8
    }
}

/// One that fails its probes is not found. The index has the agent itself at hand: to look
/// it up by name took a fifth of a search among 100,000 skills.
impl Availability for Agent {
    fn is_available(&self) -> bool {
        // A deprecated agent's card still leads to its successor.
        self.status() != Status::Failed || self.card.deprecated().is_some()
    }
}

/// How a text names an agent exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// By its name in the mesh.
    Name,
    /// By the display name on its card.
    Alias,
    /// By the id of a skill.
    Skill,
    /// By an example that operators' files give to it alone.
    Example,
    /// By feedback of whoever asks.
    Feedback,
}

impl Via {
    /// Its name in evidence.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Alias => "alias",
            Self::Skill => "skill",
            Self::Example => "example",
            Self::Feedback => "feedback",
        }
    }
}

/// All texts of a card that are embedded: of each skill what is said of it, and its
/// examples.
pub fn all_texts(card: &Card) -> impl Iterator<Item = String> {
    card.skills.iter().flat_map(|skill| texts(card, skill))
}

/// What a skill is found by: everything that is said of it, then each example.
fn texts(card: &Card, skill: &Skill) -> Vec<String> {
    // A description that is said twice drowns the skill's name in the vector.
    let is_repeated = skill.description.trim() == card.description.trim();
    let all = format!(
        "{}. {}. {}. {}. {}",
        card.description,
        skill.name,
        if is_repeated { "" } else { &skill.description },
        skill.tags.join(" "),
        skill.examples.join(". ")
    );
    std::iter::once(all)
        .chain(skill.examples.iter().cloned())
        .collect()
}

/// How an agent is named by a text.
type Named = (Arc<Agent>, Via);

/// A directory after a change.
pub(super) struct Changed {
    /// The directory.
    pub directory: Directory,
    /// Agents of the change whose vectors the encoder did not give.
    pub waiting: Vec<AgentKey>,
}

/// All agents at one revision.
#[derive(Default)]
pub struct Directory {
    /// Grows with every change of a card.
    pub revision: u64,
    agents: Sorted<Text, Arc<Agent>>,
    exact: Sorted<Naming, Named>,
    /// Examples on cards that are as short as names.
    examples: Sorted<Naming, ()>,
    index: Index,
    /// Applied to the vectors in the index, and to each query.
    whitening: Option<Arc<Whitening>>,
}

impl Directory {
    /// Derives everything from the agents; of two with one name the last counts.
    ///
    /// # Errors
    /// When an agent has more skills or examples than the index takes.
    pub(super) fn build(
        revision: u64,
        agents: Vec<Arc<Agent>>,
        embedder: &Embedder,
    ) -> Result<Changed, kgents_search::Error> {
        Self::default().changed(revision, &[], agents, embedder)
    }

    /// The directory after a change: first agents are taken out by name, then others
    /// are put in, each in place of one of the same name. Takes time in proportion to
    /// the change.
    ///
    /// # Errors
    /// When an agent has more skills or examples than the index takes.
    pub(super) fn changed(
        &self,
        revision: u64,
        remove: &[&str],
        add: Vec<Arc<Agent>>,
        embedder: &Embedder,
    ) -> Result<Changed, kgents_search::Error> {
        let remove: Vec<AgentKey> = remove.iter().map(|name| AgentKey::from(*name)).collect();
        let mut agents: BTreeMap<AgentKey, Option<Arc<Agent>>> =
            remove.iter().map(|key| (Arc::clone(key), None)).collect();
        for agent in add {
            agents.insert(agent.name.as_str().into(), Some(agent));
        }
        let mut exact: BTreeMap<Naming, Option<Named>> = BTreeMap::new();
        let mut examples: BTreeMap<Naming, Option<()>> = BTreeMap::new();
        let (mut documents, mut waiting) = (Vec::new(), Vec::new());
        for (key, agent) in &agents {
            if let Some(old) = self.agent(key) {
                exact.extend(namings(key, old).map(|(naming, _)| (naming, None)));
                examples.extend(short_examples(key, old).map(|example| (example, None)));
            }
            let Some(agent) = agent else { continue };
            // The first way in which a text names the agent stays.
            let mut ways: Vec<_> = namings(key, agent).collect();
            ways.reverse();
            let named = |(naming, via)| (naming, Some((Arc::clone(agent), via)));
            exact.extend(ways.into_iter().map(named));
            examples.extend(short_examples(key, agent).map(|example| (example, Some(()))));
            let (document, is_waiting) = document(key, agent, embedder);
            documents.push(document);
            waiting.extend(is_waiting.then(|| Arc::clone(key)));
        }
        let agents = agents
            .into_iter()
            .map(|(key, agent)| (Text::new(key), agent));
        let directory = Self {
            revision,
            index: self.index.change(&remove, documents)?,
            whitening: embedder.whitening(),
            exact: self.exact.changed(exact),
            examples: self.examples.changed(examples),
            agents: self.agents.changed(agents.collect()),
        };
        Ok(Changed { directory, waiting })
    }

    /// One agent by name.
    pub fn agent(&self, name: &str) -> Option<&Arc<Agent>> {
        let name = Text::new(name);
        let (known, agent) = self.agents.from(|known| known.borrowed() < name).next()?;
        (known.borrowed() == name).then_some(agent)
    }

    /// All agents by name.
    pub fn agents(&self) -> impl Iterator<Item = &Arc<Agent>> {
        self.agents.iter().map(|(_, agent)| agent)
    }

    /// Number of agents.
    pub fn len(&self) -> usize {
        self.agents.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.agents.len() == 0
    }

    /// Agents that the text, as [`normalise`](kgents_search::words::normalise) has it, names
    /// exactly, by name. What is an example on another agent's card names nobody but whom the
    /// mesh calls so.
    pub fn exact<'a>(&'a self, normal: &str) -> impl Iterator<Item = (&'a Arc<Agent>, Via)> {
        let text = Text::new(normal);
        let is_claimed = move |by: &Agent| {
            let mut examples = of_text(&self.examples, text);
            examples.any(|(agent, ())| **agent != *by.name)
        };
        let named = of_text(&self.exact, text).map(|(_, (agent, via))| (agent, *via));
        named.filter(move |(agent, via)| *via == Via::Name || !is_claimed(agent))
    }

    /// Agents whose skills resemble the text, without those that fail their probes and are
    /// not deprecated; see [`Index::search`].
    pub fn search(
        &self,
        text: &str,
        query: Option<&kgents_encoder::Embedding>,
        limit: usize,
    ) -> Vec<(&Arc<Agent>, Hit)> {
        let whitened = self.whitening.as_ref().zip(query);
        let whitened = whitened.map(|(whitening, query)| whitening.request(query));
        self.index
            .search(text, whitened.as_ref().or(query), limit)
            .into_iter()
            .filter_map(|hit| Some((self.agent(&hit.agent)?, hit)))
            .collect()
    }

    /// The id of the agent's skill that matches a text best; `None` if none matches at all.
    pub fn nearest_skill(
        &self,
        agent: &Agent,
        text: &str,
        query: Option<&kgents_encoder::Embedding>,
    ) -> Option<String> {
        let mut hits = self.search(text, query, self.len()).into_iter();
        let (_, hit) = hits.find(|(found, _)| found.name == agent.name)?;
        let mut skills = agent.card.skills.iter();
        Some(skills.find(|skill| skill.name == hit.skill)?.id.clone())
    }
}

/// The entries of one text, by their agents.
fn of_text<'a, V: Clone>(
    all: &'a Sorted<Naming, V>,
    text: Text<&str>,
) -> impl Iterator<Item = (&'a AgentKey, &'a V)> {
    let from = all.from(move |(known, _)| known.borrowed() < text);
    let same = from.take_while(move |((known, _), _)| known.borrowed() == text);
    same.map(|((_, agent), value)| (agent, value))
}

/// The agent as the index takes it in, and whether it waits for vectors: it has all
/// of them or none, since an agent with some would be compared unfairly.
fn document(key: &AgentKey, agent: &Arc<Agent>, embedder: &Embedder) -> (AgentDoc, bool) {
    let mut is_waiting = false;
    let mut skill = |skill: &Skill| {
        let texts = texts(&agent.card, skill);
        let vectors = embedder.at_hand(&texts);
        is_waiting |= vectors.is_none();
        SkillDoc {
            name: skill.name.clone(),
            vectors: vectors.unwrap_or_default(),
            text: texts.into_iter().next().unwrap_or_default(),
        }
    };
    let mut skills: Vec<SkillDoc> = agent.card.skills.iter().map(&mut skill).collect();
    if is_waiting {
        skills.iter_mut().for_each(|skill| skill.vectors.clear());
    }
    if let Some(whitening) = embedder.whitening() {
        for skill in &mut skills {
            skill.vectors = whitening.skill(&skill.vectors);
        }
    }
    let availability = Arc::clone(agent);
    let document = AgentDoc {
        agent: Arc::clone(key),
        availability,
        skills,
    };
    (document, is_waiting)
}
