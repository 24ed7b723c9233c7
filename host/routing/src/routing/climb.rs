//! One question on its way up the ladder, and how each rung's evidence is gathered.

use super::candidates::{CANDIDATES, FURTHER, RANKED, unite};
use super::{Asked, Routing};
use crate::decisions::{Lead, Served, Steps};
use crate::model::vectors;
use crate::model::{Learnt, Rejections};
use kgents_directory::{Agent, Via};
use kgents_encoder::Embedding;
use kgents_engine::deciders::router::{Classified, Evidence, Named, Ruled, Rung, Similar, Vectors};
use kgents_types::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Every rung, in the order in which the router asks.
pub(super) const RUNGS: [Rung; 8] = [
    Rung::Exact,
    Rung::Rule,
    Rung::Conversation,
    Rung::Cache,
    Rung::Similar,
    Rung::Classifier,
    Rung::Search,
    Rung::Fallback,
];

/// A question with what was gathered for it so far.
pub struct Climb {
    pub(super) asked: Asked,
    pub(super) evidence: Evidence,
    /// What was learnt from the cards, as of when the question came.
    pub(super) learnt: Option<Arc<Learnt>>,
    pub(super) rejections: Arc<Rejections>,
    pub(super) words: Option<Words>,
    sentence: Option<kgents_directory::Asked>,
    /// What `evidence.cache` was made from.
    pub(super) remembered: Option<Served>,
    /// Why the answer rests on less than it should.
    pub(super) degraded: Option<&'static str>,
    /// See [`Routing::failing`].
    pub(super) failing: Option<String>,
    /// Whether evidence may be gathered that takes milliseconds.
    pub(super) may_block: bool,
}

/// The question in the static encoder.
pub(super) struct Words {
    pub(super) vectors: Vectors,
    /// By which it is compared with those decided before; none without a known word.
    direction: Option<Steps>,
}

/// Whether a rung could be gathered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gathered {
    /// It is in the evidence.
    Done,
    /// It takes milliseconds, and may not now.
    Later,
}

impl Climb {
    pub(super) fn new(
        asked: Asked,
        learnt: Option<Arc<Learnt>>,
        rejections: Arc<Rejections>,
    ) -> Self {
        Self {
            asked,
            evidence: nothing(),
            learnt,
            rejections,
            words: None,
            sentence: None,
            remembered: None,
            degraded: None,
            failing: None,
            may_block: false,
        }
    }

    /// Whether words alone, and no vector or model, can have led to a decision.
    pub(super) fn is_by_words_alone(&self) -> bool {
        self.learnt.is_none() && self.sentence.as_ref().is_none_or(|s| s.vector.is_none())
    }

    /// Whether the sentence encoder gave a vector.
    pub(super) fn has_sentence(&self) -> bool {
        self.sentence.as_ref().is_some_and(|s| s.vector.is_some())
    }

    /// The question's direction in the static encoder, for those alike to come.
    pub(super) fn direction(&self) -> Option<&Steps> {
        self.words.as_ref()?.direction.as_ref()
    }
}

