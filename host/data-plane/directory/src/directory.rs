//! The directory: an immutable snapshot of all agents at one revision, with the indexes derived
//! from their cards.

use crate::agent::Agent;
use crate::content::Content;
use crate::copies::Copies;
use crate::embeddings::Embeddings;
use crate::exact_names::{ExactName, Via, exact_names_of, short_examples};
use crate::sorted::{Sorted, Text};
use crate::texts;
use kgents_codecs::card::Skill;
use kgents_encoder::Whitening;
use kgents_search::{AgentDoc, AgentKey, Availability, Candidate, Hit, Index, SkillDoc};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An agent, and which of its names matched.
type Named = (Arc<Agent>, Via);

/// A tool for [`Directory::relevance`].
#[derive(Clone, Copy, Debug)]
pub struct ToolText<'a> {
    /// Its name, description and parameters.
    pub text: &'a str,
    /// Its agent's name and its skill id; `None` if it is on no card.
    pub skill: Option<(&'a str, &'a str)>,
}

/// A directory after a change.
pub struct Changed {
    /// The directory.
    pub directory: Directory,
    /// The changed agents whose embeddings are not computed yet.
    pub waiting: Vec<AgentKey>,
}

/// All agents at one revision.
#[derive(Default)]
pub struct Directory {
    /// The revision; increases with every card change.
    pub revision: u64,
    agents: Sorted<Text, Arc<Agent>>,
    exact: Sorted<ExactName, Named>,
    /// Examples on cards that are as short as names.
    examples: Sorted<ExactName, ()>,
    copies: Sorted<Content, Arc<Copies>>,
    /// Has one document for each group of copies, under the name of its first agent.
    index: Index,
    /// The number of agents in other clusters.
    remote: usize,
    /// Applied to the vectors in the index, and to each query.
    whitening: Option<Arc<Whitening>>,
}

impl Directory {
    /// Builds a directory; of two agents with the same name, the last wins. Fails if an agent has
    /// more skills or examples than the index allows.
    pub fn build(
        revision: u64,
        agents: Vec<Arc<Agent>>,
        embedder: &dyn Embeddings,
    ) -> Result<Changed, kgents_search::Error> {
        Self::default().changed(revision, &[], agents, embedder)
    }

    /// Returns a new directory without the agents in `remove`, and with those in `add` inserted or
    /// replaced. The cost is proportional to the change. Fails like [`Self::build`].
    pub fn changed(
        &self,
        revision: u64,
        remove: &[&str],
        add: Vec<Arc<Agent>>,
        embedder: &dyn Embeddings,
    ) -> Result<Changed, kgents_search::Error> {
        let mut agents: BTreeMap<AgentKey, Option<Arc<Agent>>> = remove
            .iter()
            .map(|name| (AgentKey::from(*name), None))
            .collect();
        for agent in add {
            agents.insert(agent.name.as_str().into(), Some(agent));
        }
        let mut exact: BTreeMap<ExactName, Option<Named>> = BTreeMap::new();
        let mut examples: BTreeMap<ExactName, Option<()>> = BTreeMap::new();
        let mut remote = self.remote;
        for (key, agent) in &agents {
            if let Some(old) = self.agent(key) {
                remote -= usize::from(old.is_remote());
                exact.extend(exact_names_of(key, old).map(|(naming, _)| (naming, None)));
                examples.extend(short_examples(key, old).map(|example| (example, None)));
            }
            let Some(agent) = agent else { continue };
            remote += usize::from(agent.is_remote());
            // Reversed, so that the strongest kind of match is inserted last and wins.
            let mut matches: Vec<_> = exact_names_of(key, agent).collect();
            matches.reverse();
            let named = |(naming, via)| (naming, Some((Arc::clone(agent), via)));
            exact.extend(matches.into_iter().map(named));
            examples.extend(short_examples(key, agent).map(|example| (example, Some(()))));
        }
        let groups = self.regroup(&agents);
        let (mut unindexed, mut documents, mut waiting) = (Vec::new(), Vec::new(), Vec::new());
        for (content, group) in &groups {
            let old = self.group(content).first();
            unindexed.extend(old.map(|first| AgentKey::from(first.name.as_str())));
            let Some((document, is_waiting)) =
                group.as_ref().and_then(|group| document(group, embedder))
            else {
                continue;
            };
            documents.push(document);
            let members = group.iter().flat_map(|group| group.agents());
            let names = members.map(|agent| AgentKey::from(agent.name.as_str()));
            waiting.extend(names.filter(|_| is_waiting));
        }
        let agents = agents
            .into_iter()
            .map(|(key, agent)| (Text::new(key), agent));
        let directory = Self {
            revision,
            remote,
            index: self.index.change(&unindexed, documents)?,
            copies: self.copies.changed(groups),
            whitening: embedder.whitening(),
            exact: self.exact.changed(exact),
            examples: self.examples.changed(examples),
            agents: self.agents.changed(agents.collect()),
        };
        Ok(Changed { directory, waiting })
    }

