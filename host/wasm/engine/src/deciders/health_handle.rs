//! Handle of the health decider, which derives an agent's status from its probes and calls.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bindings::health::exports::kgents::health::{backoff, failover, judging, outcomes};
use super::health::{Assessment, Call, Limits, Probe, Verdict};
use super::remote::{Remote, RemoteClient};
use super::replacement::Replaceable;
use super::slot::{Instances, Slot};
use super::world::world;
use crate::artifact::{Artifact, Origin};
use crate::engine::Engine;
use crate::error::Error;

world!("health": judging, outcomes, failover, backoff);

/// The health decider, local or remote.
#[derive(Clone)]
pub struct Health {
    pub(super) slot: Arc<Slot<World>>,
    remote: Option<RemoteClient>,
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
        let slot = Slot::load(engine, artifact, Instances::Pooled)?;
        Ok(Self { slot, remote: None })
    }

    /// Uses a remote decider. Sends no request yet.
    #[must_use]
    pub fn with_remote(self, remote: Arc<dyn Remote>) -> Self {
        Self {
            remote: Some(RemoteClient::new("health", remote)),
            ..self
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

    /// Derives an agent's status from its probes, given oldest first. `now_ms` is Unix time.
    pub fn judge(&self, probes: &[Probe], limits: Limits, now_ms: u64) -> Result<Verdict, Error> {
        match self.remote() {
            None => self.slot.call(|guest: &judging::Guest, store| {
                guest.call_judge(store, probes, limits, now_ms)
            }),
            Some(client) => {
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
        match self.remote() {
            None => self
                .slot
                .call_if_exported(|guest: &outcomes::Guest, store| {
                    guest.call_assess(store, probed, probes, callers, now_ms)
                }),
            Some(client) => {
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
