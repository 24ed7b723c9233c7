//! Carries one call to the next process, and its answer back in the lines of
//! `kgents_a2a::exchange_wire`. Unlike a protocol's own errors, these keep the mesh's refusals
//! apart from the agent's.

use crate::client::{Endpoint, Peers, read_body};
use crate::receipt::ReceiptKey;
use crate::server::{json, read, respond};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::{Request, Response};
use hyper::body::Incoming;
use kgents_a2a::exchange_reader::{ExchangeReader, Step};
use kgents_a2a::exchange_wire::{ExchangeRequest, LINE_BYTES_MAX};
use kgents_exchange::activity::Activity;
use kgents_exchange::exchange::{InboundCall, Peer};
use kgents_exchange::ports::{Answer, CallContext};
use kgents_listener::http_handler::{Body, HttpHandler, respond_in_lines};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target};
use kgents_upstream::dial::MtlsResponse;
use serde::{Deserialize, Serialize};

/// A [`PeerCall`] from a sidecar. The receiver runs it through its exchange.
pub const CALL: &str = "/v1/sidecar/call";
/// A [`Delivery`] from the nucleus, which has authorized and audited it.
pub const DELIVER: &str = "/v1/sidecar/deliver";
/// The nucleus asks for the result of a probe of the agent.
pub const PROBE: &str = "/v1/sidecar/probe";
/// The nucleus asks what the MCP server offers.
pub const OFFER: &str = "/v1/sidecar/offer";

/// The longest name of an audit event that is recorded.
const EVENT_BYTES_MAX: usize = 64;

/// A call of a sidecar's agent.
#[derive(Debug, Serialize, Deserialize)]
pub struct PeerCall {
    target: Target,
    request: PeerRequest,
    context: Context,
    /// The name of the sender's audit event.
    event: Option<String>,
    headers: Vec<(String, String)>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PeerRequest {
    /// An A2A method with its parameters, to be decoded again.
    A2a(String, Payload),
    Other(Box<Operation>),
}

/// A call for the sidecar's agent.
#[derive(Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The agent.
    pub agent: String,
    /// The requested operation.
    pub operation: Operation,
    /// The caller's SPIFFE ID, if there is one.
    pub caller: Option<String>,
    /// Whether the router chose the agent.
    pub is_routed: bool,
    /// The headers to propagate.
    pub context: Context,
}

/// The headers that travel with a call.
#[derive(Debug, Serialize, Deserialize)]
pub struct Context {
    /// `traceparent`.
    pub traceparent: String,
    /// `tracestate` and `baggage`.
    pub propagated: Vec<(String, String)>,
    /// `A2A-Extensions`.
    pub extensions: Option<String>,
}

impl Context {
    fn of(call_context: &CallContext<'_>) -> Self {
        Self {
            traceparent: call_context.trace.traceparent(),
            propagated: call_context.trace.propagated.clone(),
            extensions: call_context.extensions.map(str::to_owned),
        }
    }
}

impl Delivery {
    /// A call of the nucleus.
    pub fn new(agent: &str, operation: &Operation, call_context: &CallContext<'_>) -> Self {
        Self {
            agent: agent.to_owned(),
            operation: operation.clone(),
            caller: call_context.who.map(|who| who.svid().to_owned()),
            is_routed: call_context.is_routed,
            context: Context::of(call_context),
        }
    }
}

impl PeerCall {
    /// A call of this sidecar's agent.
    pub fn new(target: Target, operation: &Operation, call_context: &CallContext<'_>) -> Self {
        use Operation as O;
        let params = match operation {
            O::SendMessage(message) | O::StreamMessage(message) => Some(&message.params),
            O::GetTask(task) | O::CancelTask(task) | O::SubscribeToTask(task) => Some(&task.params),
            O::ListTasks(list) => Some(&list.params),
            O::PushConfig(push) => Some(&push.params),
            _ => None,
        };
        Self {
            target,
            request: match params {
                Some(params) => PeerRequest::A2a(operation.name().to_owned(), params.clone()),
                None => PeerRequest::Other(Box::new(operation.clone())),
            },
            context: Context::of(call_context),
            event: call_context.origin.map(|origin| origin.event.to_owned()),
            headers: call_context
                .origin
                .map(|origin| origin.headers.to_vec())
                .unwrap_or_default(),
        }
    }

