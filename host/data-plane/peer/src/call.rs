//! Forwards one call to the next process. The response uses the line format of
//! `kgents_codecs::exchange_wire`, which, unlike a protocol's own errors, distinguishes the mesh's
//! refusals from the agent's.

use crate::chain::SentHop;
use crate::client::{Endpoint, Peers, read_body};
use crate::receipt::ReceiptKey;
use crate::server::{json, read, respond};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::{Request, Response};
use hyper::body::{Body as _, Incoming};
use kgents_codecs::exchange_reader::{ExchangeReader, Step};
use kgents_codecs::exchange_wire::{ExchangeRequest, LINE_BYTES_MAX};
use kgents_directory::Agent;
use kgents_exchange::{InboundCall, Peer};
use kgents_listener::http_handler::{Body, HttpHandler, respond_in_lines};
use kgents_ports::activity::{Activity, until_idle};
use kgents_ports::affinity::ReplicaId;
use kgents_ports::delegation::Token;
use kgents_ports::principal::Principal;
use kgents_ports::{Answer, CallContext};
use kgents_types::caller::{is_segment, nucleus_id};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, Target};
use kgents_upstream::balancer::{Replicas, choose_only};
use kgents_upstream::dial::MtlsResponse;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A [`PeerCall`] from a sidecar. The receiver runs it through its exchange.
pub const CALL: &str = "/v1/sidecar/call";
/// A [`Delivery`] from the nucleus, which has authorized and audited it.
pub const DELIVER: &str = "/v1/sidecar/deliver";
/// The path at which the nucleus requests a health probe of the agent.
pub const PROBE: &str = "/v1/sidecar/probe";
/// The path at which the nucleus requests the MCP server's catalog.
pub const OFFER: &str = "/v1/sidecar/offer";

/// The length limit of the sender's audit event name.
const EVENT_BYTES_MAX: usize = 64;
/// An upper bound only: after a keep-alive, the exchange applies its idle timeout.
const IDLE_MAX: Duration = Duration::from_secs(3600);

/// An outbound call from a sidecar's agent.
#[derive(Debug, Serialize, Deserialize)]
pub struct PeerCall {
    target: Target,
    request: PeerRequest,
    context: Context,
    /// The name of the sender's audit event.
    event: Option<String>,
    headers: Vec<(String, String)>,
    /// As in [`ReceivedCall`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    own_tasks: Vec<String>,
}

/// A request to [`CALL`] that has been read.
pub struct ReceivedCall {
    /// The sender.
    pub peer: Peer,
    /// The call, or why it is invalid.
    pub call: Result<Call, Failure>,
    /// The call's tasks that the sender knows to be its agent's. Earlier releases name none.
    pub own_tasks: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum PeerRequest {
    /// An A2A method with its parameters, to be decoded again.
    A2a(String, Payload),
    Other(Box<Operation>),
}

/// A call from the nucleus to a sidecar's agent.
#[derive(Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The agent.
    pub agent: String,
    /// The requested operation.
    pub operation: Operation,
    /// The caller's SPIFFE ID, if there is one.
    pub caller: Option<String>,
    /// The original caller's SPIFFE ID, if the call is delegated. It selects the MCP session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
    /// Whether the router chose the agent.
    pub is_routed: bool,
    /// The headers to propagate.
    pub context: Context,
    /// The caller's headers that the agent's card lets through.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<(String, String)>,
    /// The event that the caller gets, for the sidecar's log. It is sent only at the debug level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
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
    /// The call's chain. Older processes send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hop: Option<SentHop>,
}

impl Context {
    fn of(call_context: &CallContext<'_>) -> Self {
        Self {
            traceparent: call_context.trace.traceparent(),
            propagated: call_context.trace.for_peer(),
            hop: None,
            extensions: call_context.extensions.map(str::to_owned),
        }
    }
}