impl Routing {
    /// Gathers one rung's evidence.
    pub(super) fn gather<'a>(
        &'a self,
        rung: Rung,
        climb: &mut Climb,
        lead: &mut Option<Lead<'a>>,
    ) -> Result<Gathered, Failure> {
        match rung {
            Rung::Exact => match self.exact(climb)? {
                Some(named) => climb.evidence.exact = Some(named),
                None => return Ok(Gathered::Later),
            },
            Rung::Rule => climb.evidence.rule = Some(self.rule(climb)?),
            Rung::Conversation => climb.evidence.conversation = Some(self.conversation(climb)?),
            Rung::Cache => climb.evidence.cache = Some(self.cache(climb, lead)?),
            Rung::Similar => climb.evidence.similar = Some(self.similar(climb)?),
            Rung::Fallback => climb.evidence.fallback = Some(self.fallback(climb)?),
            Rung::Classifier => match self.classifier(climb)? {
                Some(classified) => climb.evidence.classifier = Some(classified),
                None => return Ok(Gathered::Later),
            },
            Rung::Search => match self.search(climb)? {
                Some(found) => climb.evidence.search = Some(found),
                None => return Ok(Gathered::Later),
            },
        }
        climb.unite_with_holder();
        Ok(Gathered::Done)
    }

    /// Gathers at once what the router would ask for up to the cache, in its order, so that
    /// it need not be asked for each.
    pub(super) fn gather_quick<'a>(
        &'a self,
        climb: &mut Climb,
        lead: &mut Option<Lead<'a>>,
    ) -> Result<(), Failure> {
        if climb.evidence.rule.is_none() {
            self.gather(Rung::Rule, climb, lead)?;
        }
        if climb.asked.normal.is_empty() {
            return Ok(());
        }
        if climb.evidence.exact.is_none()
            && self.gather(Rung::Exact, climb, lead)? == Gathered::Later
        {
            return Ok(());
        }
        let is_named = !climb.evidence.exact.as_ref().is_none_or(Vec::is_empty);
        if is_named || climb.evidence.rule != Some(None) {
            return Ok(());
        }
        if climb.evidence.conversation.is_none() {
            self.gather(Rung::Conversation, climb, lead)?;
        }
        if climb.evidence.cache.is_none() {
            self.gather(Rung::Cache, climb, lead)?;
        }
        Ok(())
    }

    /// Gathers every rung, for an explanation.
    pub(super) fn gather_all(&self, climb: &mut Climb) -> Result<(), Failure> {
        for rung in RUNGS {
            // Dropped at once: an explanation is not remembered.
            self.gather(rung, climb, &mut None)?;
        }
        Ok(())
    }

    /// Whom the words name; none where that would take long, and may not.
    fn exact(&self, climb: &mut Climb) -> Result<Option<Vec<Named>>, Failure> {
        let directory = Arc::clone(&climb.asked.directory);
        let Some(found) = self.called(climb, &directory)? else {
            return Ok(None);
        };
        let asked = &climb.asked;
        let agents: Vec<&Arc<Agent>> = found.iter().map(|(agent, _)| *agent).collect();
        let usable = self.usable(asked, &agents)?;
        let eligible = self.eligible(climb, &agents)?;
        // Who says an agent's name wants that one. Other names are what its card says.
        let is_name = |via: &Via| *via == Via::Name;
        let judged = found.into_iter().zip(usable.into_iter().zip(eligible));
        let kept = judged.filter(|((_, via), (usable, fits))| match via {
            Via::Name => *usable,
            Via::Alias => *usable && *fits,
            _ => *fits,
        });
        let mut kept: Vec<(&Arc<Agent>, Via)> = kept.map(|(found, _)| found).collect();
        // An agent and its successor that share a skill are one, and not to be told apart.
        unite(&directory, &mut kept, |a, b| is_name(b).cmp(&is_name(a)));
        let kept = kept.into_iter().map(|(agent, via)| named(agent, via));
        let mut all: Vec<Named> = kept.collect();
        all.extend(self.settled_by_words(climb)?);
        Ok(Some(all))
    }

    /// The agent that operators' files, or else whoever asks, give these very words to, if
    /// the caller may be led there.
    fn settled_by_words(&self, climb: &Climb) -> Result<Option<Named>, Failure> {
        let asked = &climb.asked;
        let said = &climb.rejections;
        let (name, via) = match said.settled(&asked.normal) {
            Some(name) => (Some(name), Via::Example),
            None => (self.own(climb), Via::Feedback),
        };
        let Some(agent) = name.and_then(|name| asked.directory.agent(name)) else {
            return Ok(None);
        };
        let eligible = self.eligible(climb, &[agent])?;
        Ok(eligible.contains(&true).then(|| named(agent, via)))
    }

    /// The agent that the caller gave these very words to. An operator's rule goes before
    /// that. A follow-up's words mean something else in each conversation, so there it
    /// counts only against the agent that was said to be wrong.
    fn own<'a>(&self, climb: &'a Climb) -> Option<&'a str> {
        let asked = &climb.asked;
        let own = climb.rejections.own(&asked.normal, asked.who.svid())?;
        let is_wrong = |holder: String| own.instead_of.as_deref() == Some(&*holder);
        let is_meant = asked.context.is_none() || self.holder(asked).is_some_and(is_wrong);
        let is_meant = is_meant && asked.rule.is_none();
        own.agent.as_deref().filter(|_| is_meant)
    }

    /// Where a rule leads it, if the caller may go there; no feedback undoes it.
    fn rule(&self, climb: &Climb) -> Result<Option<Ruled>, Failure> {
        let asked = &climb.asked;
        let Some((rule, agent)) = &asked.rule else {
            return Ok(None);
        };
        let Some(agent) = asked.directory.agent(agent) else {
            return Ok(None);
        };
        let refuted = climb.rejections.by_files(&asked.normal);
        let eligible = self.eligible_but(asked, refuted, &[agent])?;
        Ok(eligible.contains(&true).then(|| Ruled {
            agent: agent.name.clone(),
            cluster: agent.cluster.to_string(),
            rule: rule.clone(),
        }))
    }

    /// What the model makes of it among the agents that the caller may be led to;
    /// none where that would take long, and may not.
    pub(super) fn classifier(
        &self,
        climb: &mut Climb,
    ) -> Result<Option<Option<Classified>>, Failure> {
        let Some(learnt) = climb.learnt.clone() else {
            return Ok(Some(None));
        };
        let is_with_sentences = learnt.model.tables.sentences.is_some();
        if is_with_sentences && !climb.may_block {
            return Ok(None);
        }
        let vectors = self.vectors(climb, &learnt);
        let mut limit = RANKED;
        let ranked = loop {
            let ranked = match learnt.router.rank(&vectors, limit) {
                Ok(ranked) => self.among(climb, &learnt, ranked, limit)?,
                Err(error) => return Ok(Some(self.not_judged(climb, &error))),
            };
            match ranked {
                Some(ranked) => break ranked,
                None if climb.may_block => limit = limit.saturating_mul(FURTHER as u32),
                None => return Ok(None),
            }
        };
        match learnt.router.judge(&vectors, &ranked) {
            Ok(classified) => Ok(Some(classified)),
            Err(error) => Ok(Some(self.not_judged(climb, &error))),
        }
    }

    /// The question in the static encoder.
    pub(super) fn in_words<'a>(&self, climb: &'a mut Climb, learnt: &Learnt) -> &'a mut Words {
        let text = &climb.asked.text;
        climb.words.get_or_insert_with(|| {
            let vectors = vectors(learnt.model.vectors(text, None));
            let direction = Steps::of(&vectors.words);
            Words { vectors, direction }
        })
    }

    /// The probability, by the words alone, that it goes where a similar text went.
    pub(super) fn share(&self, climb: &mut Climb, similar: &Similar) -> f32 {
        let Some((learnt, words)) = climb.learnt.as_ref().zip(climb.words.as_ref()) else {
            return 0.0;
        };
        let agent = (&*similar.agent, &*similar.cluster);
        let share = learnt.router.share(&words.vectors, agent);
        share.unwrap_or_else(|error| {
            self.not_judged(climb, &error);
            0.0
        })
    }

    /// The question in all encoders that the model has a say of.
    pub(super) fn vectors(&self, climb: &mut Climb, learnt: &Learnt) -> Vectors {
        let mut vectors = self.in_words(climb, learnt).vectors.clone();
        if learnt.model.tables.sentences.is_some() {
            let sentence = self.sentence(climb);
            vectors.sentence = sentence.map(|vector| vector.values().to_vec());
        }
        vectors
    }

    /// The search still decides when the model does not.
    fn not_judged(&self, climb: &mut Climb, error: &kgents_engine::Error) -> Option<Classified> {
        tracing::warn!(code = error.code(), %error, "what was learnt cannot be asked");
        climb.degraded = Some("what was learnt from the cards could not be asked");
        None
    }

    /// The question's vector in the sentence encoder, which is asked once.
    pub(super) fn sentence(&self, climb: &mut Climb) -> Option<Embedding> {
        let encode = || self.sentences.of(&climb.asked, &*self.parts.evidence);
        let sentence = climb.sentence.get_or_insert_with(encode);
        climb.degraded = climb.degraded.or(sentence.degraded);
        sentence.vector.clone()
    }

    /// Whoever could have been chosen if the caller might be led to them: whom the words
    /// name, who has the conversation, whom the search and the model put forward first,
    /// and the fallback.
    pub(super) fn near(&self, climb: &mut Climb) -> Result<Vec<Arc<Agent>>, Failure> {
        let sentence = self.sentence(climb);
        let directory = &climb.asked.directory;
        let found = climb.evidence.search.as_ref();
        let is_found = |agent: &Agent| {
            let candidates = found.iter().flat_map(|found| &found.candidates);
            candidates
                .map(|one| &one.agent)
                .any(|name| *name == agent.name)
        };
        let mut limit = CANDIDATES;
        let mut near: BTreeMap<String, Arc<Agent>> = loop {
            let hits = directory.search(&climb.asked.text, sentence.as_ref(), limit);
            // As far as the search went until it found somebody.
            if hits.len() < limit || hits.iter().any(|(agent, _)| is_found(agent)) {
                let agents = hits.into_iter().map(|(agent, _)| Arc::clone(agent));
                break agents.map(|agent| (agent.name.clone(), agent)).collect();
            }
            limit = limit.saturating_mul(FURTHER);
        };
        let holder = self.holder(&climb.asked);
        let fallback = self.parts.evidence.fallback();
        let named = holder.as_deref().into_iter().chain(fallback);
        let named = named.filter_map(|name| directory.agent(name));
        let exact = directory.exact(&climb.asked.normal).map(|(agent, _)| agent);
        near.extend(
            named
                .chain(exact)
                .map(|agent| (agent.name.clone(), Arc::clone(agent))),
        );
        if let Some((learnt, words)) = climb.learnt.as_ref().zip(climb.words.as_ref()) {
            let mut vectors = words.vectors.clone();
            vectors.sentence = sentence.map(|vector| vector.values().to_vec());
            let ranked = learnt.router.rank(&vectors, RANKED).unwrap_or_default();
            let routes = &learnt.model.tables.routes;
            let routes = ranked
                .iter()
                .filter_map(|one| routes.get(one.route as usize));
            let agents = routes.filter_map(|route| directory.agent(&route.agent));
            near.extend(agents.map(|agent| (agent.name.clone(), Arc::clone(agent))));
        }
        Ok(near.into_values().collect())
    }

    fn fallback(&self, climb: &Climb) -> Result<Option<String>, Failure> {
        let asked = &climb.asked;
        let name = self.parts.evidence.fallback();
        let Some(agent) = name.and_then(|name| asked.directory.agent(name)) else {
            return Ok(None);
        };
        // It takes what nobody does, also where it was refuted as the answer.
        let eligible = self.eligible_but(asked, &[], &[agent])?;
        Ok(eligible.contains(&true).then(|| agent.name.clone()))
    }
}

pub(super) const fn nothing() -> Evidence {
    Evidence {
        exact: None,
        rule: None,
        conversation: None,
        cache: None,
        similar: None,
        classifier: None,
        search: None,
        fallback: None,
    }
}

pub(super) fn named(agent: &Agent, via: Via) -> Named {
    Named {
        agent: agent.name.clone(),
        cluster: agent.cluster.to_string(),
        via: via.name().to_owned(),
    }
}