    /// Adds the caller's receipt for `callee` to the name of its event.
    #[must_use]
    pub fn with_receipt(mut self, key: Option<&ReceiptKey>, callee: &str) -> Self {
        if let Some((event, key)) = self.event.as_mut().zip(key) {
            *event = key.attach(event, callee);
        }
        self
    }

    /// The headers to propagate.
    pub const fn context(&mut self) -> &mut Context {
        &mut self.context
    }

    /// The call, and the name of the sender's audit event. `takes_writes` admits changes of the
    /// registry.
    pub fn decode(mut self, takes_writes: bool) -> (Result<Call, Failure>, Option<String>) {
        let is_name = |event: &String| {
            event.len() <= EVENT_BYTES_MAX && kgents_exchange::principal::is_segment(event)
        };
        let event = self.event.take().filter(is_name);
        (self.call(takes_writes), event)
    }

    fn call(self, takes_writes: bool) -> Result<Call, Failure> {
        use Operation as O;
        let operation = match self.request {
            PeerRequest::A2a(method, params) => {
                kgents_a2a::jsonrpc::operation_of(&method, &params)?
            }
            PeerRequest::Other(operation)
                if matches!(
                    *operation,
                    O::Mcp(_)
                        | O::Admin(_)
                        | O::Infer(_)
                        | O::ExtendedCard
                        | O::OriginalCard
                        | O::CardKeys
                        | O::NotificationKeys
                        | O::SvidKeys
                        | O::OpenApi
                        | O::Route(_)
                        | O::ListAgents
                        | O::DescribeAgent
                        | O::Rights
                        | O::Emit(_)
                        | O::Sense(_)
                        | O::ListReflexes
                        | O::DescribeReflex { .. }
                ) =>
            {
                *operation
            }
            PeerRequest::Other(operation)
                if takes_writes && matches!(*operation, O::RegisterAgent(_) | O::RemoveAgent) =>
            {
                *operation
            }
            PeerRequest::Other(operation) => {
                let message = format!("`{}` is not available through a sidecar", operation.name());
                return Err(
                    Failure::new(FailureKind::Unsupported, message).hint("send it to the nucleus")
                );
            }
        };
        let mut propagated = self.context.propagated;
        // They become headers of the request to the agent.
        propagated.retain(|(name, _)| matches!(name.as_str(), "tracestate" | "baggage"));
        Ok(Call {
            target: self.target,
            tenant: None,
            operation,
            traceparent: Some(self.context.traceparent),
            propagated,
            extensions: self.context.extensions,
            headers: self.headers,
        })
    }
}

/// Serves [`CALL`] for the agent `peer`.
pub async fn serve(
    handler: &HttpHandler,
    peer: Peer,
    request: Request<Incoming>,
) -> Response<Body> {
    let bytes_max = ExchangeRequest::bytes_max(handler.body_max);
    let call: PeerCall = match read(handler, request, bytes_max).await {
        Ok(call) => call,
        Err(failure) => return respond(Err(failure)),
    };
    let (call, event) = call.decode(false);
    run(handler, Peer { event, ..peer }, call).await
}

/// Runs a peer's call through the exchange.
pub async fn run(handler: &HttpHandler, peer: Peer, call: Result<Call, Failure>) -> Response<Body> {
    let arrival = InboundCall {
        call,
        token: None,
        peer: Some(peer),
        base_url: handler
            .public_url
            .as_ref()
            .unwrap_or(&handler.listen_url)
            .clone()
            .into(),
    };
    let exchange = handler.exchange.clone();
    respond_in_lines(async move { exchange.run(arrival).await }).await
}

