//! Handle of the pheromone decider, which validates pheromones and computes their decay.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bindings::pheromone::{Pheromone as World, PheromonePre as WorldPre};
use super::pheromone::{Draft, Filter, Pheromone, Problem, Sensed};
use super::remote::{Remote, RemoteClient};
use super::{Backing, Handle};
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

/// The pheromone decider, local or remote.
#[derive(Clone)]
pub struct Pheromones(Backing<World>);

/// Wire format of a remote call. Each variant has a response type below.
#[derive(Serialize)]
enum Request<'a> {
    Accept {
        draft: &'a Draft,
        own_kinds: &'a [String],
        now_ms: u64,
    },
    Intensity {
        pheromone: &'a Pheromone,
        now_ms: u64,
    },
    Sense {
        pheromones: &'a [Pheromone],
        filter: &'a Filter,
        now_ms: u64,
    },
}

#[derive(Deserialize)]
enum AcceptResponse {
    Accept(Result<Pheromone, Vec<Problem>>),
}

#[derive(Deserialize)]
enum IntensityResponse {
    Intensity(f64),
}

#[derive(Deserialize)]
enum SenseResponse {
    Sense(Vec<Sensed>),
}

impl Pheromones {
    /// Loads the decider and fills its instance pool.
    pub fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        Handle::open(engine, artifact, WorldPre::new, |world, store| {
            world.instantiate(store)
        })
        .map(|handle| Self(Backing::Local(handle)))
    }

    /// Uses a remote decider.
    pub fn remote(remote: Arc<dyn Remote>) -> Self {
        Self(Backing::Remote(RemoteClient::new("pheromone", remote)))
    }

    /// Returns the origin of its machine code.
    pub fn origin(&self) -> Origin {
        self.0.origin()
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.0.instantiate()
    }

    /// Validates a draft and returns the pheromone, or the problems with its fields. `own_kinds`
    /// are the registered custom types. `now_ms` is Unix time.
    pub fn accept(
        &self,
        draft: &Draft,
        own_kinds: &[String],
        now_ms: u64,
    ) -> Result<Result<Pheromone, Vec<Problem>>, Error> {
        match &self.0 {
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                guest
                    .kgents_pheromone_sensing()
                    .call_accept(store, draft, own_kinds, now_ms)
            }),
            Backing::Remote(client) => {
                let AcceptResponse::Accept(accepted) = client.ask(&Request::Accept {
                    draft,
                    own_kinds,
                    now_ms,
                })?;
                Ok(accepted)
            }
        }
    }

    /// Computes the intensity, 0.0 to 1.0, at Unix time `now_ms`.
    pub fn intensity(&self, pheromone: &Pheromone, now_ms: u64) -> Result<f64, Error> {
        match &self.0 {
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                guest
                    .kgents_pheromone_sensing()
                    .call_intensity(store, pheromone, now_ms)
            }),
            Backing::Remote(client) => {
                let IntensityResponse::Intensity(intensity) =
                    client.ask(&Request::Intensity { pheromone, now_ms })?;
                Ok(intensity)
            }
        }
    }

    /// Returns the pheromones that match the filter at `now_ms`, strongest first, as indices into
    /// `pheromones`.
    pub fn sense(
        &self,
        pheromones: &[Pheromone],
        filter: &Filter,
        now_ms: u64,
    ) -> Result<Vec<Sensed>, Error> {
        match &self.0 {
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                guest
                    .kgents_pheromone_sensing()
                    .call_sense(store, pheromones, filter, now_ms)
            }),
            Backing::Remote(client) => {
                let SenseResponse::Sense(sensed) = client.ask(&Request::Sense {
                    pheromones,
                    filter,
                    now_ms,
                })?;
                Ok(sensed)
            }
        }
    }
}
