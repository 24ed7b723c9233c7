//! Routes questions with the mesh's own pipeline and a trained model, over agents that need not
//! be running.

mod train;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_classifier_training::{Model, Table};
use kgents_codecs::Card;
use kgents_engine::Router;
use kgents_engine::deciders::router::{Decision, Memory};
use kgents_learning::negative_feedback::rejections;
use kgents_learning::{ExampleFile, Feedback, FeedbackEntry, Trainer};
use kgents_nucleus::catalog::LocalCatalog;
use kgents_ports::ownership::{Holder, TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_ports::{Catalog as _, Policy};
use kgents_ports::{RouteRequest, Rule};
use kgents_records::store::TaskStore;
use kgents_records::tasks::Tasks;
use kgents_registry::{Encode, EncodeError};
use kgents_routing::pipeline::{Parts, Routed, Routing, RoutingState};
use kgents_routing::route_cache::{Encode as Directions, QuantizedVector, RouteCache};

use self::train::learn;
use crate::clock::{Timed, Times};
use crate::error::Error;
use crate::fleet::{CLUSTER, Fleet};
use crate::lines::Labelled;
use crate::progress::ProgressSink;
use crate::vector::unit;

/// The default of `thresholds.accept` in mesh.yaml.
pub const ACCEPT: f32 = 0.8;
/// The trust domain of a trial.
const TRUST_DOMAIN: &str = "mesh.local";

/// The stages that a trial enables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// The sentence encoder, if there is one, the static encoder and the search.
    Full,
    /// The static encoder and lexical search.
    Static,
    /// The search alone.
    Search,
}

impl Tier {
    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Static => "static",
            Self::Search => "search",
        }
    }
}

/// Training data besides the cards.
#[derive(Clone, Debug, Default)]
pub struct TrainingInput {
    /// Operators' examples and counter-examples.
    pub files: Vec<ExampleFile>,
    /// Feedback on routing decisions.
    pub feedback: Vec<FeedbackEntry>,
    /// Whether the feedback arrived after the last full training. A mesh applies such feedback
    /// incrementally until it restarts, and is less confident about it.
    pub is_recent: bool,
    /// Whether the cards were generated from a training set. Then every example counts, whereas a
    /// mesh limits the examples per card.
    pub is_set: bool,
}

/// The inputs of a trial.
pub struct Plan<'a> {
    /// The candidate agents, by name.
    pub agents: Vec<(String, Card)>,
    /// Training data besides their cards.
    pub training_input: TrainingInput,
    /// The stages to enable.
    pub tier: Tier,
    /// The sentence encoder, local or remote. The static tier ignores it.
    pub encoder: Option<Arc<dyn Encode>>,
    /// The decider.
    pub router: Router,
    /// Authorizes the candidates; see [`crate::AllowAll`].
    pub policy: Arc<dyn Policy>,
    /// Labelled questions to calibrate on; if empty, cross-validation is used.
    pub calibrate: &'a [Labelled],
}

/// A routing pipeline over a temporary registry and a model trained on it.
pub struct Trial {
    fleet: Fleet,
    tier: Tier,
    router: Router,
    policy: Arc<dyn Policy>,
    catalog: Arc<LocalCatalog>,
    trainer: Arc<Trainer>,
    model: Option<Model>,
    /// Why training was skipped although the tier needs a model.
    training_error: Option<kgents_classifier_training::Error>,
    encoder: Option<Arc<Timed>>,
    principal: Principal,
    /// Has no route cache, so each question is decided afresh.
    routing: Routing,
}

/// A question with its context.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The request text.
    pub text: &'a str,
    /// Whether it belongs to a conversation.
    pub has_context: bool,
    /// The conversation's current agent, if any.
    pub holder: Option<&'a str>,
    /// Whether that agent has just asked the caller for something.
    pub has_asked: bool,
    /// What the router remembers of the conversation.
    pub memory: Option<&'a Memory>,
    /// The rule that matched, if any.
    pub rule: Option<Rule<'a>>,
}

impl Trial {
    /// Registers the agents, trains the classifier and calibrates it.
    ///
    /// # Errors
    /// When the registry cannot be built, or encoding or training fails.
    pub fn open(plan: Plan<'_>, progress: &dyn ProgressSink) -> Result<Self, Error> {
        Self::with_fallback(plan, None, progress)
    }