/// Sends a [`PeerCall`] or [`Delivery`] to its path, and waits for the answer or its first line.
///
/// # Errors
/// The peer's failure, or why there is no answer.
pub async fn send(
    peers: &Peers,
    to: &Endpoint,
    (path, message): (&str, &impl Serialize),
    call_context: &CallContext<'_>,
) -> Result<Answer, Failure> {
    let answering = async {
        let mut disconnected = Box::pin(peers.disconnected(&to.id));
        let response = tokio::select! {
            biased;
            response = peers.post(to, path, json(message)) => response?,
            failure = &mut disconnected => return Err(failure),
        };
        if !response.status().is_success() {
            return read_body(response).await.and(Err(broken()));
        }
        let mut lines = Lines {
            response,
            disconnected,
            reader: ExchangeReader::new(LINE_BYTES_MAX),
        };
        let (head, answer) = match lines.next().await? {
            Step::Answer(head, result) => {
                lines.finish().await;
                (head, result.map(Answer::Once))
            }
            Step::Begin(head) => (head, Ok(events(lines, call_context.activity.cloned()))),
            _ => return Err(broken()),
        };
        if let (Some(activated), Some(extensions)) = (call_context.activated, head.extensions) {
            let _ = activated.set(extensions);
        }
        answer
    };
    let timed_out = |_| Failure::new(FailureKind::TimedOut, format!("`{}` timed out", to.id));
    tokio::time::timeout_at(call_context.deadline, answering)
        .await
        .map_err(timed_out)?
}

struct Lines {
    response: MtlsResponse,
    /// Must not be polled again once it has resolved.
    disconnected: BoxFuture<'static, Failure>,
    reader: ExchangeReader,
}

impl Lines {
    async fn next(&mut self) -> Result<Step, Failure> {
        loop {
            if let Some(step) = self.reader.step().map_err(|_| broken())? {
                return Ok(step);
            }
            let data = tokio::select! {
                biased;
                failure = &mut self.disconnected => return Err(failure),
                data = self.response.data() => data,
            };
            match data {
                Some(data) => self.reader.feed(&data),
                None if self.reader.is_over() => return Err(broken()),
                None => self.reader.close(),
            }
        }
    }

    /// Reads to the end of the body, so that the connection can be used again.
    async fn finish(mut self) {
        let _ = self.response.data().await;
    }
}

fn events(lines: Lines, activity: Option<Activity>) -> Answer {
    let next = |state: Option<(Lines, Option<Activity>)>| async move {
        let (mut lines, activity) = state?;
        loop {
            match lines.next().await {
                Ok(Step::Event(event)) => return Some((event, Some((lines, activity)))),
                Ok(Step::Heartbeat) => activity.iter().for_each(Activity::record),
                Ok(_) => {
                    lines.response.discard();
                    return None;
                }
                Err(failure) => return Some((Err(failure), None)),
            }
        }
    };
    Answer::Events(stream::unfold(Some((lines, activity)), next).boxed())
}

fn broken() -> Failure {
    Failure::new(
        FailureKind::Unreachable,
        "the connection to the next sidecar, nucleus or cluster broke",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn decoded(request: &serde_json::Value) -> Result<Call, Failure> {
        let propagated = [
            ["baggage", "a=1"],
            ["kgents-caller", "spiffe://mesh.local/users/root"],
        ];
        let context = json!({ "traceparent": "", "propagated": propagated });
        let call = json!({ "target": { "agent": "a" }, "request": request, "context": context, "headers": [] });
        serde_json::from_str::<PeerCall>(&call.to_string())
            .unwrap()
            .call(false)
    }

    #[test]
    fn a_peer_cannot_describe_its_request_otherwise_than_the_agent_reads_it() {
        let call = decoded(&json!({ "a2a": ["GetTask", { "id": "theirs" }] })).unwrap();
        assert!(matches!(call.operation, Operation::GetTask(task) if task.task_id == "theirs"));
        assert_eq!(call.propagated, [("baggage".to_owned(), "a=1".to_owned())]);

        let lying =
            json!({ "other": { "get_task": { "task_id": "mine", "params": { "id": "theirs" } } } });
        assert_eq!(decoded(&lying).unwrap_err().kind, FailureKind::Unsupported);
    }
}
