//! The mutual TLS listener, and the ports of the exchange behind it.
//!
//! A call from another sidecar passes the policies, the rules and the budget again, and is audited.
//! The nucleus has done that for its own calls, with newer policies, so those are only forwarded.

use crate::catalog::Memory;
use crate::credit::{Credit, check_receipt};
use crate::drain::{Phase, is_follow_up, shutting_down};
use crate::leases::Leases;
use crate::link::Link;
use crate::readiness::Readiness;
use crate::replica::Replica;
use futures_util::future::{BoxFuture, ready};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use kgents_codecs::exchange_wire::ExchangeRequest;
use kgents_directory::Agent;
use kgents_engine::deciders::health::Outcome;
use kgents_exchange::{EventStream, Exchange, Peer, Reply, ReplyBody};
use kgents_listener::http_handler::peers::{Routes, connection};
use kgents_listener::http_handler::{Body, HttpHandler, respond_in_lines};
use kgents_listener::tls::Connection;
use kgents_peer::call::{self, Delivery};
use kgents_peer::conversations;
use kgents_peer::server::{json, read, respond};
use kgents_ports::activity::Activity;
use kgents_ports::affinity::{Affinity, ReplicaId};
use kgents_ports::ownership::conversations_with;
use kgents_ports::principal::{OriginCheck, Principal};
use kgents_ports::trace::TraceContext;
use kgents_ports::{
    Answer, Budget, CallContext, Identity, Reservation, Route, RouteRequest, Router, Upstream as _,
};
use kgents_types::audit::{Reason, RoutingMethod};
use kgents_types::{Failure, FailureKind, Operation, Payload, ReplyHead, ResultMetadata};
use kgents_upstream::Probe as _;
use kgents_upstream::balancer::choose_only;
use kgents_upstream::dial::{AgentTransport, UpstreamClient};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tracing::{Instrument as _, debug, debug_span};

/// An upper bound only: the nucleus applies its own timeouts, of at most an hour.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3600);

pub struct Inbound {
    pub link: Arc<Link>,
    pub replica: Arc<Replica>,
    pub leases: Arc<Leases>,
    pub credit: Arc<Credit>,
    /// The owners of its agent's tasks and conversations.
    pub memory: Arc<Memory>,
    /// This replica, as callers know it.
    pub replica_id: ReplicaId,
    /// Calls the agent.
    pub client: Arc<UpstreamClient>,
    pub readiness: Arc<Readiness>,
}

impl Inbound {
    pub fn name(&self) -> &str {
        self.link.who.agent_name()
    }

    fn check_name(&self, name: &str) -> Result<(), Failure> {
        if name == self.name() {
            return Ok(());
        }
        debug!(agent = name, "refusing a call for another agent");
        Err(Failure::new(
            FailureKind::Denied,
            format!("this sidecar takes calls only for `{}`", self.name()),
        ))
    }

    fn local(&self) -> Result<Arc<Agent>, Failure> {
        self.replica
            .agents
            .local
            .load_full()
            .ok_or_else(|| self.unregistered())
    }

    fn unregistered(&self) -> Failure {
        Failure::new(
            FailureKind::Unreachable,
            format!(
                "the sidecar of `{}` does not have its card yet",
                self.name()
            ),
        )
        .caused_by(kgents_types::Cause::SidecarRefused)
        .undelivered()
    }

