//! Handle of the health decider, which derives an agent's status from its probes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bindings::health::{Health as World, HealthPre as WorldPre};
use super::health::{Limits, Probe, Verdict};
use super::remote::{Remote, RemoteClient};
use super::{Backing, Handle};
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

/// The health decider, local or remote.
#[derive(Clone)]
pub struct Health(Backing<World>);

/// Wire format of a remote call.
#[derive(Serialize)]
enum Request<'a> {
    Judge {
        probes: &'a [Probe],
        limits: Limits,
        now_ms: u64,
    },
}

#[derive(Deserialize)]
enum Response {
    Judge(Verdict),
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
            Backing::Local(handle) => handle.pool.call(|store, guest| {
                guest
                    .kgents_health_judging()
                    .call_judge(store, probes, limits, now_ms)
            }),
            Backing::Remote(client) => {
                let Response::Judge(verdict) = client.ask(&Request::Judge {
                    probes,
                    limits,
                    now_ms,
                })?;
                Ok(verdict)
            }
        }
    }
}
