//! The state of one routing request, and how each stage gathers its evidence.

use super::candidates::{LIMIT_GROWTH, RANKED, merge_successors};
use super::copies::substitute;
use super::{Routing, RoutingInput};
use crate::model::vectors;
use crate::model::{Overrides, TrainedModel};
use crate::route_cache::{CacheHit, Flight, QuantizedVector};
use kgents_directory::{Agent, Readability, Via};
use kgents_encoder::Embedding;
use kgents_engine::deciders::router::{
    Classified, Context, Decision, Evidence, Method, Named, Ruled, Rung, Similar, Turn, Vectors,
};
use kgents_types::Failure;
use std::sync::{Arc, OnceLock};

/// All stages, in the router's order.
pub(super) const STAGES: [Rung; 8] = [
    Rung::Exact,
    Rung::Rule,
    Rung::Conversation,
    Rung::Cache,
    Rung::Similar,
    Rung::Classifier,
    Rung::Search,
    Rung::Fallback,
];

/// A routing request with the evidence gathered so far.
pub struct RoutingState {
    pub(super) input: RoutingInput,
    pub(super) evidence: Evidence,
    pub(super) context: Context,
    /// The request as a turn of its conversation, once the search has run.
    pub(super) turn: Option<Turn>,
    /// The agents that the latest decision found the request ambiguous between.
    pub(super) ambiguous: Vec<String>,
    /// Whether [`Routing::find_request`] has run.
    pub(super) is_request_found: bool,
    /// The text before it was narrowed to the request.
    pub(super) whole: Option<String>,
    pub(super) readability: OnceLock<Readability>,
    /// The copies that answer for routes of the classifier, by the name of the route's agent.
    pub(super) stand_ins: Vec<(String, Arc<Agent>)>,
    /// The model as of the start of the request.
    pub(super) trained: Option<Arc<TrainedModel>>,
    pub(super) overrides: Arc<Overrides>,
    pub(super) words: Option<Words>,
    sentence: Option<kgents_directory::QueryEmbedding>,
    /// The cache hit behind `evidence.cache`.
    pub(super) remembered: Option<CacheHit>,
    /// Why the decision has less evidence than usual.
    pub(super) degraded: Option<&'static str>,
    /// See [`Routing::failing`].
    pub(super) failing: Option<String>,
    /// Whether stages that take milliseconds may run.
    pub(super) may_block: bool,
}

/// The question's vectors from the static encoder.
pub(super) struct Words {
    pub(super) vectors: Vectors,
    /// The vector for the similarity index; `None` without a known word.
    direction: Option<QuantizedVector>,
}

/// The result of gathering a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GatherResult {
    /// The evidence is in the state.
    Done,
    /// The stage would block, and blocking is not allowed.
    Later,
}

impl RoutingState {
    pub(super) fn new(
        input: RoutingInput,
        trained: Option<Arc<TrainedModel>>,
        overrides: Arc<Overrides>,
    ) -> Self {
        Self {
            context: Context {
                has_asked: input.holder.as_ref().is_some_and(|holder| holder.has_asked),
                ..no_context()
            },
            input,
            evidence: no_evidence(),
            turn: None,
            ambiguous: Vec::new(),
            is_request_found: false,
            whole: None,
            readability: OnceLock::new(),
            stand_ins: Vec::new(),
            trained,
            overrides,
            words: None,
            sentence: None,
            remembered: None,
            degraded: None,
            failing: None,
            may_block: false,
        }
    }

    /// Takes over the text and the embeddings of a state that has routed a part of this text, or all.
    pub(super) fn narrow_to(&mut self, request: Self) {
        self.whole = Some(std::mem::replace(&mut self.input.text, request.input.text));
        self.words = request.words;
        self.sentence = request.sentence;
        self.readability = request.readability;
        self.is_request_found = true;
        // Texts with the same paste look alike, whatever they ask.
        self.evidence.similar = Some(None);
    }

    /// Marks the text as not English, and forgets what the encoders made of it.
    pub(super) fn mark_foreign(&mut self) {
        self.readability = Readability::Foreign.into();
        self.evidence.classifier = None;
        self.evidence.search = None;
        self.sentence = None;
        self.failing = None;
    }

