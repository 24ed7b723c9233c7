//! HTTP client for a reflex that runs in a Spin application (`components/reflexes`).

use std::sync::Arc;

use kgents_decide_wire::{from_json, to_json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Entry, Error, Fault, Manifest, Reaction, Stimulus, call};
use crate::deciders::Remote;

/// Path of the reflex list. Each reflex is at `PATH/NAME`.
const PATH: &str = "/reflexes";

/// A reflex that runs remotely. Cheap to clone.
#[derive(Clone)]
pub struct RemoteReflex {
    manifest: Arc<Manifest>,
    remote: Arc<dyn Remote>,
}

/// The request body for running a remote reflex.
#[derive(Serialize)]
pub struct Ask<'a> {
    stimulus: &'a Stimulus,
    memory: &'a [Entry],
}

/// The request body for running a remote reflex whose manifest has `calls`.
#[derive(Serialize)]
pub struct AskAboutCall<'a> {
    /// The call.
    pub call: &'a call::Call,
    /// The reflex's memory.
    pub memory: &'a [Entry],
}

impl<'a> Ask<'a> {
    /// Borrows the inputs of one run.
    pub const fn new(stimulus: &'a Stimulus, memory: &'a [Entry]) -> Self {
        Self { stimulus, memory }
    }
}

/// Converts records of `wit/reflex` to JSON with their wire names. Non-finite numbers become null.
pub fn to_wire_json(records: &impl Serialize) -> serde_json::Value {
    let json = to_json(records).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

#[derive(Deserialize)]
struct List {
    reflexes: Vec<Manifest>,
}

impl RemoteReflex {
    /// Creates a client for the remote reflex that `manifest` names.
    pub fn new(manifest: Manifest, remote: Arc<dyn Remote>) -> Self {
        Self {
            manifest: Arc::new(manifest),
            remote,
        }
    }

    /// Fetches the manifests of all remote reflexes. Blocks.
    pub fn all(remote: Arc<dyn Remote>) -> Result<Vec<Self>, Error> {
        let list = remote.ask(PATH, None);
        let list = list.map_err(|error| failed(&*remote, error.into_detail()))?;
        let List { reflexes } = serde_json::from_slice(&list).map_err(|error| {
            failed(
                &*remote,
                format!("invalid reflex list in the response: {error}"),
            )
        })?;
        let reflexes = reflexes.into_iter();
        Ok(reflexes
            .map(|manifest| Self::new(manifest, Arc::clone(&remote)))
            .collect())
    }

    /// Returns the reflex's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Runs the reflex remotely. Blocks for one request.
    ///
    /// # Errors
    /// [`Error::Silent`] if the server is timing out, otherwise [`Error::Elsewhere`]. The server
    /// does not distinguish deadlines, memory limits and traps.
    pub fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        self.ask(&Ask::new(stimulus, memory))
    }

    /// Like [`Self::react`], for a reflex whose manifest has `calls`.
    pub fn inspect(
        &self,
        call: &call::Call,
        memory: &[Entry],
    ) -> Result<Result<call::Reaction, Fault>, Error> {
        self.ask(&AskAboutCall { call, memory })
    }

    fn ask<T: DeserializeOwned>(&self, request: &impl Serialize) -> Result<T, Error> {
        let body = to_json(request).map_err(|error| failed(&*self.remote, error.to_string()))?;
        let path = format!("{PATH}/{}", self.manifest.name);
        let response = self.remote.ask(&path, Some(body));
        let response = response.map_err(|error| {
            let detail = error.into_detail();
            if self.remote.is_silent() {
                Error::Silent {
                    url: self.remote.url().to_owned(),
                    detail,
                }
            } else {
                failed(&*self.remote, detail)
            }
        })?;
        from_json(&response).map_err(|error| {
            failed(
                &*self.remote,
                format!("invalid reaction in the response: {error}"),
            )
        })
    }
}

fn failed(remote: &dyn Remote, detail: String) -> Error {
    Error::Elsewhere {
        url: remote.url().to_owned(),
        detail,
    }
}
