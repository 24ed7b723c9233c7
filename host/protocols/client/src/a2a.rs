//! A2A 1.0 calls over JSON-RPC. They have no timeout: the mesh enforces one.

use std::collections::VecDeque;

use bytes::Bytes;
use http::{Method, StatusCode, header};
use reqwest::Response;
use serde_json::Value;

use crate::client::{Client, JSON};
use crate::error::{Error, Refusal};
use crate::events::Events;
use crate::headers::Head;
use crate::message::Message;

const EVENT_STREAM: &str = "text/event-stream";

/// An agent's response.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Which agent responded, and how it was chosen.
    pub head: Head,
    /// The JSON-RPC result, such as A2A's SendMessageResponse.
    pub result: Value,
}

/// An agent's streamed response.
pub struct Stream {
    /// Which agent responds, and how it was chosen.
    pub head: Head,
    client: Client,
    response: Option<Response>,
    events: Events,
    ready: VecDeque<Bytes>,
}

impl Client {
    /// Sends a message to `agent`, or to the mesh, which routes it.
    pub async fn send(&self, agent: Option<&str>, message: &Message<'_>) -> Result<Answer, Error> {
        self.send_rpc(agent, message.to_json()).await
    }

    /// Sends any other A2A request to `agent`, or to the mesh.
    pub async fn rpc(
        &self,
        agent: Option<&str>,
        method: &str,
        params: &Value,
    ) -> Result<Answer, Error> {
        let request =
            serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        self.send_rpc(agent, request.to_string().into_bytes()).await
    }

    /// Sends a message and streams the response.
    pub async fn stream(
        &self,
        agent: Option<&str>,
        message: &Message<'_>,
    ) -> Result<Stream, Error> {
        let response = self
            .post_rpc(agent, message.to_json(), EVENT_STREAM)
            .await?;
        let content_type = response.headers().get(header::CONTENT_TYPE);
        let mut stream = Stream {
            head: Head::read(response.headers()),
            client: self.clone(),
            response: None,
            events: Events::default(),
            ready: VecDeque::new(),
        };
        if content_type.is_some_and(|kind| kind.as_bytes().starts_with(EVENT_STREAM.as_bytes())) {
            stream.response = Some(response);
        } else {
            // A refusal before the stream began, or an agent that responds at once.
            let status = response.status();
            let body = response.bytes().await.map_err(|e| self.unreachable(e))?;
            result_of(status, &body)?;
            stream.ready.push_back(body);
        }
        Ok(stream)
    }

    async fn send_rpc(&self, agent: Option<&str>, body: Vec<u8>) -> Result<Answer, Error> {
        let response = self.post_rpc(agent, body, JSON).await?;
        let status = response.status();
        let head = Head::read(response.headers());
        let body = response.bytes().await.map_err(|e| self.unreachable(e))?;
        let result = result_of(status, &body)?;
        Ok(Answer { head, result })
    }

    async fn post_rpc(
        &self,
        agent: Option<&str>,
        body: Vec<u8>,
        accept: &str,
    ) -> Result<Response, Error> {
        let path = agent.map_or_else(|| "/".to_owned(), |name| format!("/agents/{name}"));
        self.start(self.json_request(Method::POST, &path, body, accept)?)
            .await
    }
}

impl Stream {
    /// The result in the next event, or none at the end.
    ///
    /// # Errors
    /// When the stream breaks, or the mesh or the agent reports an error in it.
    pub async fn next(&mut self) -> Result<Option<Value>, Error> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return result_of(StatusCode::OK, &event).map(Some);
            }
            let Some(response) = &mut self.response else {
                return Ok(None);
            };
            let chunk = response.chunk().await;
            let Some(chunk) = chunk.map_err(|error| self.client.unreachable(error))? else {
                return Ok(None);
            };
            self.ready
                .extend(self.events.push(&chunk).map_err(Error::malformed)?);
        }
    }
}

/// The `result` of a JSON-RPC response.
fn result_of(status: StatusCode, body: &[u8]) -> Result<Value, Error> {
    if let Some(refusal) = Refusal::read(status, body) {
        return Err(Error::Refused(refusal));
    }
    if !status.is_success() {
        return Err(Error::Refused(Refusal::bare(status)));
    }
    let mut answer: Value = serde_json::from_slice(body).map_err(Error::malformed)?;
    match answer.get_mut("result") {
        Some(result) => Ok(result.take()),
        None => Err(Error::Malformed("neither `result` nor `error`".to_owned())),
    }
}