    /// As [`Trial::open`], with a fallback agent.
    ///
    /// # Errors
    /// As for [`Trial::open`].
    pub fn with_fallback(
        plan: Plan<'_>,
        fallback: Option<String>,
        progress: &dyn ProgressSink,
    ) -> Result<Self, Error> {
        let is_static = plan.tier == Tier::Static;
        let encoder = plan.encoder.filter(|_| !is_static);
        let encoder = encoder.map(|encoder| Arc::new(Timed::new(encoder)));
        let encodes = encoder.clone().map(|timed| timed as Arc<dyn Encode>);
        let mut fleet = Fleet::open(plan.agents, encodes, progress)?;
        let input = &plan.training_input;
        let refuted = rejections(
            &plan.router,
            fleet.directory(),
            &input.files,
            &input.feedback,
        )?;
        fleet.teach(
            &plan.router,
            &input.files,
            &input.feedback,
            &refuted,
            progress,
        )?;
        let mut trained = None;
        let mut training_error = None;
        if plan.tier != Tier::Search {
            match learn(
                &fleet,
                input,
                &refuted,
                &plan.router,
                plan.calibrate,
                progress,
            ) {
                Ok(model) => trained = Some(model),
                // A mesh of this size uses only the search, so measure that.
                Err(Error::Learn(error @ kgents_classifier_training::Error::TooLarge { .. })) => {
                    training_error = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        let registry = Arc::clone(fleet.registry());
        let router = plan.router.clone();
        let feedback = Feedback::open(Arc::clone(fleet.store()))?;
        let (model, trained) = trained.unzip();
        let trainer = Arc::new(match trained {
            Some(trained) => Trainer::with(Arc::clone(&registry), feedback, router, trained),
            None => Trainer::idle(Arc::clone(&registry), feedback, router),
        });
        trainer.reject(refuted);
        let tasks = Arc::clone(fleet.store()) as Arc<dyn TaskStore>;
        let tasks = Arc::new(Tasks::new(tasks));
        let catalog = Arc::new(LocalCatalog::new(registry, tasks, fallback));
        let router = plan.router;
        let policy = plan.policy;
        Ok(Self {
            routing: routing(0, &router, &policy, &catalog, &trainer)?,
            principal: Principal::anonymous(TRUST_DOMAIN),
            model,
            tier: plan.tier,
            fleet,
            router,
            policy,
            catalog,
            trainer,
            training_error,
            encoder,
        })
    }

    /// The agents.
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// The enabled stages.
    pub fn tier(&self) -> Tier {
        self.tier
    }

    /// The trained model, if any.
    pub fn model(&self) -> Option<&Model> {
        self.model.as_ref()
    }

    /// Why training was skipped although the tier needs a model.
    pub fn training_error(&self) -> Option<&kgents_classifier_training::Error> {
        self.training_error.as_ref()
    }

    /// Name of the sentence encoder, if one is used.
    pub fn encoder(&self) -> Option<String> {
        self.fleet.embedder().name().map(|name| name.to_string())
    }

    /// Encodes texts as unit vectors with the sentence encoder, or else the untuned static one. A
    /// text without a known word gives `None`.
    pub fn directions(&self, texts: &[String]) -> Vec<Option<Vec<f32>>> {
        if self.encoder.is_some() {
            let vectors = self.fleet.embedder().embed(texts);
            // With some vectors missing, the rest cannot be matched to their texts.
            let is_all = vectors.len() == texts.len();
            let of = |place: usize| {
                let vector = vectors.get(place).filter(|_| is_all)?;
                unit(vector.values.iter().map(|step| f32::from(*step)).collect())
            };
            return (0..texts.len()).map(of).collect();
        }
        let model = self.model();
        let plain = |text: &String| unit(model?.vectors(text, None).plain);
        texts.iter().map(plain).collect()
    }

    /// Creates another pipeline over these agents, with a route cache of `entries` decisions.
    ///
    /// # Errors
    /// [`Error::Learn`] when the static encoder is damaged.
    pub fn routing(&self, entries: usize) -> Result<Routing, Error> {
        let router = &self.router;
        let policy = &self.policy;
        routing(entries, router, policy, &self.catalog, &self.trainer)
    }

    /// Starts a request in one of this trial's pipelines.
    pub fn ask(&self, routing: &Routing, text: &str) -> RoutingState {
        let request = RouteRequest {
            text,
            ..RouteRequest::default()
        };
        routing.ask(&self.principal, &request)
    }

    /// Decides a question in one of this trial's pipelines. Like the exchange, it tries the
    /// non-blocking stages first.
    ///
    /// # Errors
    /// [`Error::Routing`] and [`Error::Less`].
    pub fn decide_in(&self, routing: &Routing, text: &str) -> Result<(Routed, Times), Error> {
        self.decide_as(&self.principal, routing, text)
    }

    /// As [`Trial::decide_in`], for a given caller.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_as(
        &self,
        principal: &Principal,
        routing: &Routing,
        text: &str,
    ) -> Result<(Routed, Times), Error> {
        let began = Instant::now();
        let encoded = self.encoded();
        let request = RouteRequest {
            text,
            ..RouteRequest::default()
        };
        let mut state = routing.ask(principal, &request);
        let routed = match routing.try_decide(&mut state)? {
            Some(routed) => routed,
            None => routing.decide(&mut state)?,
        };
        let routed = require_undegraded(routed)?;
        let times = Times {
            whole: began.elapsed(),
            encode: self.encoded().saturating_sub(encoded),
        };
        Ok((routed, times))
    }

    /// Decides a question without a route cache.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide(&self, text: &str) -> Result<(Decision, Times), Error> {
        let (routed, times) = self.decide_in(&self.routing, text)?;
        Ok((routed.decision, times))
    }

    /// Decides at a given threshold. The evidence stays in the state for further thresholds.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_at(&self, state: &mut RoutingState, accept: f32) -> Result<Decision, Error> {
        Ok(require_undegraded(self.routing.decide_at(state, accept)?)?.decision)
    }