    /// The stages that ran for `decision`, in the router's order.
    pub(super) fn stages_run(&self, decision: &Decision) -> Vec<Rung> {
        let evidence = &self.evidence;
        let has_run = |stage: &Rung| match stage {
            Rung::Exact => evidence.exact.is_some(),
            Rung::Rule => evidence.rule.is_some(),
            Rung::Conversation => evidence.conversation.is_some(),
            Rung::Cache => evidence.cache.is_some(),
            Rung::Similar => evidence.similar.is_some(),
            // The fast path leaves no evidence when it decides.
            Rung::Classifier => {
                evidence.classifier.is_some() || decision.method == Method::Classifier
            }
            Rung::Search => evidence.search.is_some(),
            Rung::Fallback => evidence.fallback.is_some(),
        };
        STAGES.into_iter().filter(has_run).collect()
    }

    /// Whether the sentence encoder was asked, and failed.
    pub(super) fn is_encoder_failing(&self) -> bool {
        self.sentence.as_ref().is_some_and(|s| s.degraded.is_some())
    }

    /// Whether routing was purely lexical, with no model or sentence vector.
    pub(super) fn is_lexical_only(&self) -> bool {
        self.trained.is_none() && self.sentence.as_ref().is_none_or(|s| s.vector.is_none())
    }

    /// Whether the sentence encoder gave a vector.
    pub(super) fn has_sentence(&self) -> bool {
        self.sentence.as_ref().is_some_and(|s| s.vector.is_some())
    }

    /// The question's vector for the similarity index.
    pub(super) fn direction(&self) -> Option<&QuantizedVector> {
        self.words.as_ref()?.direction.as_ref()
    }
}

impl Routing {
    /// Gathers one stage's evidence.
    pub(super) fn gather<'a>(
        &'a self,
        stage: Rung,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<GatherResult, Failure> {
        let is_scoring = matches!(stage, Rung::Similar | Rung::Classifier | Rung::Search);
        if is_scoring && self.find_request(state)? == GatherResult::Later {
            return Ok(GatherResult::Later);
        }
        match stage {
            Rung::Exact => match self.exact(state)? {
                Some(named) => state.evidence.exact = Some(named),
                None => return Ok(GatherResult::Later),
            },
            Rung::Rule => state.evidence.rule = Some(self.rule(state)?),
            Rung::Conversation => state.evidence.conversation = Some(self.conversation(state)?),
            Rung::Cache => state.evidence.cache = Some(self.cache(state, flight)?),
            Rung::Similar => state.evidence.similar = Some(self.similar(state)?),
            Rung::Fallback => state.evidence.fallback = Some(self.fallback(state)?),
            Rung::Classifier => match self.current_classifier(state)? {
                Some(classified) => state.evidence.classifier = Some(classified),
                None => return Ok(GatherResult::Later),
            },
            Rung::Search => match self.search(state)? {
                Some(found) => {
                    state.turn = self.turn(state)?;
                    state.evidence.search = Some(found);
                }
                None => return Ok(GatherResult::Later),
            },
        }
        state.merge_with_holder();
        Ok(GatherResult::Done)
    }

    /// Gathers the stages up to the cache in the router's order, which saves a router call for each.
    pub(super) fn gather_quick<'a>(
        &'a self,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<(), Failure> {
        if state.evidence.rule.is_none() {
            self.gather(Rung::Rule, state, flight)?;
        }
        if state.input.normalised.is_empty() {
            return Ok(());
        }
        if state.evidence.exact.is_none()
            && self.gather(Rung::Exact, state, flight)? == GatherResult::Later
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

    /// Gathers every stage, for an explanation.
    pub(super) fn gather_all(&self, state: &mut RoutingState) -> Result<(), Failure> {
        for stage in STAGES {
            // An explanation is not cached, so any flight is dropped.
            self.gather(stage, state, &mut None)?;
        }
        Ok(())
    }

