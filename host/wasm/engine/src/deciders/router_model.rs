//! A trained routing model, loaded into the router. Its tables are large, so each model has
//! its own instance pool, which lives as long as a caller holds the model.

use std::sync::Arc;

use wasmtime::component::ResourceAny;
use wasmtime::{Result as Outcome, Store};

use super::bindings::router::{Router as World, RouterPre as WorldPre};
use super::router::{Among, Classified, Evidence, Question, Ranked, Settled, Tables, Vectors};
use super::{fitted, no_instance};
use crate::artifact::{Artifact, Origin, prepare};
use crate::config::CallLimits;
use crate::engine::Engine;
use crate::error::Error;
use crate::memory_limiter::MemoryLimiter;
use crate::pool::{Pool, Warm, failure};

/// Why a model was not loaded. The model in use is untouched.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LoadModelError {
    /// The tables do not fit each other; the field, and what is wrong with it.
    #[error("invalid model tables: {0}")]
    Tables(String),
    /// The decider failed.
    #[error(transparent)]
    Engine(#[from] Error),
}

impl LoadModelError {
    /// Stable name for the wire, metrics and audit.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Tables(_) => "router-tables",
            Self::Engine(error) => error.code(),
        }
    }
}

/// Makes instances of the router, with a model inside or without.
pub(super) struct Factory {
    engine: Engine,
    decider: String,
    origin: Origin,
    world: WorldPre<MemoryLimiter>,
}

/// One instance with its model inside.
struct Loaded {
    guest: World,
    model: ResourceAny,
}

impl Factory {
    /// Load the component, with no instance yet.
    pub(super) fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let prepared = prepare(engine, artifact)?;
        let origin = prepared.origin;
        let (decider, world) = fitted(prepared, WorldPre::new)?;
        Ok(Self {
            engine: engine.clone(),
            decider,
            origin,
            world,
        })
    }

    pub(super) fn decider(&self) -> String {
        self.decider.clone()
    }

    pub(super) fn origin(&self) -> Origin {
        self.origin
    }

    /// An instance without a model.
    pub(super) fn instantiate(&self, store: &mut Store<MemoryLimiter>) -> Outcome<World> {
        self.world.instantiate(store)
    }

    /// Tries the tables in one instance, then takes them into all instances of a new
    /// generation.
    pub(super) fn model(self: &Arc<Self>, tables: &Tables) -> Result<RouterModel, LoadModelError> {
        let first = self.first(tables)?;
        let make = {
            let (maker, tables) = (Arc::clone(self), tables.clone());
            move || maker.another(&tables)
        };
        let config = self.engine.config();
        let instances = config.instances.min(config.router_model_instances);
        let pool = Pool::of(
            instances,
            &self.engine,
            &self.decider,
            config.router_model,
            Some(first),
            Box::new(make),
        )?;
        Ok(RouterModel(pool))
    }

    fn limits(&self) -> CallLimits {
        self.engine.config().router_model_load
    }

    fn bring_in(
        &self,
        store: &mut Store<MemoryLimiter>,
        tables: &Tables,
    ) -> Outcome<Result<Loaded, String>> {
        let guest = self.world.instantiate(&mut *store)?;
        let models = guest.kgents_router_routing().model();
        let loaded = models.call_load(store, tables)?;
        Ok(loaded.map(|model| Loaded { guest, model }))
    }

    /// The instance that checks the tables.
    fn first(&self, tables: &Tables) -> Result<Warm<Loaded>, LoadModelError> {
        let limits = self.limits();
        let mut problem = String::new();
        let warm = Warm::load(&self.engine, &limits, |store| {
            let loaded = self.bring_in(store, tables)?;
            Ok(loaded.inspect_err(|found| problem.clone_from(found)).ok())
        })
        .map_err(|error| failure(&self.decider, &limits, &error))?;
        warm.filter().ok_or(LoadModelError::Tables(problem))
    }

    /// Another instance with tables that were found to fit.
    fn another(&self, tables: &Tables) -> Result<Warm<Loaded>, Error> {
        let limits = self.limits();
        Warm::load(&self.engine, &limits, |store| {
            self.bring_in(store, tables)?.map_err(|problem| {
                wasmtime::Error::msg(format!(
                    "model tables loaded in one instance but failed in another: {problem}"
                ))
            })
        })
        .map_err(|error| match failure(&self.decider, &limits, &error) {
            Error::Trapped { .. } => no_instance(&self.decider, &error),
            other => other,
        })
    }
}

/// What was learnt, in warm instances; cheap to clone. Its records are documented in
/// `wit/router`.
#[derive(Clone)]
pub struct RouterModel(Pool<Loaded>);

impl RouterModel {
    /// The best routes for a question, best first; at most `limit`. Empty when a
    /// vector is not of the model's dimensions.
    ///
    /// # Errors
    /// [`Error::Trapped`], [`Error::Deadline`], [`Error::Memory`] or
    /// [`Error::Busy`].
    pub fn rank(&self, vectors: &Vectors, limit: u32) -> Result<Vec<Ranked>, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.kgents_router_routing().model();
            models.call_rank(store, loaded.model, vectors, limit)
        })
    }

    /// The probability, 0.0 to 1.0, that a question goes to this agent in this cluster.
    ///
    /// # Errors
    /// [`Error::Trapped`], [`Error::Deadline`], [`Error::Memory`] or
    /// [`Error::Busy`].
    pub fn share(&self, vectors: &Vectors, (agent, cluster): (&str, &str)) -> Result<f32, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.kgents_router_routing().model();
            models.call_share(store, loaded.model, vectors, agent, cluster)
        })
    }

    /// Judges among these routes alone, as if there were no others: pass those of
    /// [`rank`](Self::rank) that the caller may be led to. None when there is none.
    ///
    /// # Errors
    /// [`Error::Trapped`], [`Error::Deadline`], [`Error::Memory`] or
    /// [`Error::Busy`].
    pub fn judge(&self, vectors: &Vectors, among: &[Ranked]) -> Result<Option<Classified>, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.kgents_router_routing().model();
            models.call_judge(store, loaded.model, vectors, among)
        })
    }

    /// Decides as [`Router::decide`](super::Router::decide) does, with what
    /// [`share`](Self::share) says of a similar text's agent and [`judge`](Self::judge) as
    /// the classifier's evidence: all in one call. Of the best routes it counts only if the
    /// caller may be led to each of them.
    ///
    /// # Errors
    /// [`Error::Trapped`], [`Error::Deadline`], [`Error::Memory`] or
    /// [`Error::Busy`].
    pub fn settle(
        &self,
        question: &Question,
        evidence: &Evidence,
        vectors: &Vectors,
        among: &Among,
    ) -> Result<Settled, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.kgents_router_routing().model();
            models.call_settle(store, loaded.model, question, evidence, vectors, among)
        })
    }

    /// Make an instance, take the tables in and drop it, as a replacement is made:
    /// for measuring.
    ///
    /// # Errors
    /// [`Error::Instance`], [`Error::Deadline`] or [`Error::Memory`].
    pub fn instantiate(&self) -> Result<(), Error> {
        self.0.make_one()
    }
}