    /// Returns the groups of copies that these changes of agents affect, as they will be.
    fn regroup(
        &self,
        changes: &BTreeMap<AgentKey, Option<Arc<Agent>>>,
    ) -> BTreeMap<Content, Option<Arc<Copies>>> {
        let mut groups: BTreeMap<Content, Vec<Arc<Agent>>> = BTreeMap::new();
        let unchanged = |content: &Content| {
            let old = self.group(content).iter();
            old.filter(|agent| !changes.contains_key(agent.name.as_str()))
                .cloned()
                .collect()
        };
        for (key, agent) in changes {
            if let Some(old) = self.agent(key) {
                groups.entry(*old.content()).or_insert_with_key(unchanged);
            }
            if let Some(agent) = agent {
                let group = groups.entry(*agent.content()).or_insert_with_key(unchanged);
                group.push(Arc::clone(agent));
            }
        }
        let groups = groups.into_iter();
        groups
            .map(|(content, agents)| (content, Copies::of(agents)))
            .collect()
    }

    fn group(&self, content: &Content) -> &[Arc<Agent>] {
        let found = self.copies.from(|known| known < content).next();
        let found = found.filter(|(known, _)| known == content);
        found.map_or(&[], |(_, group)| group.agents())
    }

    /// Returns the agents whose cards have the same texts as this one's, including itself, in order
    /// of preference: local before remote, and then the longest unchanged.
    pub fn copies<'a>(&'a self, agent: &'a Arc<Agent>) -> &'a [Arc<Agent>] {
        match self.copies.len() == self.agents.len() {
            true => std::slice::from_ref(agent),
            false => self.group(agent.content()),
        }
    }

    /// Returns the key of an agent's document in the index, and the position of one of its skills.
    fn indexed(&self, agent: &str, is_skill: impl Fn(&Skill) -> bool) -> Option<(&str, usize)> {
        let agent = self.agent(agent)?;
        let position = agent.card.skills.iter().position(is_skill)?;
        Some((&self.copies(agent).first()?.name, position))
    }

    /// Returns the vector of the text of a hit's skill, if it is embedded.
    pub fn skill_vector(&self, hit: &Hit) -> Option<&kgents_encoder::Quantized> {
        let skill = self.indexed(&hit.agent, |skill| skill.name == hit.skill)?;
        self.index.vectors(skill)?.first()
    }

    /// One agent by name.
    pub fn agent(&self, name: &str) -> Option<&Arc<Agent>> {
        let name = Text::new(name);
        self.agents.find(|known| known.borrowed().cmp(&name))
    }

    /// All agents by name.
    pub fn agents(&self) -> impl Iterator<Item = &Arc<Agent>> {
        self.agents.iter().map(|(_, agent)| agent)
    }

    /// Whether any agent is in another cluster.
    pub const fn has_remote(&self) -> bool {
        self.remote > 0
    }