    /// Gathers the exact matches. Returns `None` if that would block and blocking is not allowed.
    fn exact(&self, state: &mut RoutingState) -> Result<Option<Vec<Named>>, Failure> {
        let directory = Arc::clone(&state.input.directory);
        let Some(found) = self.named_agents(state, &directory)? else {
            return Ok(None);
        };
        let input = &state.input;
        let agents: Vec<&Arc<Agent>> = found.iter().map(|(agent, _)| *agent).collect();
        let usable = self.usable(input, &agents)?;
        let eligible = self.eligible(state, &agents)?;
        // An agent's own name always wins. Names from its card can be overridden by feedback.
        let is_name = |via: &Via| *via == Via::Name;
        let judged = found.into_iter().zip(usable.into_iter().zip(eligible));
        let kept = judged.filter(|((_, via), (usable, fits))| match via {
            Via::Name => *usable,
            Via::Alias => *usable && *fits,
            _ => *fits,
        });
        let mut kept: Vec<(&Arc<Agent>, Via)> = kept.map(|(found, _)| found).collect();
        // A display name or skill id means a local agent if it can, and one of its copies.
        let is_local = |(agent, _): &(&Arc<Agent>, Via)| !agent.is_remote();
        let has_local = kept.iter().any(is_local);
        kept.retain(|named| !has_local || is_local(named) || is_name(&named.1));
        if !kept.iter().any(|(_, via)| is_name(via)) {
            self.merge_copies(state, &mut kept)?;
        }
        // An agent and its successor that share a skill count as one match.
        merge_successors(&directory, &mut kept, |a, b| is_name(b).cmp(&is_name(a)));
        let kept = kept.into_iter().map(|(agent, via)| named(agent, via));
        let mut all: Vec<Named> = kept.collect();
        all.extend(self.assigned_agent(state)?);
        Ok(Some(all))
    }

    /// Returns the eligible agent that this exact text is assigned to, by an operator's example file
    /// or else by the caller's own feedback.
    fn assigned_agent(&self, state: &RoutingState) -> Result<Option<Named>, Failure> {
        let input = &state.input;
        let overrides = &state.overrides;
        let (name, via) = match overrides.settled(&input.normalised) {
            Some(name) => (Some(name), Via::Example),
            None => (self.own_assignment(state), Via::Feedback),
        };
        let Some(agent) = name.and_then(|name| input.directory.agent(name)) else {
            return Ok(None);
        };
        let eligible = self.eligible(state, &[agent])?;
        Ok(eligible.contains(&true).then(|| named(agent, via)))
    }

