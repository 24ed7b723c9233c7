//! Reads the whole body of a response, up to a limit.

use super::pool::Reply;
use bytes::{Bytes, BytesMut};
use kgents_types::{Cause, Failure, FailureKind};

/// Why a response's body was not read. The message completes "the server returned".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The connection ended before the body did.
    #[error("an incomplete response")]
    Incomplete,
    /// The body is longer than this many bytes.
    #[error("more than {0} bytes")]
    TooLarge(usize),
}

impl BodyError {
    /// The failure of a call whose response came from `agent`.
    pub(super) fn failure(self, agent: &str) -> Failure {
        let failure = invalid_response(agent, &self.to_string());
        match self {
            Self::Incomplete => failure.caused_by(Cause::ConnectionClosed),
            Self::TooLarge(_) => failure,
        }
    }
}

/// Reads a body of at most `max` bytes.
pub(super) async fn read_body(mut reply: Reply, max: usize) -> Result<Bytes, BodyError> {
    let mut single: Option<Bytes> = None;
    let mut buffer = BytesMut::new();
    while let Some(data) = reply.data().await {
        let data = data.map_err(|_| BodyError::Incomplete)?;
        if single.as_ref().map_or(0, Bytes::len) + buffer.len() + data.len() > max {
            return Err(BodyError::TooLarge(max));
        }
        // Most responses are one frame, which is not copied.
        match (&single, buffer.is_empty()) {
            (None, true) => single = Some(data),
            (Some(first), true) => {
                buffer.extend_from_slice(first);
                buffer.extend_from_slice(&data);
                single = None;
            }
            _ => buffer.extend_from_slice(&data),
        }
    }
    Ok(single.unwrap_or_else(|| buffer.freeze()))
}

/// The failure of a response that cannot be used. `problem` completes "the agent returned".
pub(super) fn invalid_response(agent: &str, problem: &str) -> Failure {
    let message = format!("`{agent}` returned {problem}");
    Failure::new(FailureKind::InvalidAgentResponse, message)
}
