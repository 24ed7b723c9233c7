//! The state of one routing request, and how each stage gathers its evidence.

use super::candidates::{FURTHER, RANKED, merge_successors};
use super::{Routing, RoutingInput};
use crate::model::vectors;
use crate::model::{Overrides, TrainedModel};
use crate::route_cache::{Flight, QuantizedVector, Served};
use kgents_directory::{Agent, Via};
use kgents_encoder::Embedding;
use kgents_engine::deciders::router::{Classified, Evidence, Named, Ruled, Rung, Similar, Vectors};
use kgents_types::Failure;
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
pub struct RoutingState {
    pub(super) asked: RoutingInput,
    pub(super) evidence: Evidence,
    /// What was learnt from the cards, as of when the question came.
    pub(super) learnt: Option<Arc<TrainedModel>>,
    pub(super) rejections: Arc<Overrides>,
    pub(super) words: Option<Words>,
    sentence: Option<kgents_directory::QueryEmbedding>,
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
    direction: Option<QuantizedVector>,
}

/// Whether a rung could be gathered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gathered {
    /// It is in the evidence.
    Done,
    /// It takes milliseconds, and may not now.
    Later,
}

impl RoutingState {
    pub(super) fn new(
        asked: RoutingInput,
        learnt: Option<Arc<TrainedModel>>,
        rejections: Arc<Overrides>,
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
    pub(super) fn direction(&self) -> Option<&QuantizedVector> {
        self.words.as_ref()?.direction.as_ref()
    }
}

impl Routing {
    /// Gathers one rung's evidence.
    pub(super) fn gather<'a>(
        &'a self,
        rung: Rung,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<Gathered, Failure> {
        match rung {
            Rung::Exact => match self.exact(state)? {
                Some(named) => state.evidence.exact = Some(named),
                None => return Ok(Gathered::Later),
            },
            Rung::Rule => state.evidence.rule = Some(self.rule(state)?),
            Rung::Conversation => state.evidence.conversation = Some(self.conversation(state)?),
            Rung::Cache => state.evidence.cache = Some(self.cache(state, flight)?),
            Rung::Similar => state.evidence.similar = Some(self.similar(state)?),
            Rung::Fallback => state.evidence.fallback = Some(self.fallback(state)?),
            Rung::Classifier => match self.current_classifier(state)? {
                Some(classified) => state.evidence.classifier = Some(classified),
                None => return Ok(Gathered::Later),
            },
            Rung::Search => match self.search(state)? {
                Some(found) => state.evidence.search = Some(found),
                None => return Ok(Gathered::Later),
            },
        }
        state.merge_with_holder();
        Ok(Gathered::Done)
    }

    /// Gathers at once what the router would ask for up to the cache, in its order, so that
    /// it need not be asked for each.
    pub(super) fn gather_quick<'a>(
        &'a self,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<(), Failure> {
        if state.evidence.rule.is_none() {
            self.gather(Rung::Rule, state, flight)?;
        }
        if state.asked.normal.is_empty() {
            return Ok(());
        }
        if state.evidence.exact.is_none()
            && self.gather(Rung::Exact, state, flight)? == Gathered::Later
        {
            return Ok(());
        }
        let is_named = !state.evidence.exact.as_ref().is_none_or(Vec::is_empty);
        if is_named || state.evidence.rule != Some(None) {
            return Ok(());
        }
        if state.evidence.conversation.is_none() {
            self.gather(Rung::Conversation, state, flight)?;
        }
        if state.evidence.cache.is_none() {
            self.gather(Rung::Cache, state, flight)?;
        }
        Ok(())
    }

    /// Gathers every rung, for an explanation.
    pub(super) fn gather_all(&self, state: &mut RoutingState) -> Result<(), Failure> {
        for rung in RUNGS {
            // Dropped at once: an explanation is not remembered.
            self.gather(rung, state, &mut None)?;
        }
        Ok(())
    }

    /// Whom the words name; none where that would take long, and may not.
    fn exact(&self, state: &mut RoutingState) -> Result<Option<Vec<Named>>, Failure> {
        let directory = Arc::clone(&state.asked.directory);
        let Some(found) = self.named_agents(state, &directory)? else {
            return Ok(None);
        };
        let asked = &state.asked;
        let agents: Vec<&Arc<Agent>> = found.iter().map(|(agent, _)| *agent).collect();
        let usable = self.usable(asked, &agents)?;
        let eligible = self.eligible(state, &agents)?;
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
        merge_successors(&directory, &mut kept, |a, b| is_name(b).cmp(&is_name(a)));
        let kept = kept.into_iter().map(|(agent, via)| named(agent, via));
        let mut all: Vec<Named> = kept.collect();
        all.extend(self.settled_by_words(state)?);
        Ok(Some(all))
    }

