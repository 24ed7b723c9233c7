//! The routing pipeline: gathers the evidence that the router asks for, stage by stage. It
//! omits every candidate that the caller may not list, be routed to and invoke.
//!
//! `state` holds the state of one request, `eligibility` filters the candidates, and
//! `routed` builds the result. `steering` may then replace its agent by an equivalent one.

mod authz_cache;
mod cache_lookup;
mod candidates;
mod conversation;
mod copies;
mod eligibility;
mod embedding_cache;
mod excerpt;
mod explain;
mod fast_path;
mod files;
pub mod history_record;
mod history_writer;
mod language;
mod locality;
mod lookup;
mod memories;
mod mentions;
mod method;
mod outage;
mod overlaps;
mod port;
mod redaction;
mod routed;
mod skill;
mod stale_model;
mod state;
mod steering;
mod weighing;

pub use candidates::CANDIDATES;
pub use eligibility::NEEDED;
pub use explain::Explanation;
pub use history_writer::HistoryConfig;
pub use locality::Locality;
pub use lookup::Scored;
pub use method::method_name;
pub use redaction::NamedSkill;
pub use routed::{Routed, ShownDecision};
pub use state::RoutingState;

use crate::model::{ModelSource, TrainedModel};
use crate::route_cache::{Flight, Key, RouteCache, Scope, ScopeInputs};
use authz_cache::AuthzCaches;
use embedding_cache::EmbeddingCache;
use kgents_directory::{Agent, Directory, Via};
use kgents_engine::Router;
use kgents_engine::deciders::router::{Context, Decision, Evidence, Memory, Question, Rung, Step};
use kgents_ports as ports;
use kgents_ports::Policy;
use kgents_ports::RouteRequest;
use kgents_ports::ownership::Holder;
use kgents_ports::principal::Principal;
use kgents_search::words::{clean_query, normalise};
use kgents_types::{Failure, FailureKind};
use memories::{ConversationKey, Memories};
use smol_str::SmolStr;
use state::{GatherResult, named, no_context, no_evidence};
use std::sync::Arc;

/// Maximum number of router calls per decision: one per stage, and one for the result.
const STEPS_MAX: usize = 9;

/// Capacity of the cache of decisions by name. Each takes about 200 bytes.
const NAME_CACHE_ENTRIES: usize = 4_096;

/// A routing request, with the snapshot of the mesh that it is decided in.
#[derive(Clone)]
pub struct RoutingInput {
    principal: Principal,
    /// The text after [`clean_query`]. A display name of several words is replaced by `normalised`, and a
    /// request with pasted text by the request alone.
    text: String,
    /// The text after [`normalise`].
    normalised: String,
    /// Whether the request names a conversation.
    has_context: bool,
    /// The agent that last answered in that conversation.
    holder: Option<Holder>,
    conversation: Option<ConversationKey>,
    /// What the router remembers of that conversation.
    memory: Option<Memory>,
    /// The name and target agent of a rule that matched the request.
    rule: Option<(String, String)>,
    explain: bool,
    directory: Arc<Directory>,
    scope: Scope,
    /// The cache key; `None` if the request is not cacheable.
    key: Option<Key>,
    /// The confidence threshold: the mesh's, unless an evaluation overrides it.
    accept: f32,
    /// See [`RouteRequest::event`].
    event: String,
    /// An agent to exclude, to find out where the request would go without it.
    without: Option<String>,
    /// See [`RouteRequest::files`].
    files: Vec<String>,
    /// Whether the agents are only to be listed. Failed ones and all remote twins are then eligible.
    is_lookup: bool,
    /// Whether a training is pending, and the model lacks some of the directory's cards.
    is_model_stale: bool,
}

/// The dependencies and settings of [`Routing`].
pub struct Parts {
    /// The router decider.
    pub router: Router,
    /// Supplies the agents, their embeddings and the conversations.
    pub catalog: Arc<dyn ports::Catalog>,
    /// Authorizes each candidate.
    pub policy: Arc<dyn Policy>,
    /// Supplies the trained classifier and the feedback.
    pub model: Arc<dyn ModelSource>,
    /// The route cache.
    pub decisions: Arc<RouteCache>,
    /// The mesh's SPIFFE trust domain.
    pub trust_domain: String,
    /// This cluster's name.
    pub cluster: String,
    /// Smallest probability, 0.0 to 1.0, at which an agent is accepted.
    pub accept: f32,
}

/// Routes questions.
pub struct Routing {
    parts: Parts,
    /// Caches decisions by registry revision and agent name. The router is deterministic, and most
    /// calls name their agent.
    named: quick_cache::sync::Cache<(u64, SmolStr), Arc<Decision>>,
    embeddings: EmbeddingCache,
    memories: Memories,
    authz_caches: AuthzCaches,
    history: Option<HistoryConfig>,
    locality: Locality,
    steering: Arc<ports::steering::Steering>,
}

