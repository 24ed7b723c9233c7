//! Handle of the health decider, which derives an agent's status from its probes and calls.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wasmtime::Store;
use wasmtime::component::InstancePre;

use super::bindings::health::exports::kgents::health::{judging, outcomes};
use super::health::{Assessment, Call, Limits, Probe, Verdict};
use super::remote::{Remote, RemoteClient};
use super::{Backing, Handle};
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;
use crate::store::StoreData;

/// The health decider, local or remote.
#[derive(Clone)]
pub struct Health(Backing<World>);

/// An instance. Its interfaces are bound one by one, because `outcomes` is optional.
struct World {
    judging: judging::Guest,
    outcomes: Option<outcomes::Guest>,
}

/// A component whose exports have been looked up.
struct WorldPre {
    component: InstancePre<StoreData>,
    judging: judging::GuestIndices,
    outcomes: Option<outcomes::GuestIndices>,
}

impl WorldPre {
    fn new(component: InstancePre<StoreData>) -> wasmtime::Result<Self> {
        Ok(Self {
            judging: judging::GuestIndices::new(&component)?,
            outcomes: outcomes::GuestIndices::new(&component).ok(),
            component,
        })
    }

    fn instantiate(&self, store: &mut Store<StoreData>) -> wasmtime::Result<World> {
        let instance = self.component.instantiate(&mut *store)?;
        let outcomes = self.outcomes.as_ref();
        let outcomes = outcomes.map(|indices| indices.load(&mut *store, &instance));
        Ok(World {
            outcomes: outcomes.transpose()?,
            judging: self.judging.load(store, &instance)?,
        })
    }
}

/// Wire format of a remote call.
#[derive(Serialize)]
enum Request<'a> {
    Judge {
        probes: &'a [Probe],
        limits: Limits,
        now_ms: u64,
    },
    Assess {
        probed: &'a Verdict,
        probes: &'a [Probe],
        callers: &'a [Vec<Call>],
        now_ms: u64,
    },
}

#[derive(Deserialize)]
enum Judged {
    Judge(Verdict),
}

#[derive(Deserialize)]
enum Assessed {
    Assess(Assessment),
}

impl Health {
    /// Loads the decider and fills its instance pool.
    pub fn load(engine: &Engine, artifact: &Artifact<'_>) -> Result<Self, Error> {
        Handle::open(engine, artifact, WorldPre::new, |world, store| {
            world.instantiate(store)
        })
        .map(|handle| Self(Backing::Local(handle)))
    }

    /// Uses a remote decider.
    pub fn remote(remote: Arc<dyn Remote>) -> Self {
        Self(Backing::Remote(RemoteClient::new("health", remote)))
    }

    /// Returns the origin of its machine code.
    pub fn origin(&self) -> Origin {
        self.0.origin()
    }

    /// Creates and drops an instance, to benchmark the cost of replacing one.
    pub fn instantiate(&self) -> Result<(), Error> {
        self.0.instantiate()
    }

    /// Derives an agent's status from its probes, given oldest first. `now_ms` is Unix time.
    pub fn judge(&self, probes: &[Probe], limits: Limits, now_ms: u64) -> Result<Verdict, Error> {
        match &self.0 {
            Backing::Local(handle) => handle
                .pool
                .call(|store, guest| guest.judging.call_judge(store, probes, limits, now_ms)),
            Backing::Remote(client) => {
                let Judged::Judge(verdict) = client.ask(&Request::Judge {
                    probes,
                    limits,
                    now_ms,
                })?;
                Ok(verdict)
            }
        }
    }

    /// Combines the verdict of an agent's probes with the calls of each caller, given oldest first.
    /// `None` if the decider does not have this function.
    pub fn assess(
        &self,
        probed: &Verdict,
        probes: &[Probe],
        callers: &[Vec<Call>],
        now_ms: u64,
    ) -> Result<Option<Assessment>, Error> {
        match &self.0 {
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                let outcomes = guest.outcomes.as_ref();
                outcomes
                    .map(|guest| guest.call_assess(store, probed, probes, callers, now_ms))
                    .transpose()
            }),
            Backing::Remote(client) => {
                let request = Request::Assess {
                    probed,
                    probes,
                    callers,
                    now_ms,
                };
                let response = client.ask_if_supported(&request)?;
                Ok(response.map(|Assessed::Assess(assessment)| assessment))
            }
        }
    }
}