    /// Decides a question for a given caller and threshold, without a route cache.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_for(
        &self,
        principal: &Principal,
        question: Question<'_>,
        accept: f32,
    ) -> Result<Decision, Error> {
        self.decide_at(&mut self.start_question(principal, question), accept)
    }

    /// Decides a question in a conversation at the default threshold, without a route cache. Also
    /// returns the memory for the next turn.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_turn(
        &self,
        question: Question<'_>,
    ) -> Result<(Decision, Times, Option<Memory>), Error> {
        let began = Instant::now();
        let encoded = self.encoded();
        let mut state = self.start_question(&self.principal, question);
        let decision = self.decide_at(&mut state, ACCEPT)?;
        let memory = self
            .routing
            .memory_after(&state, decision.agent.as_deref())?;
        let times = Times {
            whole: began.elapsed(),
            encode: self.encoded().saturating_sub(encoded),
        };
        Ok((decision, times, memory))
    }

    fn start_question(&self, principal: &Principal, question: Question<'_>) -> RoutingState {
        // Any context id will do: the agent's name, or one that no agent has.
        let record = question.holder.and_then(|agent| {
            let holder = Holder {
                agent: agent.to_owned(),
                has_asked: question.has_asked,
            };
            TaskOwner::of_holder(caller(principal), agent, holder)
        });
        if let Some(record) = &record {
            self.catalog.own(record);
        }
        let request = RouteRequest {
            text: question.text,
            context: question.holder.or(question.has_context.then_some(" ")),
            rule: question.rule,
            ..RouteRequest::default()
        };
        let mut state = self.routing.ask(principal, &request);
        state.set_memory(question.memory.cloned());
        state
    }

    /// Starts a request, to decide it at several thresholds.
    pub fn start_request(&self, text: &str) -> RoutingState {
        self.ask(&self.routing, text)
    }

    /// Returns the total time spent in the sentence encoder.
    fn encoded(&self) -> Duration {
        let encoder = self.encoder.as_ref();
        encoder.map_or(Duration::ZERO, |encoder| encoder.spent())
    }
}

/// Fails if a decision is degraded. A text that the encoder rejects is exempt, because the mesh
/// also routes such a text without the encoder.
fn require_undegraded(routed: Routed) -> Result<Routed, Error> {
    match routed.degraded {
        Some(why) if why != EncodeError::Input(0).note() => Err(Error::Less(why.to_owned())),
        _ => Ok(routed),
    }
}

fn routing(
    entries: usize,
    router: &Router,
    policy: &Arc<dyn Policy>,
    catalog: &Arc<LocalCatalog>,
    trainer: &Arc<Trainer>,
) -> Result<Routing, Error> {
    let table = Table::shipped()?;
    let directions: Arc<Directions> =
        Arc::new(move |text| QuantizedVector::of(&table.encode(text)));
    let catalog = Arc::clone(catalog) as Arc<dyn kgents_ports::Catalog>;
    let directory = catalog.directory();
    Ok(Routing::new(Parts {
        decisions: Arc::new(RouteCache::new(entries, &directory, Some(directions), None)),
        router: router.clone(),
        policy: Arc::clone(policy),
        model: Arc::clone(trainer) as Arc<dyn kgents_routing::model::ModelSource>,
        trust_domain: TRUST_DOMAIN.to_owned(),
        cluster: CLUSTER.to_owned(),
        accept: ACCEPT,
        catalog,
    }))
}
