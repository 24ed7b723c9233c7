//! JSON client for remote deciders (`/v1/decide`).

use std::sync::Arc;

use kgents_decide_wire::{BODY_BYTES_MAX, from_json, path, to_json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// The way to deciders or reflexes that are deployed elsewhere. This crate speaks no HTTP.
pub trait Remote: Send + Sync {
    /// Where they are, for messages.
    fn url(&self) -> &str;

    /// Sends `body` to `path` (POST), or asks for what is there (GET) if there is none,
    /// and returns the body of the answer, if that is a success. Blocks, with a bound of its own: a call may be made from
    /// async code, and with locks held.
    ///
    /// # Errors
    /// Why there is no such answer, in words.
    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, String>;

    /// Whether they did not answer in time, and have not answered since.
    fn is_silent(&self) -> bool {
        false
    }
}

/// One decider elsewhere.
#[derive(Clone)]
pub(super) struct RemoteClient {
    decider: &'static str,
    remote: Arc<dyn Remote>,
}

impl RemoteClient {
    pub(super) fn new(decider: &'static str, remote: Arc<dyn Remote>) -> Self {
        Self { decider, remote }
    }

    /// Asks; `Response` is what may be answered to this question.
    pub(super) fn ask<Response: DeserializeOwned>(
        &self,
        ask: &impl Serialize,
    ) -> Result<Response, Error> {
        self.send(self.body(ask)?)
    }

    /// The question as JSON, whatever its size.
    pub(super) fn body(&self, ask: &impl Serialize) -> Result<Vec<u8>, Error> {
        to_json(ask).map_err(|error| self.failed(error.to_string()))
    }

    /// Asks with a body made before.
    pub(super) fn send<Response: DeserializeOwned>(
        &self,
        body: Vec<u8>,
    ) -> Result<Response, Error> {
        if body.len() > BODY_BYTES_MAX {
            let bytes = body.len();
            return Err(self.failed(format!(
                "the request is too large ({bytes} bytes, limit {BODY_BYTES_MAX})"
            )));
        }
        let answer = self.remote.ask(&path(self.decider), Some(body));
        let answer = answer.map_err(|why| self.failed(why))?;
        from_json(&answer).map_err(|error| self.failed(format!("invalid response: {error}")))
    }

    pub(super) fn failed(&self, detail: String) -> Error {
        Error::Remote {
            decider: self.decider.to_owned(),
            url: self.remote.url().to_owned(),
            detail,
        }
    }
}
