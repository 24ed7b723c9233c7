//! One typed handle per decider, cheap to clone and safe to call from any thread. The
//! records are generated from `wit/` and documented there.
//!
//! Calls block for microseconds and never past their deadline, so async code may make them.
//! Four of the handles can call a [`Remote`] decider instead, at one HTTP request per call.

mod agents_handle;
mod bindings;
mod health_handle;
mod pheromone_handle;
mod policy_handle;
mod policy_remote;
mod remote;
mod router_handle;
mod router_model;

pub use agents_handle::Agents;
pub use health_handle::Health;
pub use pheromone_handle::Pheromones;
pub use policy_handle::{LoadError, Policy, PolicySet};
pub use remote::Remote;
pub use router_handle::Router;
pub use router_model::{LoadModelError, RouterModel};

use std::sync::Arc;

use remote::RemoteClient;
use wasmtime::Store;
use wasmtime::component::InstancePre;

use crate::artifact::{Artifact, Origin, Prepared, prepare};
use crate::engine::Engine;
use crate::error::Error;
use crate::memory_limiter::MemoryLimiter;
use crate::pool::{Pool, Warm};

/// Records of the router decider (`wit/router`).
pub mod router {
    pub use super::bindings::router::exports::kgents::router::routing::{
        Alternative, Among, Calibration, Candidate, Classed, Classified, Decision, Evidence,
        Examples, Features, Found, Head, Holder, Locality, Located, Logistic, Method, Named,
        Question, Ranked, Remembered, Route, Ruled, Rung, Sentences, Settled, Sides, Similar, Step,
        Tables, Tier, Vectors,
    };
}

/// Records of the policy decider (`wit/policy`).
pub mod policy {
    pub use super::bindings::policy::exports::kgents::policy::authorization::{
        Attribute, Kind, Problem, Query, Source, Subject, Value, Verdict,
    };
}

/// Records of the pheromone decider (`wit/pheromone`).
pub mod pheromone {
    pub use super::bindings::pheromone::exports::kgents::pheromone::sensing::{
        Draft, Filter, Pheromone, Problem, Sensed,
    };

    /// Types of pheromones that the decider accepts where no own ones are registered.
    pub const KINDS: [&str; 12] = [
        "METAPHOR",
        "WARNING",
        "MEMORY",
        "NARRATIVE",
        "OPPORTUNITY",
        "SCARCITY",
        "CAPABILITY",
        "STATE",
        "TEST",
        "INTENT",
        "DREAM",
        "CHAOS",
    ];
}

/// Records of the health decider (`wit/health`).
pub mod health {
    pub use super::bindings::health::exports::kgents::health::judging::{
        Limits, Outcome, Probe, Status, Verdict,
    };
}

/// Records of the decider behind the mesh's own agents (`wit/agents`).
pub mod agents {
    pub use super::bindings::agents::exports::kgents::agents::conversing::{
        Account, Amount, Consumer, Listing, Message, Operation, Outcome, Reply, Unclear,
    };
    pub use super::bindings::agents::exports::kgents::agents::governing::{
        Assessment, Change, Inquiry, Permission,
    };
}

/// The bytes of all five deciders.
#[derive(Clone, Copy, Debug)]
pub struct Artifacts<'a> {
    /// Where does this go?
    pub router: Artifact<'a>,
    /// May this caller do that?
    pub policy: Artifact<'a>,
    /// How strong is this signal now?
    pub pheromone: Artifact<'a>,
    /// Is this agent healthy?
    pub health: Artifact<'a>,
    /// What does this message to one of the mesh's own agents ask for?
    pub agents: Artifact<'a>,
}

/// All five deciders, loaded and warm.
#[derive(Clone)]
pub struct Deciders {
    /// Where does this go?
    pub router: Router,
    /// Makes sets of policies, which then say who may do what.
    pub policy: Policy,
    /// How strong is this signal now?
    pub pheromone: Pheromones,
    /// Is this agent healthy?
    pub health: Health,
    /// What does this message to one of the mesh's own agents ask for?
    pub agents: Agents,
}

impl Deciders {
    /// Load all five.
    ///
    /// # Errors
    /// The first decider that cannot be loaded, by name.
    pub fn load(engine: &Engine, artifacts: &Artifacts<'_>) -> Result<Self, Error> {
        Ok(Self {
            router: Router::load(engine, &artifacts.router)?,
            policy: Policy::load_decider(engine, &artifacts.policy)?,
            pheromone: Pheromones::load(engine, &artifacts.pheromone)?,
            health: Health::load(engine, &artifacts.health)?,
            agents: Agents::load(engine, &artifacts.agents)?,
        })
    }

