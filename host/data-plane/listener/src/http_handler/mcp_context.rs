//! The trace context and chain of an MCP call, which are in its `_meta`, its HTTP request, or both.

use bytes::Bytes;
use http::{HeaderMap, Method};
use kgents_codecs::{RequestHead, baggage};
use kgents_exchange::{AgentSession, Exchange, InboundCall};
use kgents_mcp::legacy::Serving;
use kgents_mcp::{Endpoint, Reply, Request};
use kgents_ports::delegation::Token;
use kgents_ports::principal::Principal;
use kgents_ports::trace::is_traceparent;
use kgents_types::Call;
use kgents_types::caller::PrincipalKind;
use std::sync::OnceLock;

/// The context that an HTTP request adds to each of its calls.
pub(super) struct RequestContext {
    traceparent: Option<String>,
    propagated: Vec<(String, String)>,
    /// The request's session, if the caller is an agent.
    session: OnceLock<AgentSession>,
}

impl RequestContext {
    pub fn of(head: &RequestHead<'_>) -> Self {
        Self {
            traceparent: head.traceparent(),
            propagated: head.propagated(),
            session: OnceLock::new(),
        }
    }

    /// Answers the request, and tells the exchange which chains an agent's session has shown.
    pub async fn answer(
        &self,
        (endpoint, exchange): (&Endpoint, &Exchange),
        (head, body): (Request<'_>, &Bytes),
        caller: &Principal,
        serving: Serving,
    ) -> Reply {
        if caller.kind() != PrincipalKind::Agent || head.method != Method::POST {
            return endpoint.answer(head, body, serving).await;
        }
        let session = |headers: &HeaderMap| {
            Some(AgentSession {
                state: endpoint.sessions.state(headers, &serving)?,
                agent: caller.clone(),
                token: Token::find(&self.propagated).ok().flatten(),
            })
        };
        if let Some(used) = session(head.headers) {
            exchange.note_session_used(self.session.get_or_init(|| used));
        }
        let reply = endpoint.answer(head, body, serving.clone()).await;
        if let Some(opened) = session(&reply.headers) {
            exchange.note_session_opened(&opened);
        }
        reply
    }

    /// Runs one of the request's calls.
    pub async fn run(
        &self,
        exchange: &Exchange,
        mut inbound: InboundCall,
    ) -> kgents_exchange::Reply {
        let mut session = self.session.get();
        if let Ok(call) = &mut inbound.call {
            session = session.filter(|_| Token::find(&call.propagated) == Ok(None));
            self.add_to(call);
        }
        match session {
            // Boxed, so that it does not enlarge every call's future.
            Some(session) => Box::pin(exchange.run_in_session(inbound, session)).await,
            None => exchange.handle_inbound(inbound).await,
        }
    }

    /// `_meta` takes precedence, in `baggage` member by member: an HTTP request may carry several
    /// messages, and its headers may be as old as the session. A `tracestate` is valid only with the
    /// `traceparent` that it was sent with.
    fn add_to(&self, call: &mut Call) {
        if !call.traceparent.as_deref().is_some_and(is_traceparent) {
            call.traceparent.clone_from(&self.traceparent);
            call.propagated.retain(|(name, _)| name != "tracestate");
        }
        let is_same_parent = call.traceparent == self.traceparent;
        for (name, value) in &self.propagated {
            match call.propagated.iter_mut().find(|(known, _)| known == name) {
                Some((_, own)) if name == "baggage" => *own = baggage::merge(own, value),
                None if is_same_parent || name != "tracestate" => {
                    call.propagated.push((name.clone(), value.clone()));
                }
                _ => {}
            }
        }
    }

    /// The same context without a chain or a session, for a call that concerns all of an agent's users.
    pub fn without_chain(&self) -> Self {
        let mut propagated = self.propagated.clone();
        Token::remove(&mut propagated);
        Self {
            traceparent: self.traceparent.clone(),
            propagated,
            session: OnceLock::new(),
        }
    }
}
