//! A trained routing model, loaded into the router. Its tables are large, so each model has
//! its own instance pool, which lives as long as a caller holds the model.

use std::sync::Arc;

use arc_swap::ArcSwap;
use wasmtime::Store;
use wasmtime::component::ResourceAny;

use super::bindings::router::exports::kgents::router::routing;
use super::router::{Among, Classified, Evidence, Question, Ranked, Settled, Tables, Vectors};
use super::router_world::World;
use super::slot::{Dependent, Slot, Switch};
use super::version::{Version, interface};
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

/// An instance with its model loaded.
struct Loaded {
    guest: World,
    model: ResourceAny,
}

/// The instances of one component that hold a model.
struct ModelPool {
    version: Arc<Version<World>>,
    pool: Pool<Loaded>,
}

impl ModelPool {
    /// Validates the tables in one instance, then loads them into a new pool.
    fn load(
        version: &Arc<Version<World>>,
        tables: &Arc<Tables>,
    ) -> Result<Arc<Self>, LoadModelError> {
        let blame = |error| LoadModelError::Engine(version.blame(error));
        let first = match instance(version, tables).map_err(blame)? {
            Ok(first) => first,
            Err(problem) if version.replacement.is_some() => {
                return Err(blame(refusal(version, &problem)));
            }
            Err(problem) => return Err(LoadModelError::Tables(problem)),
        };
        let make = {
            let version = Arc::clone(version);
            let tables = Arc::clone(tables);
            move || instance(&version, &tables)?.map_err(|problem| refusal(&version, &problem))
        };
        let config = version.engine.config();
        let pool = Pool::with_size(
            config.instances.min(config.router_model_instances),
            &version.engine,
            &version.decider,
            config.router_model,
            Some(first),
            Box::new(make),
        );
        Ok(Arc::new(Self {
            version: Arc::clone(version),
            pool: pool.map_err(blame)?,
        }))
    }
}

/// Creates an instance with the tables loaded, or returns the router's reason for refusing them.
fn instance(
    version: &Version<World>,
    tables: &Tables,
) -> Result<Result<PooledInstance<Loaded>, String>, Error> {
    let limits = version.engine.config().router_model_load;
    let instance = PooledInstance::load(&version.engine, &limits, |store| {
        let guest = version.instantiate(store)?;
        let routing: &routing::Guest = interface(&guest)?;
        let loaded = routing.model().call_load(store, tables)?;
        Ok(loaded.map(|model| Loaded { guest, model }))
    });
    let instance = instance.map_err(|error| failure(&version.decider, &limits, &error))?;
    Ok(instance.transpose())
}

fn refusal(version: &Version<World>, problem: &str) -> Error {
    Error::Instance {
        decider: version.decider.clone(),
        detail: format!("it refuses the tables of the trained model: {problem}"),
    }
}

struct Model {
    tables: Arc<Tables>,
    built_in: Arc<Version<World>>,
    active: ArcSwap<ModelPool>,
}

/// Returns the component that runs models.
fn runner<'a>(
    built_in: &'a Arc<Version<World>>,
    replacement: Option<&'a Arc<Version<World>>>,
) -> &'a Arc<Version<World>> {
    let replacement = replacement.filter(|version| version.exports::<routing::Guest>());
    replacement.unwrap_or(built_in)
}

impl Dependent<World> for Model {
    fn prepare(
        self: Arc<Self>,
        replacement: Option<&Arc<Version<World>>>,
    ) -> Result<Switch, Error> {
        let version = runner(&self.built_in, replacement);
        if Arc::ptr_eq(version, &self.active.load().version) {
            return Ok(Box::new(|| {}));
        }
        let pool = ModelPool::load(version, &self.tables).map_err(|error| match error {
            LoadModelError::Engine(error) => error,
            LoadModelError::Tables(problem) => refusal(version, &problem),
        })?;
        Ok(Box::new(move || self.active.store(pool)))
    }
}

/// A trained model in its instance pool. Cheap to clone. `wit/router` documents its records.
#[derive(Clone)]
pub struct RouterModel(Arc<Model>);

impl RouterModel {
    pub(super) fn load(slot: &Slot<World>, tables: &Tables) -> Result<Self, LoadModelError> {
        let tables = Arc::new(tables.clone());
        let model = slot.add_dependent(|built_in, replacement| {
            let pool = ModelPool::load(runner(built_in, replacement), &tables)?;
            Ok::<Model, LoadModelError>(Model {
                tables,
                built_in: Arc::clone(built_in),
                active: ArcSwap::new(pool),
            })
        })?;
        Ok(Self(model))
    }

    fn call<R>(
        &self,
        run: impl FnOnce(
            routing::GuestModel<'_>,
            &mut Store<StoreData>,
            ResourceAny,
        ) -> wasmtime::Result<R>,
    ) -> Result<R, Error> {
        let active = self.0.active.load();
        let result = active.pool.call(|store, loaded| {
            let routing: &routing::Guest = interface(&loaded.guest)?;
            run(routing.model(), store, loaded.model)
        });
        result.map_err(|error| active.version.blame(error))
    }

    /// Returns up to `limit` routes for a query, best first. Empty if a vector's dimensions differ
    /// from the model's.
    pub fn rank(&self, vectors: &Vectors, limit: u32) -> Result<Vec<Ranked>, Error> {
        self.call(|models, store, model| models.call_rank(store, model, vectors, limit))
    }

    /// Returns the probability, 0.0 to 1.0, that a query belongs to this agent in this cluster.
    pub fn share(&self, vectors: &Vectors, (agent, cluster): (&str, &str)) -> Result<f32, Error> {
        self.call(|models, store, model| models.call_share(store, model, vectors, agent, cluster))
    }

    /// Classifies a query among the given routes only; `None` if there are none. Pass the results
    /// of [`rank`](Self::rank) that the caller is allowed to use.
    pub fn judge(&self, vectors: &Vectors, among: &[Ranked]) -> Result<Option<Classified>, Error> {
        self.call(|models, store, model| models.call_judge(store, model, vectors, among))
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
        self.call(|models, store, model| {
            models.call_settle(store, model, question, evidence, vectors, among)
        })
    }

    /// Creates and drops an instance with this model, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.0.active.load().pool.instantiate_and_drop()
    }
}