    /// Waits briefly for the agent, because the replica can lag behind the nucleus.
    async fn wait_for_local(&self) -> Result<Arc<Agent>, Failure> {
        for _ in 0..20 {
            if self.local().is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.local()
    }

    /// Probes the agent for the sidecar's readiness.
    pub async fn probe(&self, upstream: &http::Uri) -> Outcome {
        match self.local() {
            Ok(agent) if !agent.card.is_server() => self.client.probe(&agent).await,
            // A GET of its endpoint would make an MCP server open a session.
            _ => self.client.probe_origin(upstream).await,
        }
    }

    /// Calls the agent, unless the sidecar is shutting down.
    async fn call(
        &self,
        agent: &Agent,
        operation: &Operation,
        about: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let readiness = &self.readiness;
        let in_flight = readiness.drain.admit(is_follow_up(operation))?;
        let events = match self.client.send_operation(agent, operation, about).await {
            Ok(Answer::Events(events)) => events,
            result => {
                readiness.note_call(&result);
                return result;
            }
        };
        if matches!(operation, Operation::Mcp(call) if call.listens()) {
            // A subscription has no end for a drain to wait for.
            let end =
                stream::once(readiness.drain.clone().closed()).map(|()| Some(Err(shutting_down())));
            let events = events.map(Some).chain(stream::iter([None]));
            let events = stream::select(events, end).scan((), |(), event| ready(event));
            return Ok(Answer::Events(events.boxed()));
        }
        let readiness = Arc::clone(readiness);
        let note = move |event: &_| {
            let _held_until_the_stream_is_dropped = &in_flight;
            readiness.note_call(event);
        };
        Ok(Answer::Events(events.inspect(note).boxed()))
    }

    async fn deliver(
        self: Arc<Self>,
        exchange: Exchange,
        delivery: Delivery,
        activity: Activity,
    ) -> Reply {
        let Delivery {
            agent,
            operation,
            caller,
            on_behalf_of,
            is_routed,
            context,
            headers,
            event,
        } = delivery;
        let event_of_chain = context.hop.as_ref().map(|hop| hop.event.as_str());
        let span = debug_span!(
            "exchange.run",
            caller_event = event.as_deref().or(event_of_chain)
        );
        let home = self.link.who.trust_domain();
        let parse = |svid: String| {
            Principal::parse(&svid, home).unwrap_or_else(|_| Principal::anonymous(home))
        };
        let origin = on_behalf_of.map(parse);
        let who = caller.map(|id| parse(id).acting_for(origin.as_slice(), OriginCheck::Elsewhere));
        let trace = TraceContext::resume(&context.traceparent, &context.propagated);
        let activated = OnceLock::new();
        let about = CallContext {
            trace: &trace,
            extensions: context.extensions.as_deref(),
            activated: Some(&activated),
            who: who.as_ref(),
            deadline: tokio::time::Instant::now() + DELIVERY_TIMEOUT,
            activity: Some(&activity),
            is_routed,
            origin: Some(kgents_ports::CallOrigin {
                reply_headers: None,
                event: "",
                headers: &headers,
            }),
            affinity: Affinity::default(),
        };
        let calling = async {
            debug!("forwarding a call that the nucleus has admitted");
            self.check_name(&agent)?;
            let local = self.wait_for_local().await?;
            let open = self.open_delivered(context.hop, &trace);
            if let Operation::SendMessage(message) | Operation::StreamMessage(message) = &operation
                && let Some(task) = &message.task_id
            {
                self.restrict_delivered(task, open.as_ref());
            }
            let open = open.or_else(|| self.open_relayed(who.as_ref()?, trace.token?));
            if let Operation::CancelTask(task) = &operation {
                self.cancel_delivered(&exchange, &task.task_id);
            }
            let answer = self.call(&local, &operation, &about).await?;
            let Some(open) = open else {
                return Ok(answer);
            };
            let observe = move |event: &Payload| open.observe(&ResultMetadata::of(event));
            Ok(match answer {
                Answer::Once(payload) => {
                    observe(&payload);
                    Answer::Once(payload)
                }
                Answer::Events(events) => Answer::Events(events.inspect_ok(observe).boxed()),
            })
        };
        let body = match calling.instrument(span).await {
            Ok(Answer::Events(events)) => ReplyBody::Events(EventStream::detached(events)),
            Ok(Answer::Once(payload)) => ReplyBody::Once(Ok(payload)),
            Err(failure) => ReplyBody::Once(Err(failure)),
        };
        let head = ReplyHead {
            extensions: activated.into_inner(),
            ..ReplyHead::default()
        };
        Reply { head, body }
    }

    async fn serve_nucleus(
        self: Arc<Self>,
        handler: &HttpHandler,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Failure> {
        Ok(match request.uri().path() {
            call::DELIVER => {
                let delivery = read(
                    handler,
                    request,
                    ExchangeRequest::bytes_max(handler.body_max),
                )
                .await?;
                let activity = Activity::default();
                let exchange = handler.exchange.clone();
                let of_agent = activity.clone();
                let deliver = || self.deliver(exchange, delivery, of_agent);
                respond_in_lines(deliver, Some(activity)).await
            }
            conversations::REMEMBERED => {
                let context: String = read(handler, request, handler.body_max).await?;
                let key = conversations_with(self.name());
                respond(Ok(json(&self.memory.records(&key, &context))))
            }
            call::PROBE => respond(Ok(json(
                &self.client.probe(&*self.wait_for_local().await?).await,
            ))),
            call::OFFER => respond(Ok(json(
                &self
                    .client
                    .read_offer(&*self.wait_for_local().await?)
                    .await?,
            ))),
            _ => return Err(Failure::new(FailureKind::UnknownMethod, "no such route")),
        })
    }
}

impl Routes for Inbound {
    fn answer<'a>(
        self: Arc<Self>,
        handler: &'a HttpHandler,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response<Body>> {
        let readiness = Arc::clone(&self.readiness);
        let answering = Box::pin(async move {
            let who = match connection(request.extensions()).clone() {
                Connection::Mutual { agent: None, .. } => {
                    return self
                        .serve_nucleus(handler, request)
                        .await
                        .unwrap_or_else(|failure| respond(Err(failure)));
                }
                Connection::Mutual {
                    agent: Some(who),
                    revocation,
                    ..
                } if request.uri().path() == call::CALL => {
                    let peer = Peer {
                        who,
                        event: None,
                        revocation,
                        activity: None,
                        hop: None,
                    };
                    return call::serve(handler, &self.link.peers, peer, request).await;
                }
                Connection::Mutual { agent, .. } => agent,
                _ => None,
            };
            let svid = who.as_ref().map_or("", Principal::svid);
            debug!(
                peer = svid,
                "refusing a request that only the nucleus may send"
            );
            handler.exchange.refuse_peer(
                svid,
                self.name(),
                "a request of the nucleus",
                Reason::WrongIdentity,
            );
            respond(Err(Failure::new(
                FailureKind::Denied,
                "only the nucleus may use this path",
            )))
        });
        Box::pin(async move {
            let mut response = answering.await;
            // Not earlier: each follow-up would need a handshake, and move away if that is slow.
            if readiness.drain.phase() >= Phase::Draining {
                // A caller that connects through a Service then gets another pod.
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response
        })
    }
}

impl Identity for Inbound {
    fn check_user(&self, user: &Principal) -> Result<(), Failure> {
        self.link.check_user(user)
    }

    fn identify(&self, _token: Option<&str>, _now_ms: u64) -> Result<Principal, Failure> {
        Err(Failure::new(
            FailureKind::Unauthenticated,
            "this port needs an agent's X.509-SVID",
        ))
    }
}

impl Router for Inbound {
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, RoutingMethod, f32), Failure> {
        self.check_name(name)?;
        self.replica
            .policies
            .check_fresh()
            .map_err(Failure::undelivered)?;
        Ok((
            self.replica
                .agents
                .own()
                .ok_or_else(|| self.unregistered())?,
            RoutingMethod::Exact,
            1.0,
        ))
    }

    fn route<'a>(
        self: Arc<Self>,
        _who: &'a Principal,
        _asking: &'a RouteRequest<'a>,
    ) -> BoxFuture<'a, Result<Route, Failure>> {
        Box::pin(ready(Err(Failure::new(
            FailureKind::Unsupported,
            "this port does not route",
        ))))
    }
}