    /// Number of agents.
    pub fn len(&self) -> usize {
        self.agents.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.agents.len() == 0
    }

    /// Returns the agents that a [`normalise`](kgents_search::words::normalise)d text names exactly,
    /// sorted by name. If the text is an example on another agent's card, only a mesh name matches.
    pub fn exact<'a>(&'a self, normalised: &str) -> impl Iterator<Item = (&'a Arc<Agent>, Via)> {
        let text = Text::new(normalised);
        let is_claimed = move |owner: &Agent| {
            let mut examples = of_text(&self.examples, text);
            let is_other = |agent: &Arc<Agent>| agent.content() != owner.content();
            examples.any(|(agent, ())| self.agent(agent).is_some_and(is_other))
        };
        let named = of_text(&self.exact, text).map(|(_, (agent, via))| (agent, *via));
        named.filter(move |(agent, via)| *via == Via::Name || !is_claimed(agent))
    }

    /// Searches the agents' skills, skipping failed agents unless they are deprecated. Copies
    /// follow one another with the same scores, and count once towards `limit`. See [`Index::search`].
    pub fn search(
        &self,
        text: &str,
        query: Option<&kgents_encoder::Embedding>,
        limit: usize,
    ) -> Vec<(&Arc<Agent>, Hit)> {
        let whitened = self.whitening.as_ref().zip(query);
        let whitened = whitened.map(|(whitening, query)| whitening.request(query));
        let hits = self.index.search(text, whitened.as_ref().or(query), limit);
        let mut found = Vec::with_capacity(hits.len());
        for hit in hits {
            match self.agent(&hit.agent).map(|first| self.copies(first)) {
                Some([agent]) => found.push((agent, hit)),
                copies => {
                    let available = copies
                        .into_iter()
                        .flatten()
                        .filter(|agent| agent.is_available());
                    found.extend(available.map(|agent| (agent, hit.clone())));
                }
            }
        }
        found
    }

    /// Scores each tool against a query. See [`Index::relevance`].
    pub fn relevance(
        &self,
        text: &str,
        query: Option<&kgents_encoder::Embedding>,
        tools: &[ToolText<'_>],
    ) -> Vec<f32> {
        let candidates = tools.iter().map(|tool| Candidate {
            text: tool.text,
            skill: tool
                .skill
                .and_then(|(agent, id)| self.indexed(agent, |skill| skill.id == id)),
        });
        let candidates: Vec<Candidate<'_>> = candidates.collect();
        let whitened = self.whitening.as_ref().zip(query);
        let whitened = whitened.map(|(whitening, query)| whitening.request(query));
        self.index
            .relevance(text, whitened.as_ref().or(query), &candidates)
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

/// Returns the entries for `text`, each with its agent.
fn of_text<'a, V: Clone>(
    all: &'a Sorted<ExactName, V>,
    text: Text<&str>,
) -> impl Iterator<Item = (&'a AgentKey, &'a V)> {
    let from = all.from(move |(known, _)| known.borrowed() < text);
    let same = from.take_while(move |((known, _), _)| known.borrowed() == text);
    same.map(|((_, agent), value)| (agent, value))
}

/// Builds a group's index document, and returns whether any embedding is missing. If so, the
/// document gets no embeddings, since a partial set would skew its score.
fn document(group: &Arc<Copies>, embedder: &dyn Embeddings) -> Option<(AgentDoc, bool)> {
    let agent = group.agents().first()?;
    let mut is_waiting = false;
    let mut skill = |skill: &Skill| {
        let vectors = embedder.cached(&texts::embedded(&agent.card, skill));
        is_waiting |= vectors.is_none();
        SkillDoc {
            name: skill.name.clone(),
            vectors: vectors.unwrap_or_default(),
            text: texts::lexical(&agent.card, skill),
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
    let availability = Arc::clone(group);
    let document = AgentDoc {
        agent: agent.name.as_str().into(),
        availability,
        skills,
    };
    Some((document, is_waiting))
}
