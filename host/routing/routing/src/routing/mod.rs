//! The routing pipeline: gathers the evidence that the router asks for, stage by stage. It
//! omits every candidate that the caller may not list, be routed to and invoke.
//!
//! `pipeline` holds the state of one request, `eligibility` filters the candidates, and
//! `routed` builds the result.

mod authz_cache;
mod cache_lookup;
mod candidates;
mod conversation;
mod eligibility;
mod embedding_cache;
mod explain;
mod fast_path;
pub mod history_record;
mod history_writer;
mod locality;
mod outage;
mod pipeline;
mod port;
mod routed;
mod stale_model;

pub use candidates::CANDIDATES;
pub use eligibility::NEEDED;
pub use explain::Explanation;
pub use history_writer::HistoryConfig;
pub use locality::Locality;
pub use pipeline::RoutingState;
pub use routed::{Routed, ShownDecision, method_name};

use crate::model::{ModelSource, TrainedModel};
use crate::route_cache::{Flight, Key, RouteCache, Scope, ScopeInputs};
use authz_cache::AuthzCaches;
use embedding_cache::EmbeddingCache;
use kgents_directory::{Agent, Directory, Via};
use kgents_engine::Router;
use kgents_engine::deciders::router::{Decision, Evidence, Question, Rung, Step};
use kgents_exchange::ports;
use kgents_exchange::ports::Policy;
use kgents_exchange::ports::RouteRequest;
use kgents_exchange::principal::Principal;
use kgents_search::words::{normalise, tidy};
use kgents_types::{Failure, FailureKind};
use pipeline::{Gathered, named, nothing};
use std::sync::Arc;

/// Steps a decision may take: one for each rung and the last word.
const STEPS_MAX: usize = 9;

/// Names whose decision is kept; each some two hundred bytes.
const NAMED: usize = 4_096;

/// A question, with the view of the mesh in which it is decided.
pub struct RoutingInput {
    who: Principal,
    /// As [`tidy`] has them; a display name of several words as `normal`.
    text: String,
    /// As [`normalise`] has them.
    normal: String,
    context: Option<String>,
    /// Name of the rule that leads it somewhere, and where.
    rule: Option<(String, String)>,
    explain: bool,
    directory: Arc<Directory>,
    scope: Scope,
    /// None for words that are not remembered.
    key: Option<Key>,
    /// The threshold; the mesh's own, unless another is tried.
    accept: f32,
    /// As it came in [`RouteRequest::event`].
    event: String,
    /// An agent that it is not to be led to, to see what would come of it then.
    without: Option<String>,
    /// Whether it is decided among the agents of other clusters, and not this one's.
    is_remote: bool,
    /// Whether a training is pending, and the model lacks some of the directory's cards.
    is_model_stale: bool,
}

/// What routing is made of.
pub struct Parts {
    /// Decides.
    pub router: Router,
    /// Which agents there are, and who has which conversation.
    pub evidence: Arc<dyn ports::Catalog>,
    /// May they?
    pub policy: Arc<dyn Policy>,
    /// What cards and people taught.
    pub model: Arc<dyn ModelSource>,
    /// What was decided before.
    pub decisions: Arc<RouteCache>,
    /// Root of all identities here.
    pub trust_domain: String,
    /// This cluster's name.
    pub cluster: String,
    /// Smallest probability, 0.0 to 1.0, at which an agent is accepted.
    pub accept: f32,
}

/// Routes questions.
pub struct Routing {
    parts: Parts,
    /// What the router said of a name, at a revision of the registry: the same
    /// inputs give the same decision, and most calls name their agent.
    named: quick_cache::sync::Cache<(u64, String), Decision>,
    embeddings: EmbeddingCache,
    authz_caches: AuthzCaches,
    keeping: Option<HistoryConfig>,
    locality: Locality,
}

impl Routing {
    /// Puts it together.
    pub fn new(parts: Parts) -> Self {
        Self {
            parts,
            named: quick_cache::sync::Cache::new(NAMED),
            embeddings: EmbeddingCache::default(),
            authz_caches: AuthzCaches::default(),
            keeping: None,
            locality: Locality::default(),
        }
    }

    /// Forgets all cached questions, with their embeddings and decisions. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when the shared cache cannot be cleared.
    pub fn clear_caches(&self) -> Result<(), Failure> {
        self.embeddings.clear();
        self.parts.decisions.clear().map_err(|why| {
            let message = format!("cannot clear the shared route cache: {why}");
            Failure::new(FailureKind::Unavailable, message)
                .hint("check that Redis is up, and permits SCAN and DEL")
        })
    }

    /// Takes a question up.
    pub fn ask(&self, who: &Principal, asking: &RouteRequest<'_>) -> RoutingState {
        let parts = &self.parts;
        let directory = parts.evidence.directory();
        let says = parts.model.says();
        // After these and before the model: what is settled then, the model has learnt.
        let is_settled = parts.model.is_settled();
        let learnt = parts.model.learnt();
        let version = learnt.as_deref().map(|learnt| learnt.version(is_settled));
        let scope = self.scope(who, &says, version.as_deref());
        let text = tidy(asking.text);
        let key = Key::new(scope, &text).filter(|_| asking.without.is_none());
        let known = key.as_ref().map(|key| key.text().to_owned());
        let lacks_cards = |learnt: &TrainedModel| !learnt.covers(directory.revision);
        let is_model_stale = !is_settled && learnt.as_deref().is_some_and(lacks_cards);
        let asked = RoutingInput {
            who: who.clone(),
            normal: known.unwrap_or_else(|| normalise(&text)),
            text,
            context: asking.context.map(str::to_owned),
            rule: asking
                .rule
                .map(|rule| (rule.name.to_owned(), rule.agent.to_owned())),
            explain: asking.explain,
            key,
            directory,
            scope,
            accept: parts.accept,
            event: asking.event.to_owned(),
            without: asking.without.map(str::to_owned),
            is_remote: false,
            is_model_stale,
        };
        RoutingState::new(asked, learnt, parts.model.rejections())
    }

