//! JSON client for remote deciders (`/v1/decide`).

use std::sync::Arc;

use kgents_decide_wire::{BODY_BYTES_MAX, from_json, path, to_json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// How a [`Remote`] begins the message for a response with an error status, which follows.
pub const ERROR_STATUS: &str = "the server returned ";

/// Transport to remote deciders or reflexes. It keeps HTTP out of this crate.
pub trait Remote: Send + Sync {
    /// Returns the base URL, for error messages.
    fn url(&self) -> &str;

    /// POSTs `body` to `path`, or sends a GET if there is no body. Returns the body of a successful
    /// response, or an error message.
    ///
    /// Blocks. Implementations must enforce a timeout, because callers may be async or hold locks.
    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, String>;

    /// Whether a request timed out and none has been answered since.
    fn is_silent(&self) -> bool {
        false
    }
}

/// Client of one remote decider.
#[derive(Clone)]
pub(super) struct RemoteClient {
    decider: &'static str,
    remote: Arc<dyn Remote>,
}

impl RemoteClient {
    pub(super) fn new(decider: &'static str, remote: Arc<dyn Remote>) -> Self {
        Self { decider, remote }
    }

    /// Encodes and sends a request, and decodes the response.
    pub(super) fn ask<Response: DeserializeOwned>(
        &self,
        request: &impl Serialize,
    ) -> Result<Response, Error> {
        self.send(self.body(request)?)
    }

    /// Like [`Self::ask`], but returns `None` for a client error (4xx), with which a decider from an
    /// earlier release refuses a function that it does not have.
    pub(super) fn ask_if_supported<Response: DeserializeOwned>(
        &self,
        request: &impl Serialize,
    ) -> Result<Option<Response>, Error> {
        let is_refusal = |detail: &str| {
            let status = detail.strip_prefix(ERROR_STATUS);
            status.is_some_and(|status| status.starts_with('4'))
        };
        match self.ask(request) {
            Err(Error::Remote { detail, .. }) if is_refusal(&detail) => Ok(None),
            response => response.map(Some),
        }
    }

    /// Encodes a request as JSON, without checking its size.
    pub(super) fn body(&self, request: &impl Serialize) -> Result<Vec<u8>, Error> {
        to_json(request).map_err(|error| self.failed(error.to_string()))
    }

    /// Sends an encoded request and decodes the response.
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
        let response = self.remote.ask(&path(self.decider), Some(body));
        let response = response.map_err(|detail| self.failed(detail))?;
        from_json(&response).map_err(|error| self.failed(format!("invalid response: {error}")))
    }

    pub(super) fn failed(&self, detail: String) -> Error {
        Error::Remote {
            decider: self.decider.to_owned(),
            url: self.remote.url().to_owned(),
            detail,
        }
    }
}
