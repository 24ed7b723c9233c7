//! HTTP client for a reflex that runs in a Spin application (`components/reflexes`).

use std::sync::Arc;

use kgents_decide_wire::{from_json, to_json};
use serde::{Deserialize, Serialize};

use super::{Entry, Error, Fault, Manifest, Reaction, Stimulus};
use crate::deciders::Remote;

/// Where the list of reflexes is; each is below it, under its name.
const PATH: &str = "/reflexes";

/// A reflex elsewhere. Cheap to clone.
#[derive(Clone)]
pub struct Elsewhere {
    manifest: Arc<Manifest>,
    remote: Arc<dyn Remote>,
}

/// What is asked, as it travels.
#[derive(Serialize)]
pub struct Ask<'a> {
    stimulus: &'a Stimulus,
    memory: &'a [Entry],
}

impl<'a> Ask<'a> {
    /// What a reflex is asked, as it is sent to one elsewhere.
    pub const fn new(stimulus: &'a Stimulus, memory: &'a [Entry]) -> Self {
        Self { stimulus, memory }
    }
}

/// Records of `wit/reflex` by the names that they travel under, for whoever reads them as
/// JSON; null for numbers that JSON does not have.
pub fn worded(records: &impl Serialize) -> serde_json::Value {
    let json = to_json(records).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

#[derive(Deserialize)]
struct List {
    reflexes: Vec<Manifest>,
}

impl Elsewhere {
    /// The reflex of this name there.
    pub fn new(manifest: Manifest, remote: Arc<dyn Remote>) -> Self {
        Self {
            manifest: Arc::new(manifest),
            remote,
        }
    }

    /// All that are there, as they say of themselves. Asks, and blocks.
    ///
    /// # Errors
    /// [`Error::Elsewhere`].
    pub fn all(remote: Arc<dyn Remote>) -> Result<Vec<Self>, Error> {
        let list = remote.ask(PATH, None);
        let list = list.map_err(|why| failed(&*remote, why))?;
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

    /// What it says of itself.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Lets it react there. Blocks for the time of a request.
    ///
    /// # Errors
    /// [`Error::Silent`] when nobody answers there; else [`Error::Elsewhere`], also when it
    /// looped, took too much memory or trapped: there these look alike.
    pub fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        let body = to_json(&Ask::new(stimulus, memory))
            .map_err(|error| failed(&*self.remote, error.to_string()))?;
        let path = format!("{PATH}/{}", self.manifest.name);
        let answer = self.remote.ask(&path, Some(body));
        let answer = answer.map_err(|detail| match self.remote.is_silent() {
            true => Error::Silent {
                url: self.remote.url().to_owned(),
                detail,
            },
            false => failed(&*self.remote, detail),
        })?;
        from_json(&answer).map_err(|error| {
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
