//! JSON client for remote deciders (`/v1/decide`).

use std::sync::Arc;
use std::time::Duration;

use kgents_decide_wire::{BODY_BYTES_MAX, from_json, path, to_json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

/// A request to a remote decider or reflex failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The response has an error status.
    #[error("the server returned {code} {reason}: {message}")]
    Status {
        /// The HTTP status code.
        code: u16,
        /// The code's reason phrase, such as `Bad Request`.
        reason: &'static str,
        /// The beginning of the server's error message.
        message: String,
    },
    /// No complete response arrived within this time.
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    /// The transport did not send the request, or could not read the response.
    #[error(transparent)]
    Transport(Box<dyn std::error::Error + Send + Sync>),
}

impl RemoteError {
    /// The message, followed by those of its sources.
    pub(crate) fn into_detail(self) -> String {
        kgents_types::error_chain(&self)
    }
}

/// Transport to remote deciders or reflexes. It keeps HTTP out of this crate.
pub trait Remote: Send + Sync {
    /// Returns the base URL, for error messages.
    fn url(&self) -> &str;

    /// POSTs `body` to `path`, or sends a GET if there is no body. Returns the body of a successful
    /// response.
    ///
    /// Blocks. Implementations must enforce a timeout, because callers may be async or hold locks.
    fn ask(&self, path: &str, body: Option<Vec<u8>>) -> Result<Vec<u8>, RemoteError>;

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
        match self.post(self.body(request)?)? {
            Err(RemoteError::Status {
                code: code @ 400..500,
                ..
            }) => {
                tracing::debug!(
                    decider = self.decider,
                    status = code,
                    "the remote decider lacks a function; using an earlier one"
                );
                Ok(None)
            }
            response => self.decode(response).map(Some),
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
        self.decode(self.post(body)?)
    }

    /// Sends an encoded request. The outer error is for a request that is too large to send.
    fn post(&self, body: Vec<u8>) -> Result<Result<Vec<u8>, RemoteError>, Error> {
        if body.len() > BODY_BYTES_MAX {
            let bytes = body.len();
            return Err(self.failed(format!(
                "the request is too large ({bytes} bytes, limit {BODY_BYTES_MAX})"
            )));
        }
        Ok(self.remote.ask(&path(self.decider), Some(body)))
    }

    fn decode<Response: DeserializeOwned>(
        &self,
        response: Result<Vec<u8>, RemoteError>,
    ) -> Result<Response, Error> {
        let response = response.map_err(|error| self.failed(error.into_detail()))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot connect")]
    struct ConnectError(#[source] std::io::Error);

    #[test]
    fn the_detail_of_a_transport_error_has_each_cause_once() {
        let error = ConnectError(std::io::Error::other("connection refused"));
        assert_eq!(
            RemoteError::Transport(error.into()).into_detail(),
            "cannot connect: connection refused"
        );
    }
}
