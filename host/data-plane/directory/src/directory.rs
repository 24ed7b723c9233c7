//! The directory: an immutable snapshot of all agents at one revision, with the indexes derived
//! from their cards.

mod tools;

pub use tools::ToolText;

use crate::agent::Agent;
use crate::content::Content;
use crate::copies::Copies;
use crate::embeddings::Embeddings;
use crate::exact_names::{ExactName, Via, exact_names_of, short_examples};
use crate::sorted::{Sorted, Text};
use crate::taught::Taught;
use kgents_codecs::card::Skill;
use kgents_encoder::{Embedding, Whitening};
use kgents_search::{AgentKey, Availability, Hit, Index};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An agent, and which of its names matched.
type Named = (Arc<Agent>, Via);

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
    /// Has one document for each part of [`Copies::by_document`], under the name of its first agent.
    index: Index,
    taught: Arc<Taught>,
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
        let mut taught = Arc::clone(&self.taught);
        for name in remove
            .iter()
            .filter(|name| self.taught.contains_key(**name))
        {
            Arc::make_mut(&mut taught).remove(*name);
        }
        self.rebuilt(revision, remove, add, taught, embedder)
    }

    /// Returns a new directory with these examples in place of the earlier ones; `None` if they are
    /// the same. Examples of unknown agents are dropped. Fails like [`Self::build`].
    pub fn teach(
        &self,
        revision: u64,
        mut taught: Taught,
        embedder: &dyn Embeddings,
    ) -> Result<Option<Changed>, kgents_search::Error> {
        taught.retain(|name, examples| !examples.is_empty() && self.agent(name).is_some());
        let names = taught.keys().chain(self.taught.keys());
        let changed = names.filter(|name| taught.get(*name) != self.taught.get(*name));
        let agents: Vec<_> = changed
            .filter_map(|name| self.agent(name))
            .cloned()
            .collect();
        (!agents.is_empty())
            .then(|| self.rebuilt(revision, &[], agents, Arc::new(taught), embedder))
            .transpose()
    }

    /// The examples from files and feedback that the search has.
    pub fn taught(&self) -> &Taught {
        &self.taught
    }

    fn rebuilt(
        &self,
        revision: u64,
        remove: &[&str],
        add: Vec<Arc<Agent>>,
        taught: Arc<Taught>,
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
        let mut unindexed = Vec::new();
        let mut documents = Vec::new();
        let mut waiting = Vec::new();
        for (content, group) in &groups {
            let key = |agent: &Arc<Agent>| AgentKey::from(agent.name.as_str());
            let old = Copies::by_document(self.group(content), &self.taught);
            unindexed.extend(old.iter().filter_map(|part| part.agents().first()).map(key));
            let copies = group.as_ref().map_or(&[][..], |group| group.agents());
            for part in Copies::by_document(copies, &taught) {
                if let Some((document, is_waiting)) = part.document(&taught, embedder) {
                    documents.push(document);
                    waiting.extend(part.agents().iter().filter(|_| is_waiting).map(key));
                }
            }
        }
        let agents = agents
            .into_iter()
            .map(|(key, agent)| (Text::new(key), agent));
        let directory = Self {
            revision,
            remote,
            taught,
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

    /// Returns the agents whose cards have the same texts as this one's, including itself, sorted by
    /// [`Agent::rank_among_copies`].
    pub fn copies<'a>(&'a self, agent: &'a Arc<Agent>) -> &'a [Arc<Agent>] {
        if self.copies.len() == self.agents.len() {
            std::slice::from_ref(agent)
        } else {
            self.group(agent.content())
        }
    }

    /// Returns the copies that share an agent's index document, including itself.
    fn sharing<'a>(&'a self, agent: &'a Arc<Agent>) -> Cow<'a, [Arc<Agent>]> {
        let copies = self.copies(agent);
        if copies.len() < 2 || self.taught.is_empty() {
            return copies.into();
        }
        let mut parts = Copies::by_document(copies, &self.taught).into_iter();
        let own = parts.find(|part| part.agents().iter().any(|one| one.name == agent.name));
        own.map_or(copies.into(), |part| part.agents().to_vec().into())
    }

    fn whitened<'a>(&self, query: &'a Embedding) -> Cow<'a, Embedding> {
        match &self.whitening {
            Some(whitening) => Cow::Owned(whitening.request(query)),
            None => Cow::Borrowed(query),
        }
    }

    /// Returns the key of an agent's document in the index, and the position of one of its skills.
    fn indexed(&self, agent: &str, is_skill: impl Fn(&Skill) -> bool) -> Option<(&str, usize)> {
        let agent = self.agent(agent)?;
        let position = agent.card.skills.iter().position(is_skill)?;
        let first = self.agent(&self.sharing(agent).first()?.name)?;
        Some((&first.name, position))
    }

    /// Returns the vector of the text of a hit's skill, if it is embedded.
    pub fn skill_vector(&self, hit: &Hit) -> Option<&kgents_encoder::Quantized> {
        let skill = self.indexed(&hit.agent, |skill| skill.name == hit.skill)?;
        self.index.vectors(skill)?.first()
    }

    /// Returns a query's vector in the form of [`Self::skill_vector`].
    pub fn query_vector(&self, query: &Embedding) -> kgents_encoder::Quantized {
        self.whitened(query).quantised()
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
        let query = query.map(|query| self.whitened(query));
        let hits = self.index.search(text, query.as_deref(), limit);
        let mut found = Vec::with_capacity(hits.len());
        for hit in hits {
            let Some(first) = self.agent(&hit.agent) else {
                continue;
            };
            match &*self.sharing(first) {
                [_] => found.push((first, hit)),
                copies => {
                    let available = copies.iter().filter(|agent| agent.is_available());
                    let available = available.filter_map(|agent| self.agent(&agent.name));
                    found.extend(available.map(|agent| (agent, hit.clone())));
                }
            }
        }
        found
    }

    /// Returns the best hits among the agents that [`Self::search`] skips, one for all copies.
    pub fn search_failed(
        &self,
        text: &str,
        query: Option<&kgents_encoder::Embedding>,
    ) -> Vec<(&Arc<Agent>, Hit)> {
        if self.agents().all(|agent| agent.is_available()) {
            return Vec::new();
        }
        let query = query.map(|query| self.whitened(query));
        let hits = self.index.search_unavailable(text, query.as_deref(), 1);
        let with_agent = |hit: Hit| Some((self.agent(&hit.agent)?, hit));
        hits.into_iter().filter_map(with_agent).collect()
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
