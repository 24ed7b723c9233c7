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

/// The pheromone decider, warm or elsewhere.
#[derive(Clone)]
pub struct Pheromones(Backing<World>);

/// The questions as they travel, and an answer to each.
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
    /// Load it.
    ///
    /// # Errors
    /// [`Error::Artifact`], [`Error::Imports`], [`Error::World`] or
    /// [`Error::Instance`].
    pub fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        Handle::open(engine, artifact, WorldPre::new, |world, store| {
            world.instantiate(store)
        })
        .map(|handle| Self(Backing::Warm(handle)))
    }

    /// Ask it elsewhere.
    pub fn remote(remote: Arc<dyn Remote>) -> Self {
        Self(Backing::Remote(RemoteClient::new("pheromone", remote)))
    }

    /// Where its machine code came from.
    pub fn origin(&self) -> Origin {
        self.0.origin()
    }

    /// Make an instance and drop it, as a replacement is made: for measuring.
    ///
    /// # Errors
    /// [`Error::Instance`].
    pub fn instantiate(&self) -> Result<(), Error> {
        self.0.instantiate()
    }

    /// Turn a draft into a pheromone, or say which of its fields are wrong.
    /// `own_kinds` are the registered types besides the built-in twelve;
    /// `now_ms` counts from the Unix epoch.
    ///
    /// # Errors
    /// [`Error::Trapped`], [`Error::Deadline`], [`Error::Memory`] or
    /// [`Error::Busy`]; [`Error::Remote`] where it is asked elsewhere.
    pub fn accept(
        &self,
        draft: &Draft,
        own_kinds: &[String],
        now_ms: u64,
    ) -> Result<Result<Pheromone, Vec<Problem>>, Error> {
        match &self.0 {
            Backing::Warm(handle) => handle.pool.call(|store, guest| {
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

    /// Strength at `now_ms` since the Unix epoch, 0.0 to 1.0.
    ///
    /// # Errors
    /// As [`Self::accept`].
    pub fn intensity(&self, pheromone: &Pheromone, now_ms: u64) -> Result<f64, Error> {
        match &self.0 {
            Backing::Warm(handle) => handle.pool.call(|store, guest| {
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

    /// What passes the filter at `now_ms`, strongest first, as indices into
    /// `pheromones`.
    ///
    /// # Errors
    /// As [`Self::accept`].
    pub fn sense(
        &self,
        pheromones: &[Pheromone],
        filter: &Filter,
        now_ms: u64,
    ) -> Result<Vec<Sensed>, Error> {
        match &self.0 {
            Backing::Warm(handle) => handle.pool.call(|store, guest| {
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
