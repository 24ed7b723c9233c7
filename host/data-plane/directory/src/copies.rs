//! Groups the agents whose cards have the same texts.
//!
//! INVARIANT: the search index and the classifier count each group once, so registering a copy of
//! an agent changes no score.

use crate::agent::Agent;
use crate::embeddings::Embeddings;
use crate::taught::{self, Taught};
use crate::texts;
use kgents_codecs::card::Skill;
use kgents_search::{AgentDoc, Availability, SkillDoc};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

impl Agent {
    /// Sorts local before remote, current before deprecated, and then the cards that have been
    /// unchanged for longest. The index and the classifier know a group by its first agent, which a
    /// new copy therefore does not change. The router chooses the copy that gets a call.
    pub fn rank_among_copies(&self) -> impl Ord + '_ {
        let is_deprecated = self.card.deprecated().is_some();
        (self.is_remote(), is_deprecated, self.revision, &self.name)
    }
}

/// The agents with one content, sorted by [`Agent::rank_among_copies`].
#[derive(Debug)]
pub(crate) struct Copies(Vec<Arc<Agent>>);

impl Copies {
    /// Returns `None` without an agent.
    pub(crate) fn of(mut agents: Vec<Arc<Agent>>) -> Option<Arc<Self>> {
        agents.sort_by(|a, b| a.rank_among_copies().cmp(&b.rank_among_copies()));
        (!agents.is_empty()).then(|| Arc::new(Self(agents)))
    }

    pub(crate) fn agents(&self) -> &[Arc<Agent>] {
        &self.0
    }

    /// Splits copies into those that share an index document. The copies of a namespace that has
    /// taught examples get their own, so that a tenant cannot teach a neighbour's copy.
    pub(crate) fn by_document(copies: &[Arc<Agent>], taught: &Taught) -> Vec<Arc<Self>> {
        let teaching = copies.iter().filter(|one| taught.contains_key(&one.name));
        let teaching: HashSet<_> = teaching.map(|one| one.origin.namespace()).collect();
        let mut parts: BTreeMap<_, Vec<Arc<Agent>>> = BTreeMap::new();
        for agent in copies {
            let part = teaching.get(&agent.origin.namespace());
            parts.entry(part).or_default().push(Arc::clone(agent));
        }
        parts.into_values().map(Self).map(Arc::new).collect()
    }

    /// Builds the index document, and returns whether any embedding of the card is missing. If so,
    /// the document gets no embeddings, since a partial set would skew its score.
    pub(crate) fn document(
        self: &Arc<Self>,
        taught: &Taught,
        embedder: &dyn Embeddings,
    ) -> Option<(AgentDoc, bool)> {
        let agent = self.0.first()?;
        let mut is_waiting = false;
        let mut skill = |skill: &Skill| {
            let vectors = embedder.cached(&texts::embedded(&agent.card, skill));
            is_waiting |= vectors.is_none();
            SkillDoc {
                name: skill.name.clone(),
                taught: String::new(),
                vectors: vectors.unwrap_or_default(),
                text: texts::lexical(&agent.card, skill),
            }
        };
        let mut skills: Vec<SkillDoc> = agent.card.skills.iter().map(&mut skill).collect();
        let examples: Vec<_> = taught::of(taught, &self.0).collect();
        let whitening = embedder.whitening();
        for (position, skill) in skills.iter_mut().enumerate() {
            if is_waiting {
                skill.vectors.clear();
            }
            let own = examples.iter().filter(|(at, _)| *at == position);
            taught::add(skill, own.map(|(_, example)| *example));
            if let Some(whitening) = &whitening {
                skill.vectors = whitening.skill(&skill.vectors);
            }
        }
        let availability = Arc::clone(self);
        let document = AgentDoc {
            agent: agent.name.as_str().into(),
            availability,
            skills,
        };
        Some((document, is_waiting))
    }
}

impl Availability for Copies {
    fn is_available(&self) -> bool {
        self.0.iter().any(|agent| agent.is_available())
    }
}