    /// Returns the agent that the caller's own feedback assigned this text to, unless a rule matched.
    /// A follow-up means something different in each conversation. So within a conversation, the
    /// feedback applies only if it marked that conversation's agent as wrong.
    fn own_assignment<'a>(&self, state: &'a RoutingState) -> Option<&'a str> {
        let input = &state.input;
        let own = state
            .overrides
            .own(&input.normalised, input.principal.svid())?;
        let is_wrong = |holder: &str| own.instead_of.as_deref() == Some(holder);
        let applies = !input.has_context || input.holder_name().is_some_and(is_wrong);
        let applies = applies && input.rule.is_none();
        own.agent.as_deref().filter(|_| applies)
    }

    /// Returns the rule's target, if it is eligible. Neither feedback nor a file overrides a rule.
    fn rule(&self, state: &RoutingState) -> Result<Option<Ruled>, Failure> {
        let input = &state.input;
        let Some((rule, agent)) = &input.rule else {
            return Ok(None);
        };
        let Some(agent) = input.directory.agent(agent) else {
            return Ok(None);
        };
        let refuted = state.overrides.by_files(&input.normalised);
        let eligible = self.eligible_for_text(input, refuted, &[agent])?;
        Ok(eligible.contains(&true).then(|| Ruled {
            agent: agent.name.clone(),
            cluster: agent.cluster.to_string(),
            rule: rule.clone(),
        }))
    }

    /// Classifies the request among the eligible agents. Returns `None` if that would block and
    /// blocking is not allowed.
    pub(super) fn classifier(
        &self,
        state: &mut RoutingState,
    ) -> Result<Option<Option<Classified>>, Failure> {
        let Some(trained) = state.trained.clone() else {
            return Ok(Some(None));
        };
        let is_with_sentences = trained.model.tables.sentences.is_some();
        if is_with_sentences && !state.may_block {
            return Ok(None);
        }
        let vectors = self.vectors(state, &trained);
        // The static encoder reads only English.
        if vectors.sentence.is_none() && state.readability() == Readability::Foreign {
            return Ok(Some(None));
        }
        let mut limit = RANKED;
        let ranked = loop {
            let ranked = match trained.router.rank(&vectors, limit) {
                Ok(ranked) => self.among(state, &trained, ranked, limit)?,
                Err(error) => return Ok(Some(self.classifier_failed(state, &error))),
            };
            match ranked {
                Some(ranked) => break ranked,
                None if state.may_block => limit = limit.saturating_mul(LIMIT_GROWTH as u32),
                None => return Ok(None),
            }
        };
        match trained.router.judge(&vectors, &ranked) {
            Ok(mut classified) => {
                if let Some(classified) = &mut classified {
                    substitute(classified, &state.stand_ins);
                }
                Ok(Some(classified))
            }
            Err(error) => Ok(Some(self.classifier_failed(state, &error))),
        }
    }

    /// Encodes the question with the static encoder, once.
    pub(super) fn static_vectors<'a>(
        &self,
        state: &'a mut RoutingState,
        trained: &TrainedModel,
    ) -> &'a mut Words {
        let text = &state.input.text;
        state.words.get_or_insert_with(|| {
            let vectors = vectors(trained.model.vectors(text, None));
            let direction = QuantizedVector::of(&vectors.words);
            Words { vectors, direction }
        })
    }

    /// Returns the static classifier's probability that the question is for a similar text's agent.
    pub(super) fn share(&self, state: &mut RoutingState, similar: &Similar) -> f32 {
        let Some((trained, words)) = state.trained.as_ref().zip(state.words.as_ref()) else {
            return 0.0;
        };
        let agent = (&*similar.agent, &*similar.cluster);
        let share = trained.router.share(&words.vectors, agent);
        share.unwrap_or_else(|error| {
            self.classifier_failed(state, &error);
            0.0
        })
    }

    /// Encodes the question with every encoder that the model uses.
    pub(super) fn vectors(&self, state: &mut RoutingState, trained: &TrainedModel) -> Vectors {
        let mut vectors = self.static_vectors(state, trained).vectors.clone();
        if trained.model.tables.sentences.is_some() {
            let sentence = self.sentence(state);
            vectors.sentence = sentence.map(|vector| vector.values().to_vec());
        }
        vectors
    }

    /// Logs a classifier failure and marks the decision as degraded. The search can still decide.
    fn classifier_failed(
        &self,
        state: &mut RoutingState,
        error: &kgents_engine::Error,
    ) -> Option<Classified> {
        tracing::warn!(code = error.code(), %error, "classifier query failed");
        state.degraded = Some("the classifier is unavailable");
        None
    }

    /// Encodes the question with the sentence encoder, once, if that can read it.
    pub(super) fn sentence(&self, state: &mut RoutingState) -> Option<Embedding> {
        if self.is_unreadable(state) {
            return None;
        }
        let encode = || self.embeddings.of(&state.input, &*self.parts.catalog);
        let sentence = state.sentence.get_or_insert_with(encode);
        state.degraded = state.degraded.or(sentence.degraded);
        sentence.vector.clone()
    }

    fn fallback(&self, state: &RoutingState) -> Result<Option<String>, Failure> {
        let input = &state.input;
        let name = self.parts.catalog.fallback();
        let Some(agent) = name.and_then(|name| input.directory.agent(name)) else {
            return Ok(None);
        };
        // The fallback applies even if feedback excluded it for this text.
        let eligible = self.eligible_excluding(input, &[], &[agent])?;
        Ok(eligible.contains(&true).then(|| agent.name.clone()))
    }
}

pub(super) const fn no_evidence() -> Evidence {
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

pub(super) const fn no_context() -> Context {
    Context {
        has_asked: false,
        is_unreadable: false,
        overlaps: Vec::new(),
    }
}

pub(super) fn named(agent: &Agent, via: Via) -> Named {
    Named {
        agent: agent.name.clone(),
        cluster: agent.cluster.to_string(),
        via: via.name().to_owned(),
    }
}
