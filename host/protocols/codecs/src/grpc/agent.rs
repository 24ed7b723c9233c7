//! gRPC client codec: encodes a request to an agent, and decodes its messages and trailers.

use std::collections::VecDeque;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use kgents_types::result_metadata::{self, Shape};
use kgents_types::{Dialect, Failure, Operation, Payload, json};

use super::{Frames, PATH, ended, frame, is_grpc};
use crate::agent_error::{by_status, invalid, rpc_status_failure};
use crate::protobuf::{Method, message, method, pack, unpack, with_text};

/// An encoded gRPC request to an agent.
#[derive(Debug)]
pub struct AgentRequest {
    /// Path and query.
    pub path: String,
    /// The whole body.
    pub body: Bytes,
    /// The decoder for the response.
    pub answers: AgentResponses,
}

/// Encodes an operation for an agent whose tenant is `tenant`, which may be empty. A request that
/// arrived over gRPC keeps its bytes.
///
/// # Errors
/// `InvalidParams` for a value that protobuf cannot represent, `Internal` for an operation that is
/// never forwarded.
pub fn ask(operation: &Operation, tenant: &str, bytes_max: usize) -> Result<AgentRequest, Failure> {
    let not_forwardable = || {
        let message = format!("`{}` cannot be forwarded to an agent", operation.name());
        Failure::new(kgents_types::FailureKind::Internal, message)
    };
    let (shape, params) = crate::upstream::shape_and_params(operation)?;
    let method = method(operation.name()).ok_or_else(not_forwardable)?;
    let request = message(method.request).ok_or_else(not_forwardable)?;
    let invalid_params =
        |error: crate::protobuf::CodecError| kgents_types::validate::invalid(error.to_string());
    let bytes = match params.in_dialect(Dialect::Protobuf) {
        Some(bytes) => bytes.clone(),
        None => Bytes::from(pack(request, params.as_bytes()).map_err(invalid_params)?),
    };
    let field = request
        .by_name("tenant")
        .map_or(0, |(_, field)| field.number);
    let (bytes, _) = with_text(&bytes, field, tenant).map_err(invalid_params)?;
    Ok(AgentRequest {
        path: format!("{PATH}{}", method.name),
        body: frame(&bytes).ok_or_else(not_forwardable)?,
        answers: AgentResponses {
            method,
            shape,
            frames: Frames::new(bytes_max),
            ready: VecDeque::new(),
            is_over: false,
        },
    })
}

/// Decodes the messages of an agent's response. A failure is always the last item.
#[derive(Debug)]
pub struct AgentResponses {
    method: &'static Method,
    shape: Shape,
    frames: Frames,
    ready: VecDeque<Result<Payload, Failure>>,
    is_over: bool,
}

impl AgentResponses {
    /// Processes the response head. An error status or a trailers-only response ends here.
    pub fn begin(&mut self, status: StatusCode, headers: &HeaderMap) {
        if ended(headers).is_some() {
            self.end(Some(headers));
        } else if status != StatusCode::OK {
            self.fail(by_status(status));
        } else if !is_grpc(headers) {
            self.fail(invalid("the agent's response is not gRPC"));
        }
    }

    /// Processes a chunk of the body; chunk boundaries do not matter.
    pub fn feed(&mut self, chunk: &[u8]) {
        if self.is_over {
            return;
        }
        self.frames.feed(chunk);
        while !self.is_over {
            match self.frames.step() {
                Ok(None) => return,
                // Fail now, instead of reading surplus messages until the deadline.
                Ok(Some(_)) if !self.method.streams && !self.ready.is_empty() => {
                    self.fail(invalid(
                        "the agent's response contains more than one message",
                    ));
                }
                Ok(Some(message)) => match self.read(message) {
                    Ok(payload) => self.ready.push_back(Ok(payload)),
                    Err(failure) => self.fail(failure),
                },
                Err(error) => self.fail(invalid(format!("the agent sent {error}"))),
            }
        }
    }

    /// Processes the end of the body, with its trailers.
    pub fn end(&mut self, trailers: Option<&HeaderMap>) {
        if self.is_over {
            return;
        }
        match trailers.and_then(ended) {
            Some(status) if status.code != 0 => self.fail(rpc_status_failure(&status)),
            Some(_) if !self.frames.has_partial() => self.is_over = true,
            Some(_) => self.fail(invalid(
                "the agent's response ended in the middle of a message",
            )),
            None => self.fail(invalid("the agent's response ended without a status")),
        }
    }

    /// Whether the response has ended or failed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns the response of a unary method, after it has ended.
    ///
    /// # Errors
    /// The agent's error, or `InvalidAgentResponse` unless there is exactly one message.
    pub fn only(mut self) -> Result<Payload, Failure> {
        let last = self.ready.pop_back();
        last.unwrap_or_else(|| Err(invalid("the agent's response contains no message")))
    }

    fn read(&self, bytes: Bytes) -> Result<Payload, Failure> {
        let Some(response) = message(self.method.response) else {
            return Ok(Payload::trusted(Bytes::from_static(b"{}")));
        };
        let invalid_response =
            |problem: String| invalid(format!("in the agent's response, {problem}"));
        let payload =
            unpack(response, &bytes).map_err(|error| invalid_response(error.to_string()))?;
        let text = json::text(payload.as_bytes())
            .map_err(|_| invalid_response("the message is not valid JSON".to_owned()))?;
        result_metadata::check(text, self.shape).map_err(|error| invalid(error.to_string()))?;
        Ok(payload.translated_from(Dialect::Protobuf, bytes))
    }

    fn fail(&mut self, failure: Failure) {
        if !std::mem::replace(&mut self.is_over, true) {
            self.ready.push_back(Err(failure));
        }
    }
}

impl Iterator for AgentResponses {
    type Item = Result<Payload, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.ready.pop_front()
    }
}