impl Delivery {
    /// Builds a call from the nucleus to `agent`.
    pub fn new(agent: &Agent, operation: &Operation, call_context: &CallContext<'_>) -> Self {
        let headers = call_context.origin.map_or(&[][..], |origin| origin.headers);
        let hop = call_context.trace.hop.as_ref();
        Self {
            event: hop
                .filter(|_| tracing::enabled!(tracing::Level::DEBUG))
                .map(|hop| hop.event.to_string()),
            agent: agent.name.clone(),
            headers: agent
                .card
                .call_settings
                .forwarded(headers)
                .cloned()
                .collect(),
            operation: operation.clone(),
            caller: call_context
                .who
                .map(|principal| principal.svid().to_owned()),
            on_behalf_of: call_context
                .who
                .and_then(|principal| Some(principal.chain()?.origin.svid().to_owned())),
            is_routed: call_context.is_routed,
            context: Context::of(call_context),
        }
    }

    /// Adds the chain, so that the sidecar `to` can continue it without the nucleus. Without that, it
    /// relays its agent's calls.
    ///
    /// # Errors
    /// As [`Peers::prove`].
    pub fn with_chain(
        mut self,
        peers: &Peers,
        to: &Endpoint,
        call_context: &CallContext<'_>,
    ) -> Result<Self, Failure> {
        let trace = call_context.trace;
        let hop = trace.hop.as_ref();
        if let Some(hop) = hop.filter(|hop| trace.token.is_some() && !hop.is_private()) {
            self.context.hop = Some(peers.prove(hop, &to.id)?);
        }
        Ok(self)
    }
}

impl PeerCall {
    /// Adds the chain, for the sidecar or nucleus `to`. Only the nucleus gets the agent's token too.
    ///
    /// # Errors
    /// As [`Peers::prove`].
    pub fn with_chain(
        mut self,
        peers: &Peers,
        to: &Endpoint,
        call_context: &CallContext<'_>,
    ) -> Result<Self, Failure> {
        let is_relayed = is_nucleus(to);
        if !is_relayed {
            Token::remove(&mut self.context.propagated);
        }
        self.context.hop = match &call_context.trace.hop {
            Some(hop) if is_relayed && hop.proof.is_empty() => Some(SentHop::unproven(hop)),
            Some(hop) => Some(peers.prove(hop, &to.id)?),
            None => None,
        };
        Ok(self)
    }