impl Routing {
    /// Creates a pipeline without history or a locality preference.
    pub fn new(parts: Parts) -> Self {
        Self {
            parts,
            named: quick_cache::sync::Cache::new(NAME_CACHE_ENTRIES),
            embeddings: EmbeddingCache::default(),
            memories: Memories::default(),
            authz_caches: AuthzCaches::default(),
            history: None,
            locality: Locality::default(),
            steering: Arc::default(),
        }
    }

    /// Forgets all cached questions, with their embeddings and decisions. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when the shared cache cannot be cleared.
    pub fn clear_caches(&self) -> Result<(), Failure> {
        self.embeddings.clear();
        self.memories.clear();
        self.parts.decisions.clear().map_err(|why| {
            let message = format!("cannot clear the shared route cache: {why}");
            Failure::new(FailureKind::Unavailable, message)
                .hint("check that Redis is up, and permits SCAN and DEL")
        })
    }

    /// Snapshots the mesh for a request, and returns the request's initial state.
    pub fn ask(&self, principal: &Principal, request: &RouteRequest<'_>) -> RoutingState {
        let parts = &self.parts;
        let directory = parts.catalog.directory();
        let feedback_digest = parts.model.feedback_digest();
        // Order matters: if no training is pending here, the model read next reflects the directory
        // and the feedback read above.
        let is_settled = parts.model.is_settled();
        let trained = parts.model.trained_model();
        let version = trained
            .as_deref()
            .map(|trained| trained.version(is_settled));
        let scope = self.scope(principal, &feedback_digest, version.as_deref());
        let text = clean_query(&excerpt::both_ends(request.text));
        let conversation = conversation::key(principal, request.context);
        let holder = self.holder(conversation.as_ref());
        let degraded = holder.as_ref().err().map(|_| conversation::UNREADABLE);
        let holder = holder.unwrap_or_default();
        let agent = holder.as_ref().map(|holder| holder.agent.as_str());
        let memory = conversation
            .as_ref()
            .and_then(|key| self.memories.of(key, agent));
        let is_cacheable = request.without.is_none() && request.files.is_empty();
        let key = Key::new(scope, &text).filter(|_| is_cacheable);
        let known = key.as_ref().map(|key| key.text().to_owned());
        let lacks_cards = |trained: &TrainedModel| !trained.covers(directory.revision);
        let is_model_stale = !is_settled && trained.as_deref().is_some_and(lacks_cards);
        let input = RoutingInput {
            principal: principal.clone(),
            normalised: known.unwrap_or_else(|| normalise(&text)),
            text,
            has_context: request.context.is_some(),
            holder,
            conversation,
            memory,
            rule: request
                .rule
                .map(|rule| (rule.name.to_owned(), rule.agent.to_owned())),
            explain: request.explain,
            key,
            directory,
            scope,
            accept: parts.accept,
            event: request.event.to_owned(),
            without: request.without.map(str::to_owned),
            files: request.files.to_vec(),
            is_lookup: false,
            is_model_stale,
        };
        let mut state = RoutingState::new(input, trained, parts.model.rejections());
        state.degraded = degraded;
        state
    }

    /// Computes the cache scope: all inputs except the question and the registry.
    fn scope(
        &self,
        principal: &Principal,
        feedback_digest: &[u8; 32],
        model: Option<&str>,
    ) -> Scope {
        let parts = &self.parts;
        let router = parts.router.replaceable().replacement_digest();
        Scope::of(&ScopeInputs {
            router: router.map(|digest| digest.0),
            trust_domain: &parts.trust_domain,
            cluster: &parts.cluster,
            who: principal.policy_key(),
            policies: parts.policy.digest(),
            thresholds: &[parts.accept],
            encoder: parts.catalog.encoder(),
            feedback_digest,
            model,
        })
    }