    /// What decides beside the question and the fleet.
    fn scope(&self, who: &Principal, says: &[u8; 32], model: Option<&str>) -> Scope {
        let parts = &self.parts;
        Scope::of(&ScopeInputs {
            trust_domain: &parts.trust_domain,
            cluster: &parts.cluster,
            who: who.policy_key(),
            policies: parts.policy.digest(),
            thresholds: &[parts.accept],
            encoder: parts.evidence.encoder(),
            says,
            model,
        })
    }

    /// Decides a question if that takes microseconds: by name, from memory, by what
    /// was learnt of words alone, or by words.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn try_decide(&self, state: &mut RoutingState) -> Result<Option<Routed>, Failure> {
        if state.asked.explain {
            return Ok(None);
        }
        state.may_block = false;
        self.run(state)
    }

    /// Decides a question. Takes milliseconds when an encoder has to be asked: call
    /// it where that may block.
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn decide(&self, state: &mut RoutingState) -> Result<Routed, Failure> {
        state.may_block = true;
        // Now there is time to wait for who decides the same, and for a shared store.
        state.evidence.cache = None;
        if state.asked.explain {
            self.gather_all(state)?;
        }
        let routed = self.run(state)?;
        routed.ok_or_else(undecided)
    }

    /// Decides a question at another threshold than the mesh's, as if nobody had asked
    /// it before, and remembers nothing. What was gathered stays with the question, so
    /// that the next threshold costs little. Takes milliseconds like
    /// [`Routing::decide`].
    ///
    /// # Errors
    /// `Unavailable` when a decider fails.
    pub fn decide_at(&self, state: &mut RoutingState, accept: f32) -> Result<Routed, Failure> {
        state.may_block = true;
        state.asked.accept = accept;
        state.asked.key = None;
        state.evidence.cache = None;
        state.evidence.similar = None;
        let routed = self.run(state)?;
        routed.ok_or_else(undecided)
    }

    /// Decides for an agent that was named; whether the caller may see or call
    /// it is not asked here.
    ///
    /// # Errors
    /// `UnknownAgent`; `Unavailable` when the decider fails.
    pub fn named(&self, name: &str) -> Result<(Arc<Agent>, Decision), Failure> {
        let directory = self.parts.evidence.directory();
        let Some(agent) = directory.agent(name) else {
            return Err(kgents_directory::unknown(name));
        };
        let key = (directory.revision, name.to_owned());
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
            ..nothing()
        };
        match self.step(&question, &evidence)? {
            Step::Decided(decision) if decision.agent.as_deref() == Some(name) => {
                self.named.insert(key, decision.clone());
                Ok((Arc::clone(agent), decision))
            }
            Step::Decided(_) | Step::Need(_) => Err(kgents_directory::unknown(name)),
        }
    }

    /// Climbs until it is decided, or until evidence is needed that may not be
    /// gathered now.
    fn run(&self, state: &mut RoutingState) -> Result<Option<Routed>, Failure> {
        let question = self.question(state);
        let mut flight: Option<Flight<'_>> = None;
        self.gather_quick(state, &mut flight)?;
        let mut next = None;
        if state.evidence.cache == Some(None) && state.evidence.classifier.is_none() {
            next = match self.fast_path(&question, state)? {
                Some(Step::Decided(decision)) => {
                    return self.routed(decision, state, flight).map(Some);
                }
                Some(Step::Need(rung)) => Some(rung),
                None => (state.evidence.similar == Some(None)).then_some(Rung::Classifier),
            };
        }
        for _ in 0..STEPS_MAX {
            if let Some(rung) = next {
                if self.gather(rung, state, &mut flight)? == Gathered::Later {
                    return Ok(None);
                }
                // What the search does not decide is the fallback's: to look for that is less
                // than to go through all candidates once more.
                if rung == Rung::Search && state.evidence.fallback.is_none() {
                    self.gather(Rung::Fallback, state, &mut flight)?;
                }
            }
            match self.step(&question, &state.evidence)? {
                Step::Decided(decision) => return self.routed(decision, state, flight).map(Some),
                Step::Need(rung) => next = Some(rung),
            }
        }
        Err(undecided())
    }

    fn question(&self, state: &RoutingState) -> Question {
        Question {
            text: state.asked.text.clone(),
            target: None,
            accept: state.asked.accept,
        }
    }

    fn step(&self, question: &Question, evidence: &Evidence) -> Result<Step, Failure> {
        self.parts
            .router
            .decide(question, evidence)
            .map_err(router_failed)
    }
}

fn router_failed(error: kgents_engine::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "the router decider failed");
    Failure::new(
        FailureKind::Unavailable,
        "the router is temporarily unavailable",
    )
    .hint("try again")
}

fn undecided() -> Failure {
    tracing::error!("the router requested the same evidence twice");
    Failure::new(FailureKind::Internal, "the router did not reach a decision")
}