    /// The agent that operators' files, or else whoever asks, give these very words to, if
    /// the caller may be led there.
    fn settled_by_words(&self, state: &RoutingState) -> Result<Option<Named>, Failure> {
        let asked = &state.asked;
        let said = &state.rejections;
        let (name, via) = match said.settled(&asked.normal) {
            Some(name) => (Some(name), Via::Example),
            None => (self.own(state), Via::Feedback),
        };
        let Some(agent) = name.and_then(|name| asked.directory.agent(name)) else {
            return Ok(None);
        };
        let eligible = self.eligible(state, &[agent])?;
        Ok(eligible.contains(&true).then(|| named(agent, via)))
    }

    /// The agent that the caller gave these very words to. An operator's rule goes before
    /// that. A follow-up's words mean something else in each conversation, so there it
    /// counts only against the agent that was said to be wrong.
    fn own<'a>(&self, state: &'a RoutingState) -> Option<&'a str> {
        let asked = &state.asked;
        let own = state.rejections.own(&asked.normal, asked.who.svid())?;
        let is_wrong = |holder: String| own.instead_of.as_deref() == Some(&*holder);
        let is_meant = asked.context.is_none() || self.holder(asked).is_some_and(is_wrong);
        let is_meant = is_meant && asked.rule.is_none();
        own.agent.as_deref().filter(|_| is_meant)
    }

    /// Where a rule leads it, if the caller may go there; no feedback undoes it.
    fn rule(&self, state: &RoutingState) -> Result<Option<Ruled>, Failure> {
        let asked = &state.asked;
        let Some((rule, agent)) = &asked.rule else {
            return Ok(None);
        };
        let Some(agent) = asked.directory.agent(agent) else {
            return Ok(None);
        };
        let refuted = state.rejections.by_files(&asked.normal);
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
        state: &mut RoutingState,
    ) -> Result<Option<Option<Classified>>, Failure> {
        let Some(learnt) = state.learnt.clone() else {
            return Ok(Some(None));
        };
        let is_with_sentences = learnt.model.tables.sentences.is_some();
        if is_with_sentences && !state.may_block {
            return Ok(None);
        }
        let vectors = self.vectors(state, &learnt);
        let mut limit = RANKED;
        let ranked = loop {
            let ranked = match learnt.router.rank(&vectors, limit) {
                Ok(ranked) => self.among(state, &learnt, ranked, limit)?,
                Err(error) => return Ok(Some(self.not_judged(state, &error))),
            };
            match ranked {
                Some(ranked) => break ranked,
                None if state.may_block => limit = limit.saturating_mul(FURTHER as u32),
                None => return Ok(None),
            }
        };
        match learnt.router.judge(&vectors, &ranked) {
            Ok(classified) => Ok(Some(classified)),
            Err(error) => Ok(Some(self.not_judged(state, &error))),
        }
    }

    /// The question in the static encoder.
    pub(super) fn in_words<'a>(
        &self,
        state: &'a mut RoutingState,
        learnt: &TrainedModel,
    ) -> &'a mut Words {
        let text = &state.asked.text;
        state.words.get_or_insert_with(|| {
            let vectors = vectors(learnt.model.vectors(text, None));
            let direction = QuantizedVector::of(&vectors.words);
            Words { vectors, direction }
        })
    }

    /// The probability, by the words alone, that it goes where a similar text went.
    pub(super) fn share(&self, state: &mut RoutingState, similar: &Similar) -> f32 {
        let Some((learnt, words)) = state.learnt.as_ref().zip(state.words.as_ref()) else {
            return 0.0;
        };
        let agent = (&*similar.agent, &*similar.cluster);
        let share = learnt.router.share(&words.vectors, agent);
        share.unwrap_or_else(|error| {
            self.not_judged(state, &error);
            0.0
        })
    }

    /// The question in all encoders that the model has a say of.
    pub(super) fn vectors(&self, state: &mut RoutingState, learnt: &TrainedModel) -> Vectors {
        let mut vectors = self.in_words(state, learnt).vectors.clone();
        if learnt.model.tables.sentences.is_some() {
            let sentence = self.sentence(state);
            vectors.sentence = sentence.map(|vector| vector.values().to_vec());
        }
        vectors
    }

    /// The search still decides when the model does not.
    fn not_judged(
        &self,
        state: &mut RoutingState,
        error: &kgents_engine::Error,
    ) -> Option<Classified> {
        tracing::warn!(code = error.code(), %error, "classifier query failed");
        state.degraded = Some("what was learnt from the cards could not be asked");
        None
    }

    /// The question's vector in the sentence encoder, which is asked once.
    pub(super) fn sentence(&self, state: &mut RoutingState) -> Option<Embedding> {
        let encode = || self.embeddings.of(&state.asked, &*self.parts.evidence);
        let sentence = state.sentence.get_or_insert_with(encode);
        state.degraded = state.degraded.or(sentence.degraded);
        sentence.vector.clone()
    }

    fn fallback(&self, state: &RoutingState) -> Result<Option<String>, Failure> {
        let asked = &state.asked;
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