    /// Decides without blocking if it can: by name, cache, static classifier or lexical search.
    /// Returns `None` if [`Routing::decide`] is needed.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn try_decide(&self, state: &mut RoutingState) -> Result<Option<Routed>, Failure> {
        if state.input.explain {
            return Ok(None);
        }
        state.may_block = false;
        self.run(state)
    }

    /// Decides a request. May block for milliseconds on the encoder.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn decide(&self, state: &mut RoutingState) -> Result<Routed, Failure> {
        state.may_block = true;
        // Look up the cache again, now waiting for identical requests and the shared store.
        state.evidence.cache = None;
        if state.input.explain {
            self.gather_all(state)?;
        }
        let routed = self.run(state)?;
        routed.ok_or_else(undecided)
    }

    /// Decides at the threshold `accept`, bypassing the cache. The evidence stays in `state`, so
    /// further thresholds are cheap. Blocks like [`Routing::decide`].
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn decide_at(&self, state: &mut RoutingState, accept: f32) -> Result<Routed, Failure> {
        state.may_block = true;
        state.input.accept = accept;
        state.input.key = None;
        state.evidence.cache = None;
        state.evidence.similar = None;
        let routed = self.run(state)?;
        routed.ok_or_else(undecided)
    }

    /// Routes to an agent by name. Does not check that the caller may see or call it.
    ///
    /// # Errors
    /// `UnknownAgent`; `Unavailable` when the decider fails.
    pub fn named(&self, name: &str) -> Result<(Arc<Agent>, Arc<Decision>), Failure> {
        let directory = self.parts.catalog.directory();
        let Some(agent) = directory.agent(name) else {
            return Err(kgents_directory::unknown(name));
        };
        let key = (directory.revision, SmolStr::new(name));
        if let Some(decision) = self.named.get(&key) {
            return Ok((Arc::clone(agent), decision));
        }
        let question = Question {
            text: String::new(),
            target: Some(name.to_owned()),
            accept: self.parts.accept,
        };
        let evidence = Evidence {
            exact: Some(vec![named(agent, Via::Name)]),
            ..no_evidence()
        };
        match self.step(&question, &evidence, &no_context())? {
            Step::Decided(decision) if decision.agent.as_deref() == Some(name) => {
                let decision = Arc::new(decision);
                self.named.insert(key, Arc::clone(&decision));
                Ok((Arc::clone(agent), decision))
            }
            Step::Decided(_) | Step::Need(_) => Err(kgents_directory::unknown(name)),
        }
    }

    /// Runs the stages until the router decides. Returns `None` if a stage would block and blocking
    /// is not allowed.
    fn run(&self, state: &mut RoutingState) -> Result<Option<Routed>, Failure> {
        let mut flight: Option<Flight<'_>> = None;
        let Some(decision) = self.conclude(state, &mut flight)? else {
            return Ok(None);
        };
        self.localized(decision, state, flight).map(Some)
    }

    /// Returns the router's decision, as if all agents were in one cluster.
    fn conclude<'a>(
        &'a self,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<Option<Decision>, Failure> {
        match self.cascade(state, flight)? {
            Some(decision) if self.is_captured_by_language(state, &decision)? => {
                state.mark_foreign();
                if state.input.explain {
                    self.gather_all(state)?;
                }
                self.cascade(state, flight)
            }
            decision => Ok(decision),
        }
    }

    fn cascade<'a>(
        &'a self,
        state: &mut RoutingState,
        flight: &mut Option<Flight<'a>>,
    ) -> Result<Option<Decision>, Failure> {
        self.gather_quick(state, flight)?;
        let is_uncached = state.evidence.cache == Some(None);
        if is_uncached && self.find_request(state)? == GatherResult::Later {
            return Ok(None);
        }
        let mut question = self.question(state);
        let mut next = None;
        if is_uncached && state.evidence.classifier.is_none() {
            next = match self.fast_path(&question, state)? {
                Some(Step::Decided(decision)) => return Ok(Some(decision)),
                Some(Step::Need(stage)) => Some(stage),
                None => (state.evidence.similar == Some(None)).then_some(Rung::Classifier),
            };
        }
        for _ in 0..STEPS_MAX {
            if let Some(stage) = next {
                if self.gather(stage, state, flight)? == GatherResult::Later {
                    return Ok(None);
                }
                // Only the fallback can follow the search. Gathering it now is cheaper than having the
                // router score all candidates twice.
                if stage == Rung::Search && state.evidence.fallback.is_none() {
                    self.gather(Rung::Fallback, state, flight)?;
                }
                // A stage may have narrowed the text to the request.
                question.text.clone_from(&state.input.text);
            }
            let router = &self.parts.router;
            let turn = state.turn.as_ref();
            let outcome = router.decide_turn(&question, &state.evidence, &state.context, turn);
            let outcome = outcome.map_err(router_failed)?;
            state.ambiguous = outcome.ambiguous;
            match outcome.step {
                Step::Decided(decision) => return Ok(Some(decision)),
                Step::Need(stage) => next = Some(stage),
            }
        }
        Err(undecided())
    }

    fn question(&self, state: &RoutingState) -> Question {
        Question {
            text: state.input.text.clone(),
            target: None,
            accept: state.input.accept,
        }
    }

    fn step(
        &self,
        question: &Question,
        evidence: &Evidence,
        context: &Context,
    ) -> Result<Step, Failure> {
        let outcome = self
            .parts
            .router
            .decide_in_context(question, evidence, context);
        Ok(outcome.map_err(router_failed)?.step)
    }

    /// Decides with all of the state's evidence, including the conversation's memory.
    fn step_in_conversation(
        &self,
        question: &Question,
        state: &RoutingState,
    ) -> Result<Step, Failure> {
        let router = &self.parts.router;
        let turn = state.turn.as_ref();
        let outcome = router.decide_turn(question, &state.evidence, &state.context, turn);
        Ok(outcome.map_err(router_failed)?.step)
    }
}

fn router_failed(error: kgents_engine::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "the router decider failed");
    Failure::new(
        FailureKind::Unavailable,
        error.for_caller("the router is temporarily unavailable"),
    )
    .hint(error.hint("try again"))
}

fn undecided() -> Failure {
    tracing::error!("the router requested the same evidence twice");
    Failure::new(FailureKind::Internal, "the router did not reach a decision")
}
