//! Routes questions with the mesh's own pipeline and a trained model, over agents that need not
//! be running.

mod train;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kgents_a2a::Card;
use kgents_classifier_training::{Model, Table};
use kgents_engine::Router;
use kgents_engine::deciders::router::Decision;
use kgents_exchange::ownership::caller;
use kgents_exchange::ports::{Catalog as _, Policy};
use kgents_exchange::ports::{RouteRequest, Rule};
use kgents_exchange::principal::Principal;
use kgents_learning::learning::negative_feedback::rejections;
use kgents_learning::learning::{ExampleFile, Feedback, Given, Trainer};
use kgents_nucleus::catalog::LocalCatalog;
use kgents_registry::registry::{Encode, EncodeError};
use kgents_routing::route_cache::{Encode as Directions, QuantizedVector, RouteCache};
use kgents_routing::routing::{Parts, Routed, Routing, RoutingState};
use kgents_store::store::TaskStore;
use kgents_store::tasks::Tasks;

use self::train::learn;
use crate::clock::{Timed, Times};
use crate::error::Error;
use crate::fleet::{CLUSTER, Fleet};
use crate::lines::Labelled;
use crate::progress::Told;
use crate::vector::unit;

/// The threshold of a mesh that says nothing of it. Source: mesh.yaml,
/// `thresholds.accept`.
pub const ACCEPT: f32 = 0.8;
/// Root of identities in a trial.
const TRUST_DOMAIN: &str = "mesh.local";

/// What may be used to decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// The language model, if there is one, the static encoder and the search.
    Full,
    /// The static encoder and the search by words.
    Static,
    /// The search alone.
    Search,
}

impl Tier {
    /// Its name in what is told.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Static => "static",
            Self::Search => "search",
        }
    }
}

/// What people said beside the cards.
#[derive(Clone, Debug, Default)]
pub struct TrainingInput {
    /// Operators' examples and counter-examples.
    pub files: Vec<ExampleFile>,
    /// What was said of decisions.
    pub feedback: Vec<Given>,
    /// Whether that came to a mesh that had learnt the rest. Such a mesh learns it as a
    /// change, until it starts anew, and is less sure of it than after a training in full.
    pub is_recent: bool,
    /// Whether the cards themselves were made to learn from. Then every example counts;
    /// a mesh bounds what one card can teach.
    pub is_set: bool,
}

/// What a trial is made of.
pub struct Plan<'a> {
    /// Between whom is chosen.
    pub agents: Vec<(String, Card)>,
    /// What is learnt beside their cards.
    pub said: TrainingInput,
    /// What may be used.
    pub tier: Tier,
    /// The language model, installed or an endpoint; used in the full tier and by the search.
    pub encoder: Option<Arc<dyn Encode>>,
    /// The decider.
    pub router: Router,
    /// Whom the caller may be led to; see [`crate::AllowAll`].
    pub policy: Arc<dyn Policy>,
    /// Labelled questions to calibrate with; empty: by cross-validation.
    pub calibrate: &'a [Labelled],
}

/// Agents, what was learnt of them, and the mesh's routing.
pub struct Trial {
    fleet: Fleet,
    tier: Tier,
    router: Router,
    policy: Arc<dyn Policy>,
    evidence: Arc<LocalCatalog>,
    trainer: Arc<Trainer>,
    model: Option<Model>,
    /// Why nothing was learnt, where something should have been.
    unlearnt: Option<kgents_classifier_training::Error>,
    encoder: Option<Arc<Timed>>,
    who: Principal,
    /// Remembers nothing: each question is new to it.
    routing: Routing,
}

/// A question with what decides beside its words.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The words.
    pub text: &'a str,
    /// The agent that has its conversation, if it has one.
    pub holder: Option<&'a str>,
    /// Where a rule leads it, if one does.
    pub rule: Option<Rule<'a>>,
}

impl Trial {
    /// Makes the agents into a registry, learns from them, and calibrates.
    ///
    /// # Errors
    /// Everything an [`Error`] can be but a file's.
    pub fn open(plan: Plan<'_>, told: &dyn Told) -> Result<Self, Error> {
        Self::with_fallback(plan, None, told)
    }

