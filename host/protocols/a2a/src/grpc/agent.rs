//! gRPC client codec: encodes a request to an agent, and decodes its messages and trailers.

use std::collections::VecDeque;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use kgents_types::result_metadata::{self, Shape};
use kgents_types::{Dialect, Failure, Operation, Payload, json};

use super::{Frames, PATH, ended, frame, is_grpc};
use crate::agent_error::{by_status, invalid, rpc_status_failure};
use crate::protobuf::{Method, message, method, pack, unpack, with_text};

/// A call on its way to an agent.
#[derive(Debug)]
pub struct AgentRequest {
    /// Path and query.
    pub path: String,
    /// The whole body.
    pub body: Bytes,
    /// What reads the answer.
    pub answers: AgentResponses,
}

/// Writes an operation for an agent that knows itself as `tenant`, which may be
/// empty. Bytes that came from gRPC leave as they came.
///
/// # Errors
/// `InvalidParams` for what protobuf cannot hold, `Internal` for an operation that no
/// agent is asked.
pub fn ask(operation: &Operation, tenant: &str, bytes_max: usize) -> Result<AgentRequest, Failure> {
    let odd = || {
        let message = format!("`{}` cannot be forwarded to an agent", operation.name());
        Failure::new(kgents_types::FailureKind::Internal, message)
    };
    let (shape, params) = crate::upstream::asked(operation)?;
    let method = method(operation.name()).ok_or_else(odd)?;
    let request = message(method.request).ok_or_else(odd)?;
    let broken =
        |broken: crate::protobuf::CodecError| kgents_types::validate::invalid(broken.to_string());
    let bytes = match params.in_dialect(Dialect::Protobuf) {
        Some(bytes) => bytes.clone(),
        None => Bytes::from(pack(request, params.as_bytes()).map_err(broken)?),
    };
    let field = request
        .by_name("tenant")
        .map_or(0, |(_, field)| field.number);
    let (bytes, _) = with_text(&bytes, field, tenant).map_err(broken)?;
    Ok(AgentRequest {
        path: format!("{PATH}{}", method.name),
        body: frame(&bytes).ok_or_else(odd)?,
        answers: AgentResponses {
            method,
            shape,
            frames: Frames::new(bytes_max),
            ready: VecDeque::new(),
            is_over: false,
        },
    })
}

/// The messages of an agent's answer. The first failure is the last thing it gives.
#[derive(Debug)]
pub struct AgentResponses {
    method: &'static Method,
    shape: Shape,
    frames: Frames,
    ready: VecDeque<Result<Payload, Failure>>,
    is_over: bool,
}

impl AgentResponses {
    /// Takes the head of the answer; one that fails at once ends here.
    pub fn begin(&mut self, status: StatusCode, headers: &HeaderMap) {
        if ended(headers).is_some() {
            self.end(Some(headers));
        } else if status != StatusCode::OK {
            self.fail(by_status(status));
        } else if !is_grpc(headers) {
            self.fail(invalid("the agent's response is not gRPC"));
        }
    }

    /// Takes bytes as they come, cut anywhere.
    pub fn feed(&mut self, chunk: &[u8]) {
        if self.is_over {
            return;
        }
        self.frames.feed(chunk);
        while !self.is_over {
            match self.frames.step() {
                Ok(None) => return,
                // Who sends messages without end is not listened to until the deadline.
                Ok(Some(_)) if !self.method.streams && !self.ready.is_empty() => {
                    self.fail(invalid(
                        "the agent's response contains more than one message",
                    ));
                }
                Ok(Some(message)) => match self.read(message) {
                    Ok(payload) => self.ready.push_back(Ok(payload)),
                    Err(failure) => self.fail(failure),
                },
                Err(unread) => self.fail(invalid(format!("the agent sent {unread}"))),
            }
        }
    }

    /// To be called when the body has ended, with what came after it.
    pub fn end(&mut self, trailers: Option<&HeaderMap>) {
        if self.is_over {
            return;
        }
        match trailers.and_then(ended) {
            Some(status) if status.code != 0 => self.fail(rpc_status_failure(&status)),
            Some(_) if !self.frames.is_inside() => self.is_over = true,
            Some(_) => self.fail(invalid(
                "the agent's response ended in the middle of a message",
            )),
            None => self.fail(invalid("the agent's response ended without a status")),
        }
    }

    /// Whether all is said, so that nothing more need be read.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// The answer to a method that has one, once it has ended.
    ///
    /// # Errors
    /// The agent's, or `InvalidAgentResponse` where there is none, or more than one.
    pub fn only(mut self) -> Result<Payload, Failure> {
        let last = self.ready.pop_back();
        last.unwrap_or_else(|| Err(invalid("the agent's response contains no message")))
    }

    fn read(&self, bytes: Bytes) -> Result<Payload, Failure> {
        let Some(response) = message(self.method.response) else {
            return Ok(Payload::trusted(Bytes::from_static(b"{}")));
        };
        let odd = |what: String| invalid(format!("in the agent's response, {what}"));
        let payload = unpack(response, &bytes).map_err(|broken| odd(broken.to_string()))?;
        let text = json::text(payload.as_bytes())
            .map_err(|_| odd("the message is not valid JSON".to_owned()))?;
        result_metadata::check(text, self.shape).map_err(invalid)?;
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
