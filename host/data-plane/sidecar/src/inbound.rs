//! The mutual TLS listener, and the ports of the exchange behind it.
//!
//! A call from another sidecar is authorized again and audited. The nucleus has done both for its
//! own calls, with newer policies, so those are only forwarded.

use crate::leases::Leases;
use crate::link::Link;
use crate::replica::Replica;
use futures_util::future::{BoxFuture, ready};
use http::{Request, Response};
use hyper::body::Incoming;
use kgents_a2a::exchange_wire::ExchangeRequest;
use kgents_directory::Agent;
use kgents_exchange::exchange::Peer;
use kgents_exchange::ports::{
    Answer, Budget, CallContext, Identity, InterceptedCall, Interceptor, Reservation, Route,
    RouteRequest, Router, RuleDenial, Throttled, Upstream as _, Verdict,
};
use kgents_exchange::principal::Principal;
use kgents_exchange::trace::TraceContext;
use kgents_listener::http_handler::peers::{Routes, connection};
use kgents_listener::http_handler::{Body, HttpHandler, answer_lines};
use kgents_listener::tls::Connection;
use kgents_peer::call::{self, Delivery};
use kgents_peer::identity::agent_name;
use kgents_peer::server::{json, read, respond};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload, ReplyHead};
use kgents_upstream::Probe as _;
use kgents_upstream::dial::{Detour, UpstreamClient};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// An upper bound only: the nucleus applies its own timeouts, of at most an hour.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3600);

pub struct Inbound {
    pub link: Arc<Link>,
    pub replica: Arc<Replica>,
    pub leases: Arc<Leases>,
    /// Calls the agent.
    pub client: Arc<UpstreamClient>,
}

impl Inbound {
    fn name(&self) -> &str {
        agent_name(&self.link.who)
    }

    fn check_name(&self, name: &str) -> Result<(), Failure> {
        if name == self.name() {
            return Ok(());
        }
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

    async fn deliver(&self, delivery: Delivery) -> (Result<Answer, Failure>, Option<String>) {
        let Delivery {
            agent,
            operation,
            caller,
            is_routed,
            context,
        } = delivery;
        let home = self.link.who.trust_domain();
        let who = caller.map(|svid| {
            Principal::parse(&svid, home).unwrap_or_else(|_| Principal::anonymous(home))
        });
        let (trace, activated) = (
            TraceContext::resume(&context.traceparent, &context.propagated),
            OnceLock::new(),
        );
        let about = CallContext {
            trace: &trace,
            extensions: context.extensions.as_deref(),
            activated: Some(&activated),
            who: who.as_ref(),
            deadline: tokio::time::Instant::now() + DELIVERY_TIMEOUT,
            activity: None,
            is_routed,
            origin: None,
        };
        let calling = async {
            self.check_name(&agent)?;
            self.client
                .dial(&*self.wait_for_local().await?, &operation, &about)
                .await
        };
        (calling.await, activated.into_inner())
    }

    async fn serve_nucleus(
        &self,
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
                let (answer, extensions) = self.deliver(delivery).await;
                answer_lines(
                    ReplyHead {
                        extensions,
                        ..ReplyHead::default()
                    },
                    answer,
                )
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

    /// Denies a direct call if a reflex that guards the agent can run only in the nucleus.
    fn needs_nucleus(&self, caller: &Principal) -> Option<RuleDenial> {
        let reflex = self
            .replica
            .rules
            .at_nucleus(Some(self.name()), caller)?
            .into();
        Some(RuleDenial {
            reflex,
            reason: "it runs only in the nucleus, so the call must go there".to_owned(),
        })
    }
}

impl Routes for Inbound {
    fn answer<'a>(
        self: Arc<Self>,
        handler: &'a HttpHandler,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response<Body>> {
        Box::pin(async move {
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
                    };
                    return call::serve(handler, peer, request).await;
                }
                Connection::Mutual { agent, .. } => agent,
                _ => None,
            };
            let svid = who.as_ref().map_or("", Principal::svid);
            handler.exchange.refuse_peer(
                svid,
                self.name(),
                "a request of the nucleus",
                "WRONG_IDENTITY",
            );
            respond(Err(Failure::new(
                FailureKind::Denied,
                "only the nucleus may use this path",
            )))
        })
    }
}

impl Identity for Inbound {
    fn identify(&self, _token: Option<&str>, _now_ms: u64) -> Result<Principal, Failure> {
        Err(Failure::new(
            FailureKind::Unauthenticated,
            "this port needs an agent's X.509-SVID",
        ))
    }
}

impl Router for Inbound {
    fn by_name(&self, name: &str) -> Result<(Arc<Agent>, &'static str, f32), Failure> {
        self.check_name(name)?;
        Ok((
            self.replica
                .agents
                .own()
                .ok_or_else(|| self.unregistered())?,
            "exact",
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
    /// Reserves nothing: the caller's sidecar has charged the budget.
    fn quote(&self, _who: &Principal, _agent: &Agent) -> Reservation {
        Reservation {
            cost_micros: 0,
            namespace: None,
            account: String::new(),
            consumer: String::new(),
            tokens: 0,
        }
    }
}

impl Interceptor for Inbound {
    fn run_pre_route_rules(&self, seen: &InterceptedCall<'_>) -> Verdict {
        match self.needs_nucleus(seen.who) {
            None => self.replica.rules.inbound.run_pre_route_rules(seen),
            refused => Verdict {
                route_override: None,
                refused,
            },
        }
    }

    fn run_post_route_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Option<RuleDenial> {
        self.replica
            .rules
            .inbound
            .run_post_route_rules(seen, agent, skill)
    }

    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        self.replica.rules.inbound.needs_skill(who, call, agent)
    }

    fn check_rate_limit(&self, agent: &str, caller: &Principal) -> Result<(), Throttled> {
        self.replica.rules.inbound.check_rate_limit(agent, caller)
    }

    fn replenish(&self, throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        self.leases.more_permits(throttled)
    }
}

impl Detour for Inbound {
    fn dial<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        about: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(async move {
            self.check_name(&agent.name)?;
            self.client.dial(&*self.local()?, operation, about).await
        })
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        self.check_name(&agent.name).ok()?;
        self.client.offer(&*self.local().ok()?)
    }

    fn offers(&self) -> u64 {
        self.client.offers()
    }
}