    /// The same, with an agent for what nobody else takes.
    ///
    /// # Errors
    /// As for [`Trial::open`].
    pub fn with_fallback(
        plan: Plan<'_>,
        fallback: Option<String>,
        told: &dyn Told,
    ) -> Result<Self, Error> {
        let is_static = plan.tier == Tier::Static;
        let encoder = plan.encoder.filter(|_| !is_static);
        let encoder = encoder.map(|encoder| Arc::new(Timed::new(encoder)));
        let encodes = encoder.clone().map(|timed| timed as Arc<dyn Encode>);
        let fleet = Fleet::open(plan.agents, encodes, told)?;
        let said = &plan.said;
        let refuted = rejections(fleet.directory(), &said.files, &said.feedback);
        let (mut learnt, mut unlearnt) = (None, None);
        if plan.tier != Tier::Search {
            match learn(&fleet, said, &refuted, &plan.router, plan.calibrate, told) {
                Ok(model) => learnt = Some(model),
                // The mesh searches then, so that is what is measured.
                Err(Error::Learn(error @ kgents_classifier_training::Error::TooLarge { .. })) => {
                    unlearnt = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        let (registry, router) = (Arc::clone(fleet.registry()), plan.router.clone());
        let feedback = Feedback::open(Arc::clone(fleet.store()))?;
        let (model, learnt) = learnt.unzip();
        let trainer = Arc::new(match learnt {
            Some(learnt) => Trainer::with(Arc::clone(&registry), feedback, router, learnt),
            None => Trainer::idle(Arc::clone(&registry), feedback, router),
        });
        trainer.reject(refuted);
        let tasks = Arc::clone(fleet.store()) as Arc<dyn TaskStore>;
        let tasks = Arc::new(Tasks::new(tasks));
        let evidence = Arc::new(LocalCatalog::new(registry, tasks, fallback));
        let (router, policy) = (plan.router, plan.policy);
        Ok(Self {
            routing: routing(0, &router, &policy, &evidence, &trainer)?,
            who: Principal::anonymous(TRUST_DOMAIN),
            model,
            tier: plan.tier,
            fleet,
            router,
            policy,
            evidence,
            trainer,
            unlearnt,
            encoder,
        })
    }

    /// The agents.
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// What may be used.
    pub fn tier(&self) -> Tier {
        self.tier
    }

    /// What was learnt, if anything was.
    pub fn model(&self) -> Option<&Model> {
        self.model.as_ref()
    }

    /// Why nothing was learnt, where something should have been.
    pub fn unlearnt(&self) -> Option<&kgents_classifier_training::Error> {
        self.unlearnt.as_ref()
    }

    /// Name of the encoder whose vectors are used; none: words alone.
    pub fn encoder(&self) -> Option<String> {
        self.fleet.embedder().name().map(|name| name.to_string())
    }

    /// Directions of texts in the encoder at hand: the language model's, else the
    /// static encoder's as it is shipped; none of a text without a known word.
    pub fn directions(&self, texts: &[String]) -> Vec<Option<Vec<f32>>> {
        if self.encoder.is_some() {
            let vectors = self.fleet.embedder().embed(texts);
            // Of fewer vectors nobody knows whose they are.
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

    /// The mesh's routing among these agents, with a memory of its own for so many
    /// decisions; 0 remembers none.
    ///
    /// # Errors
    /// [`Error::Learn`] when the static encoder is damaged.
    pub fn routing(&self, entries: usize) -> Result<Routing, Error> {
        let (router, policy) = (&self.router, &self.policy);
        routing(entries, router, policy, &self.evidence, &self.trainer)
    }

    /// Takes a question up in a routing of this trial.
    pub fn ask(&self, routing: &Routing, text: &str) -> RoutingState {
        let asking = RouteRequest {
            text,
            ..RouteRequest::default()
        };
        routing.ask(&self.who, &asking)
    }

    /// Decides a question in a routing of this trial, as the exchange has it decided:
    /// at once, else where it may take its time.
    ///
    /// # Errors
    /// [`Error::Routing`] and [`Error::Less`].
    pub fn decide_in(&self, routing: &Routing, text: &str) -> Result<(Routed, Times), Error> {
        self.decide_as(&self.who, routing, text)
    }

    /// The same for some caller.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_as(
        &self,
        who: &Principal,
        routing: &Routing,
        text: &str,
    ) -> Result<(Routed, Times), Error> {
        let (began, encoded) = (Instant::now(), self.encoded());
        let asking = RouteRequest {
            text,
            ..RouteRequest::default()
        };
        let mut climb = routing.ask(who, &asking);
        let routed = match routing.try_decide(&mut climb)? {
            Some(routed) => routed,
            None => routing.decide(&mut climb)?,
        };
        let routed = whole(routed)?;
        let times = Times {
            whole: began.elapsed(),
            encode: self.encoded().saturating_sub(encoded),
        };
        Ok((routed, times))
    }

    /// Decides a question as a mesh does that has not seen it before.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide(&self, text: &str) -> Result<(Decision, Times), Error> {
        let (routed, times) = self.decide_in(&self.routing, text)?;
        Ok((routed.decision, times))
    }

    /// Decides a question at some threshold; what was gathered stays with it for the
    /// next one.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_at(&self, climb: &mut RoutingState, accept: f32) -> Result<Decision, Error> {
        Ok(whole(self.routing.decide_at(climb, accept)?)?.decision)
    }

    /// Decides a question of some caller at some threshold, as a mesh does that has not
    /// seen it before.
    ///
    /// # Errors
    /// As for [`Trial::decide_in`].
    pub fn decide_for(
        &self,
        who: &Principal,
        asked: Question<'_>,
        accept: f32,
    ) -> Result<Decision, Error> {
        if let Some(agent) = asked.holder {
            // A conversation can have any name; this one tells whose it is.
            self.evidence.answered(&caller(who), agent, agent);
        }
        let asking = RouteRequest {
            text: asked.text,
            context: asked.holder,
            rule: asked.rule,
            ..RouteRequest::default()
        };
        self.decide_at(&mut self.routing.ask(who, &asking), accept)
    }

    /// Takes a question up, to decide it at several thresholds.
    pub fn take_up(&self, text: &str) -> RoutingState {
        self.ask(&self.routing, text)
    }

    /// What the language model has taken so far.
    fn encoded(&self) -> Duration {
        let encoder = self.encoder.as_ref();
        encoder.map_or(Duration::ZERO, |encoder| encoder.spent())
    }
}

/// A decision that rests on all that the mesh has. A text that an encoder refuses is
/// decided without it in the mesh as well.
fn whole(routed: Routed) -> Result<Routed, Error> {
    match routed.degraded {
        Some(why) if why != EncodeError::Input(0).note() => Err(Error::Less(why.to_owned())),
        _ => Ok(routed),
    }
}

fn routing(
    entries: usize,
    router: &Router,
    policy: &Arc<dyn Policy>,
    evidence: &Arc<LocalCatalog>,
    trainer: &Arc<Trainer>,
) -> Result<Routing, Error> {
    let table = Table::shipped()?;
    let directions: Arc<Directions> =
        Arc::new(move |text| QuantizedVector::of(&table.encode(text)));
    let evidence = Arc::clone(evidence) as Arc<dyn kgents_exchange::ports::Catalog>;
    let directory = evidence.directory();
    Ok(Routing::new(Parts {
        decisions: Arc::new(RouteCache::new(entries, &directory, Some(directions), None)),
        router: router.clone(),
        policy: Arc::clone(policy),
        model: Arc::clone(trainer) as Arc<dyn kgents_routing::model::ModelSource>,
        trust_domain: TRUST_DOMAIN.to_owned(),
        cluster: CLUSTER.to_owned(),
        accept: ACCEPT,
        evidence,
    }))
}
