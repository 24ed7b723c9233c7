//! Handle of the pheromone decider, which validates pheromones and computes their decay.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bindings::pheromone::exports::kgents::pheromone::sensing;
use super::pheromone::{Draft, Filter, Pheromone, Problem, Sensed};
use super::remote::{Remote, RemoteClient};
use super::replacement::Replaceable;
use super::slot::{Instances, Slot};
use super::world::world;
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

world!("pheromone": sensing);

/// Pheromones in one request. That many fit into it even with the longest source and target.
const BATCH_MAX: usize = 1000;

/// The pheromone decider, local or remote.
#[derive(Clone)]
pub struct Pheromones {
    pub(super) slot: Arc<Slot<World>>,
    remote: Option<RemoteClient>,
}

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
        pheromones: Vec<&'a Pheromone>,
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
        let slot = Slot::load(engine, artifact, Instances::Pooled)?;
        Ok(Self { slot, remote: None })
    }

    /// Uses a remote decider.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            remote: Some(RemoteClient::new("pheromone", remote)),
            ..self
        }
    }

    /// Returns the decider in this process. It validates configuration, which must load while a
    /// remote decider is down.
    #[must_use]
    pub fn local(&self) -> Self {
        Self {
            slot: Arc::clone(&self.slot),
            remote: None,
        }
    }

    /// Returns the remote decider, unless a replacement takes precedence.
    fn remote(&self) -> Option<&RemoteClient> {
        self.remote.as_ref().filter(|_| !self.slot.is_replaced())
    }

    /// Returns the decider, to replace it or to read its digest.
    pub fn replaceable(&self) -> &dyn Replaceable {
        &*self.slot
    }

    /// Returns the origin of its machine code.
    pub fn origin(&self) -> Origin {
        self.remote()
            .map_or_else(|| self.slot.origin(), |_| Origin::Remote)
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.slot.instantiate()
    }

    /// Validates a draft and returns the pheromone, or the problems with its fields. `own_kinds`
    /// are the registered custom types. `now_ms` is Unix time.
    pub fn accept(
        &self,
        draft: &Draft,
        own_kinds: &[String],
        now_ms: u64,
    ) -> Result<Result<Pheromone, Vec<Problem>>, Error> {
        match self.remote() {
            None => self.slot.call(|guest: &sensing::Guest, store| {
                guest.call_accept(store, draft, own_kinds, now_ms)
            }),
            Some(client) => {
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
        match self.remote() {
            None => self.slot.call(|guest: &sensing::Guest, store| {
                guest.call_intensity(store, pheromone, now_ms)
            }),
            Some(client) => {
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
        match self.remote() {
            None => self.slot.call(|guest: &sensing::Guest, store| {
                guest.call_sense(store, pheromones, filter, now_ms)
            }),
            Some(client) => sense_remotely(client, pheromones, filter, now_ms),
        }
    }
}

/// Sends only the pheromones of the filter's kind and target, in batches, and merges the results.
fn sense_remotely(
    client: &RemoteClient,
    pheromones: &[Pheromone],
    filter: &Filter,
    now_ms: u64,
) -> Result<Vec<Sensed>, Error> {
    let is_needed = |(_, pheromone): &(u32, &Pheromone)| {
        let targets = filter.target.as_ref().zip(pheromone.target.as_ref());
        targets.is_none_or(|(wanted, target)| wanted == target)
            && filter
                .kind
                .as_ref()
                .is_none_or(|kind| *kind == pheromone.kind)
    };
    let needed: Vec<(u32, &Pheromone)> = (0..).zip(pheromones).filter(is_needed).collect();
    let mut merged = Vec::new();
    for batch in needed.chunks(BATCH_MAX) {
        let SenseResponse::Sense(sensed) = client.ask(&Request::Sense {
            pheromones: batch.iter().map(|(_, pheromone)| *pheromone).collect(),
            filter,
            now_ms,
        })?;
        for Sensed { index, intensity } in sensed {
            let unknown = || client.failed("the response names an unknown pheromone".to_owned());
            let (index, _) = *batch.get(index as usize).ok_or_else(unknown)?;
            merged.push(Sensed { index, intensity });
        }
    }
    merged.sort_by(|a, b| {
        b.intensity
            .total_cmp(&a.intensity)
            .then(a.index.cmp(&b.index))
    });
    if filter.limit > 0 {
        merged.truncate(filter.limit as usize);
    }
    Ok(merged)
}
