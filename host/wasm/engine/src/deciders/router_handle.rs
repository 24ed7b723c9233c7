//! Handle of the router decider.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bindings::router::Router as World;
use super::remote::{Remote, RemoteClient};
use super::router::{Evidence, Locality, Located, Question, Sides, Step, Tables};
use super::router_model::{Factory, LoadModelError, RouterModel};
use super::{Backing, Handle};
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

/// The router decider, local or remote.
#[derive(Clone)]
pub struct Router {
    backing: Backing<World>,
    /// Runs `locate` locally, because a remote decider from an earlier release does not have it.
    local: Handle<World>,
    models: Arc<Factory>,
}

/// Wire format of a remote call.
#[derive(Serialize)]
enum Request<'a> {
    Decide {
        question: &'a Question,
        evidence: &'a Evidence,
    },
}

#[derive(Deserialize)]
enum Response {
    Decide(Step),
}

impl Router {
    /// Loads the decider and fills its instance pool.
    pub fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        let models = Arc::new(Factory::load(engine, artifact)?);
        let instantiate = {
            let models = Arc::clone(&models);
            move |store: &mut _| models.instantiate(store)
        };
        let handle = Handle::with_pool(engine, models.decider(), models.origin(), instantiate)?;
        Ok(Self {
            backing: Backing::Local(handle.clone()),
            local: handle,
            models,
        })
    }

    /// Uses a remote decider for routing decisions. Sends no request yet.
    ///
    /// Models are still evaluated locally, and only their output is sent as evidence. A remote
    /// decider is stateless, so each request would otherwise carry megabytes of tables.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            backing: Backing::Remote(RemoteClient::new("router", remote)),
            ..self
        }
    }

    /// Returns the origin of the machine code that makes routing decisions.
    pub fn origin(&self) -> Origin {
        self.backing.origin()
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.backing.instantiate()
    }

    /// Returns a routing decision, or the stage whose evidence is needed next.
    pub fn decide(&self, question: &Question, evidence: &Evidence) -> Result<Step, Error> {
        match &self.backing {
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                guest
                    .kgents_router_routing()
                    .call_decide(store, question, evidence)
            }),
            Backing::Remote(client) => {
                let Response::Decide(step) = client.ask(&Request::Decide { question, evidence })?;
                Ok(step)
            }
        }
    }

    /// Chooses between this cluster and others; `None` if it needs `sides.remote`.
    pub fn locate(&self, sides: &Sides, locality: Locality) -> Result<Option<Located>, Error> {
        self.local.pool.call(|store, guest| {
            guest
                .kgents_router_routing()
                .call_locate(store, sides, locality)
        })
    }

    /// Loads a trained model into a new pool, and blocks until the pool is full. Models loaded
    /// earlier stay usable.
    pub fn model(&self, tables: &Tables) -> Result<RouterModel, LoadModelError> {
        self.models.model(tables)
    }
}
