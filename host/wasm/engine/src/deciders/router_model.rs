//! A trained routing model, loaded into the router. Its tables are large, so each model has
//! its own instance pool, which lives as long as a caller holds the model.

use std::sync::Arc;

use wasmtime::component::ResourceAny;
use wasmtime::{Result as Outcome, Store};

use super::router::{Among, Classified, Evidence, Question, Ranked, Settled, Tables, Vectors};
use super::router_world::{World, WorldPre};
use super::{bind_world, instance_error};
use crate::artifact::{Artifact, Origin, prepare};
use crate::config::CallLimits;
use crate::engine::Engine;
use crate::error::Error;
use crate::pool::{Pool, PooledInstance, failure};
use crate::store::StoreData;

/// A model failed to load. The active model is unaffected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LoadModelError {
    /// The tables are inconsistent. The text names the field and the problem.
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

/// Creates router instances, with or without a model.
pub(super) struct Factory {
    engine: Engine,
    decider: String,
    origin: Origin,
    world: WorldPre,
}

/// An instance with its model loaded.
struct Loaded {
    guest: World,
    model: ResourceAny,
}

impl Factory {
    /// Loads the component without instantiating it.
    pub(super) fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let prepared = prepare(engine, artifact)?;
        let origin = prepared.origin;
        let (decider, world) = bind_world(prepared, WorldPre::new)?;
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

    /// Creates an instance without a model.
    pub(super) fn instantiate(&self, store: &mut Store<StoreData>) -> Outcome<World> {
        self.world.instantiate(store)
    }

    /// Validates the tables in one instance, then loads them into a new pool.
    pub(super) fn model(self: &Arc<Self>, tables: &Tables) -> Result<RouterModel, LoadModelError> {
        let first = self.first_instance(tables)?;
        let make = {
            let factory = Arc::clone(self);
            let tables = tables.clone();
            move || factory.next_instance(&tables)
        };
        let config = self.engine.config();
        let instances = config.instances.min(config.router_model_instances);
        let pool = Pool::with_size(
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

    fn instantiate_with_model(
        &self,
        store: &mut Store<StoreData>,
        tables: &Tables,
    ) -> Outcome<Result<Loaded, String>> {
        let guest = self.world.instantiate(&mut *store)?;
        let models = guest.routing.model();
        let loaded = models.call_load(store, tables)?;
        Ok(loaded.map(|model| Loaded { guest, model }))
    }

    /// Creates the first instance, which validates the tables.
    fn first_instance(&self, tables: &Tables) -> Result<PooledInstance<Loaded>, LoadModelError> {
        let limits = self.limits();
        let mut problem = String::new();
        let instance = PooledInstance::load(&self.engine, &limits, |store| {
            let loaded = self.instantiate_with_model(store, tables)?;
            Ok(loaded.inspect_err(|found| problem.clone_from(found)).ok())
        })
        .map_err(|error| failure(&self.decider, &limits, &error))?;
        instance.filter().ok_or(LoadModelError::Tables(problem))
    }

    /// Creates another instance from tables that were already validated.
    fn next_instance(&self, tables: &Tables) -> Result<PooledInstance<Loaded>, Error> {
        let limits = self.limits();
        PooledInstance::load(&self.engine, &limits, |store| {
            self.instantiate_with_model(store, tables)?
                .map_err(|problem| {
                    wasmtime::Error::msg(format!(
                        "model tables loaded in one instance but failed in another: {problem}"
                    ))
                })
        })
        .map_err(|error| match failure(&self.decider, &limits, &error) {
            Error::Trapped { .. } => instance_error(&self.decider, &error),
            other => other,
        })
    }
}

/// A trained model in its instance pool. Cheap to clone. `wit/router` documents its records.
#[derive(Clone)]
pub struct RouterModel(Pool<Loaded>);

impl RouterModel {
    /// Returns up to `limit` routes for a query, best first. Empty if a vector's dimensions differ
    /// from the model's.
    pub fn rank(&self, vectors: &Vectors, limit: u32) -> Result<Vec<Ranked>, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.routing.model();
            models.call_rank(store, loaded.model, vectors, limit)
        })
    }

    /// Returns the probability, 0.0 to 1.0, that a query belongs to this agent in this cluster.
    pub fn share(&self, vectors: &Vectors, (agent, cluster): (&str, &str)) -> Result<f32, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.routing.model();
            models.call_share(store, loaded.model, vectors, agent, cluster)
        })
    }

    /// Classifies a query among the given routes only; `None` if there are none. Pass the results
    /// of [`rank`](Self::rank) that the caller is allowed to use.
    pub fn judge(&self, vectors: &Vectors, among: &[Ranked]) -> Result<Option<Classified>, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.routing.model();
            models.call_judge(store, loaded.model, vectors, among)
        })
    }

    /// Runs [`share`](Self::share) for a similar query's agent, [`judge`](Self::judge) and
    /// [`Router::decide`](super::Router::decide) in one call. If `among` asks for the best routes,
    /// the result is valid only if the caller is allowed to use all of them.
    pub fn settle(
        &self,
        question: &Question,
        evidence: &Evidence,
        vectors: &Vectors,
        among: &Among,
    ) -> Result<Settled, Error> {
        self.0.call(|store, loaded| {
            let models = loaded.guest.routing.model();
            models.call_settle(store, loaded.model, question, evidence, vectors, among)
        })
    }

    /// Creates and drops an instance with this model, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.0.instantiate_and_drop()
    }
}