    /// Ask four of them elsewhere, and load the one behind the mesh's own agents,
    /// which is nobody else's; and the router, which judges its models here
    /// ([`Router::remote`]).
    ///
    /// # Errors
    /// When one of these cannot be loaded. Nothing is asked yet.
    pub fn remote(
        engine: &Engine,
        router: &Artifact<'_>,
        agents: &Artifact<'_>,
        remote: Arc<dyn Remote>,
    ) -> Result<Self, Error> {
        Ok(Self {
            router: Router::remote(engine, router, Arc::clone(&remote))?,
            policy: Policy::remote(Arc::clone(&remote)),
            pheromone: Pheromones::remote(Arc::clone(&remote)),
            health: Health::remote(remote),
            agents: Agents::load(engine, agents)?,
        })
    }
}

/// A stateless decider: a local instance pool or a remote client.
enum Backing<T: Send + 'static> {
    Warm(Handle<T>),
    Remote(RemoteClient),
}

impl<T: Send + 'static> Clone for Backing<T> {
    fn clone(&self) -> Self {
        match self {
            Self::Warm(handle) => Self::Warm(handle.clone()),
            Self::Remote(client) => Self::Remote(client.clone()),
        }
    }
}

impl<T: Send + 'static> Backing<T> {
    fn origin(&self) -> Origin {
        match self {
            Self::Warm(handle) => handle.origin,
            Self::Remote(_) => Origin::Remote,
        }
    }

    /// Make an instance and drop it; of a decider elsewhere there is none to make.
    fn instantiate(&self) -> Result<(), Error> {
        match self {
            Self::Warm(handle) => handle.pool.make_one(),
            Self::Remote(_) => Ok(()),
        }
    }
}

/// A stateless decider: its warm instances and where its code came from.
struct Handle<T: Send + 'static> {
    pool: Pool<T>,
    origin: Origin,
}

impl<T: Send + 'static> Clone for Handle<T> {
    fn clone(&self) -> Self {
        Self {
            pool: self.pool.clone(),
            origin: self.origin,
        }
    }
}

impl<T: Send + 'static> Handle<T> {
    /// Load a component, check it against its world with `fit`, and warm up.
    fn open<P: Send + Sync + 'static>(
        engine: &Engine,
        artifact: &Artifact<'_>,
        fit: impl FnOnce(InstancePre<MemoryLimiter>) -> wasmtime::Result<P>,
        instantiate: impl Fn(&P, &mut Store<MemoryLimiter>) -> wasmtime::Result<T>
        + Send
        + Sync
        + 'static,
    ) -> Result<Self, Error> {
        let prepared = prepare(engine, artifact)?;
        let origin = prepared.origin;
        let (decider, world) = fitted(prepared, fit)?;
        Self::warm(engine, decider, origin, move |store| {
            instantiate(&world, store)
        })
    }

    /// Warm up a component that fits.
    fn warm(
        engine: &Engine,
        decider: String,
        origin: Origin,
        instantiate: impl Fn(&mut Store<MemoryLimiter>) -> wasmtime::Result<T> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let limits = engine.config().small;
        let make = {
            let (engine, decider) = (engine.clone(), decider.clone());
            move || {
                Warm::load(&engine, &limits, &instantiate)
                    .map_err(|error| no_instance(&decider, &error))
            }
        };
        let pool = Pool::new(engine, &decider, limits, None, Box::new(make))?;
        Ok(Self { pool, origin })
    }
}

/// Check a component's exports against its world.
fn fitted<P>(
    prepared: Prepared,
    fit: impl FnOnce(InstancePre<MemoryLimiter>) -> wasmtime::Result<P>,
) -> Result<(String, P), Error> {
    let Prepared {
        name, component, ..
    } = prepared;
    match fit(component) {
        Ok(world) => Ok((name, world)),
        Err(error) => Err(Error::World {
            decider: name,
            detail: format!("{error:#}"),
        }),
    }
}

fn no_instance(decider: &str, error: &wasmtime::Error) -> Error {
    Error::Instance {
        decider: decider.to_owned(),
        detail: format!("{error:#}"),
    }
}