impl Budget for Inbound {
    /// The reservation is of the caller's credit, so it names the caller and no account.
    fn quote(&self, who: &Principal, agent: &Agent) -> Reservation {
        Reservation {
            consumer: who.shared_svid(),
            tokens: agent.reserve_tokens(),
            ..Reservation::default()
        }
    }

    fn check_chargeable(&self, caller_event: Option<&str>, now_ms: u64) -> Result<(), Failure> {
        check_receipt(caller_event, now_ms)
    }

    fn replenish(&self, payer: &Principal) -> Option<BoxFuture<'_, bool>> {
        Some(self.credit.ask_nucleus(payer.shared_svid()))
    }
}

impl AgentTransport for Inbound {
    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        about: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(async move {
            self.check_name(&agent.name)?;
            choose_only(self.replica_id, &about.affinity)?;
            let about = CallContext {
                affinity: Affinity::default(),
                ..*about
            };
            self.call(&*self.local()?, operation, &about).await
        })
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        self.check_name(&agent.name).ok()?;
        // The nucleus's list lacks the unapproved tools of a pinned server.
        let published = self.replica.agents.offers.read().get(&agent.name).cloned();
        let local = self.local().ok().filter(|_| !agent.card.is_pinned());
        local
            .and_then(|local| self.client.offer(&local))
            .or(published)
    }

    fn offers(&self) -> u64 {
        self.client.offers()
    }

    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async move {
            self.check_name(&agent.name)?;
            self.client.read_offer(&*self.local()?).await
        })
    }
}