    /// Builds an outbound call from this sidecar's agent.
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
            own_tasks: Vec::new(),
        }
    }

    /// Names the tasks whose owner the nucleus may not have learnt yet.
    #[must_use]
    pub fn with_own_tasks(self, own_tasks: Vec<String>) -> Self {
        Self { own_tasks, ..self }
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

    /// The caller's headers that reflexes may read.
    pub const fn headers(&mut self) -> &mut Vec<(String, String)> {
        &mut self.headers
    }

    /// Returns the decoded call and the name of the sender's audit event. With `takes_writes`,
    /// registry changes are accepted too.
    pub fn decode(mut self, takes_writes: bool) -> (Result<Call, Failure>, Option<String>) {
        let is_name = |event: &String| event.len() <= EVENT_BYTES_MAX && is_segment(event);
        let event = self.event.take().filter(is_name);
        (self.call(takes_writes), event)
    }

    fn call(self, takes_writes: bool) -> Result<Call, Failure> {
        use Operation as O;
        let operation = match self.request {
            PeerRequest::A2a(method, params) => {
                kgents_codecs::jsonrpc::operation_of(&method, &params)?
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
    peers: &Peers,
    peer: Peer,
    request: Request<Incoming>,
) -> Response<Body> {
    match read_call(handler, peers, peer, request).await {
        Ok(received) => run(handler, received.peer, received.call).await,
        Err(failure) => respond(Err(failure)),
    }
}

/// Reads a request to [`CALL`].
///
/// # Errors
/// If the body is too large, or is no [`PeerCall`].
pub async fn read_call(
    handler: &HttpHandler,
    peers: &Peers,
    peer: Peer,
    request: Request<Incoming>,
) -> Result<ReceivedCall, Failure> {
    let bytes_max = ExchangeRequest::bytes_max(handler.body_max);
    // Only a model call may be larger, and only if it states its length.
    let length = request.body().size_hint().exact().unwrap_or(0);
    let is_large = length > bytes_max as u64 && handler.exchange.control.inference().is_some();
    let limit = if is_large {
        ExchangeRequest::bytes_max_with_models(handler.body_max)
    } else {
        bytes_max
    };
    let mut call: PeerCall = read(handler, request, limit).await?;
    if is_large
        && !matches!(&call.request, PeerRequest::Other(other) if matches!(**other, Operation::Infer(_)))
    {
        return Err(kgents_codecs::ingress::too_large(bytes_max));
    }
    let mut who = peer.who.clone();
    let hop = call.context.hop.take().map(|sent| {
        let mut hop = peers.verify(sent, peer.who.svid())?;
        // The exchange adds the caller itself.
        if let Some(user) = hop.callers.pop().as_ref().and_then(Principal::former_user) {
            who = who.clone().after_request_of(user);
        }
        if hop.callers.is_empty() {
            hop.request = Default::default();
            hop.parent = None;
        }
        Ok(Arc::new(hop))
    });
    let own_tasks = std::mem::take(&mut call.own_tasks);
    let (call, event) = call.decode(false);
    Ok(ReceivedCall {
        peer: Peer {
            who,
            event,
            hop,
            ..peer
        },
        call,
        own_tasks,
    })
}

/// Runs a peer's call through the exchange.
pub async fn run(handler: &HttpHandler, peer: Peer, call: Result<Call, Failure>) -> Response<Body> {
    // The model gateway applies each provider's own timeout, and reports no keep-alives.
    let is_inference = matches!(
        &call,
        Ok(Call {
            operation: Operation::Infer(_),
            ..
        })
    );
    let activity = (!is_inference).then(Activity::default);
    let arrival = InboundCall {
        call,
        token: None,
        peer: Some(Peer {
            activity: activity.clone(),
            ..peer
        }),
        base_url: handler
            .public_url
            .as_ref()
            .unwrap_or(&handler.listen_url)
            .clone()
            .into(),
    };
    let exchange = handler.exchange.clone();
    respond_in_lines(
        || async move { exchange.handle_inbound(arrival).await },
        activity,
    )
    .await
}

/// Sends a [`PeerCall`] or [`Delivery`] to its path, and waits for the answer or its first line. The
/// balancer chooses which of the agent's sidecars gets `operation`.
///
/// # Errors
/// As [`receive`].
pub async fn send_to_agent(
    peers: &Peers,
    to: &Endpoint,
    path: &str,
    message: &impl Serialize,
    operation: &Operation,
    call_context: &CallContext<'_>,
) -> Result<Answer, Failure> {
    let body = json(message);
    let affinity = &call_context.affinity;
    let send = |index| {
        let posting = Box::pin(peers.post_to(to, index, path, body.clone()));
        receive(peers, to, posting, call_context)
    };
    if to.address(1).is_none() {
        if let Some(only) = to.address(0) {
            choose_only(ReplicaId::of(only), affinity)?;
        }
        let result = send(0).await;
        tracing::debug!(
            peer = to.id,
            code = result.as_ref().err().map(|failure| failure.kind.code()),
            "the call to a peer returned"
        );
        return result;
    }
    let replicas = Replicas {
        name: &to.id,
        list: &to.replicas(),
        probe: &|index| peers.probe(to, index),
    };
    let send = |index| -> BoxFuture<'_, _> { Box::pin(send(index)) };
    peers
        .balancer
        .call(replicas, operation, affinity, send)
        .await
}

/// Reads the response of a call that `posting` sends.
///
/// # Errors
/// The peer's failure, or why there is no answer.
pub async fn receive(
    peers: &Peers,
    to: &Endpoint,
    posting: BoxFuture<'_, Result<MtlsResponse, Failure>>,
    call_context: &CallContext<'_>,
) -> Result<Answer, Failure> {
    let answering = std::pin::pin!(async {
        let mut disconnected = Box::pin(peers.disconnected(&to.id));
        let response = tokio::select! {
            biased;
            response = posting => response?,
            failure = &mut disconnected => return Err(failure),
        };
        if !response.status().is_success() {
            let body = read_body(response).await;
            return body.map_err(|failure| mark(to)(failure)).and(Err(broken()));
        }
        let mut lines = Lines {
            response,
            disconnected,
            reader: ExchangeReader::new(LINE_BYTES_MAX),
            activity: call_context.activity.cloned(),
        };
        let (head, answer) = match lines.next().await? {
            Step::Answer(head, result) => {
                lines.finish().await;
                let result = result.map_err(|failure| mark(to)(failure));
                (head, result.map(Answer::Once))
            }
            Step::Begin(head) => (head, Ok(events(lines, mark(to)))),
            _ => return Err(broken()),
        };
        tracing::debug!(
            peer = to.id,
            peer_event = (!head.event.is_empty()).then_some(head.event.as_str()),
            code = answer.as_ref().err().map(|failure| failure.kind.code()),
            "a peer answered"
        );
        if let Some(headers) = call_context.origin.and_then(|origin| origin.reply_headers) {
            let _ = headers.set(head.headers);
        }
        if let (Some(activated), Some(extensions)) = (call_context.activated, head.extensions) {
            let _ = activated.set(extensions);
        }
        answer
    });
    let timed_out = |_| Failure::new(FailureKind::TimedOut, format!("`{}` timed out", to.id));
    until_idle(
        call_context.activity,
        call_context.deadline,
        IDLE_MAX,
        answering,
    )
    .await
    .map_err(timed_out)?
}

struct Lines {
    response: MtlsResponse,
    /// Must not be polled again once it has resolved.
    disconnected: BoxFuture<'static, Failure>,
    reader: ExchangeReader,
    activity: Option<Activity>,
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
                Some(data) => {
                    let before = self.reader.heartbeats();
                    self.reader.feed(&data);
                    if self.reader.heartbeats() > before {
                        self.activity.iter().for_each(Activity::record);
                    }
                }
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

fn is_nucleus(endpoint: &Endpoint) -> bool {
    endpoint.id == nucleus_id(kgents_svid::trust_domain_of(&endpoint.id))
}

/// Returns the function that marks the failures of `from`. The receiver marks a sidecar's refusals,
/// because earlier releases do not.
fn mark(from: &Endpoint) -> fn(Failure) -> Failure {
    if is_nucleus(from) {
        std::convert::identity
    } else {
        Failure::returned_by_sidecar
    }
}

fn events(lines: Lines, mark: fn(Failure) -> Failure) -> Answer {
    let next = move |lines: Option<Lines>| async move {
        let mut lines = lines?;
        loop {
            match lines.next().await {
                Ok(Step::Event(event)) => return Some((event.map_err(mark), Some(lines))),
                Ok(Step::Heartbeat) => {}
                Ok(_) => {
                    lines.response.discard();
                    return None;
                }
                Err(failure) => return Some((Err(failure), None)),
            }
        }
    };
    Answer::Events(stream::unfold(Some(lines), next).boxed())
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
    fn a_peer_cannot_misrepresent_its_request() {
        let call = decoded(&json!({ "a2a": ["GetTask", { "id": "theirs" }] })).unwrap();
        assert!(matches!(call.operation, Operation::GetTask(task) if task.task_id == "theirs"));
        assert_eq!(call.propagated, [("baggage".to_owned(), "a=1".to_owned())]);

        let lying =
            json!({ "other": { "get_task": { "task_id": "mine", "params": { "id": "theirs" } } } });
        assert_eq!(decoded(&lying).unwrap_err().kind, FailureKind::Unsupported);
    }
}
