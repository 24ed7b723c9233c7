//! Serves `/mcp`. The protocol is implemented in `kgents_mcp`; each call goes through the
//! exchange.

use super::OAuth;
use super::gateways;
use super::{Body, HttpHandler, json, refused};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use kgents_a2a::ingress::bearer;
use kgents_a2a::{Address, RequestHead, passthrough};
use kgents_directory::Agent;
use kgents_exchange::exchange::{Exchange, InboundCall, Peer, ReplyBody};
use kgents_exchange::trace::is_traceparent;
use kgents_mcp::legacy::Serving;
use kgents_mcp::mesh::{
    Answered, Exchange as _, Known, Mesh, Passthrough, Replied, Revision, agent_part,
};
use kgents_mcp::origin_check::share;
use kgents_mcp::{Fault, Reply, fault};
use kgents_types::{Call, Failure, FailureKind};
use std::sync::Arc;

/// Runs MCP calls through the exchange with one HTTP request's credentials.
struct Caller {
    exchange: Exchange,
    token: Option<String>,
    peer: Option<Peer>,
    base_url: Address,
    /// The request headers that reflexes may read.
    headers: Vec<(String, String)>,
    /// The trace context in the request's headers.
    traceparent: Option<String>,
    propagated: Vec<(String, String)>,
}

/// Serves an MCP endpoint or its OAuth metadata, with CORS.
pub async fn answer(handler: &HttpHandler, request: Request<Incoming>) -> Response<Body> {
    let request = match gateways::unwrap_passthrough(handler, request) {
        Ok(request) => request,
        Err(refusal) => return *refusal,
    };
    let Some(page) = handler.mcp.guard.page(request.headers()) else {
        return serve(handler, request).await;
    };
    let requested_headers = header::ACCESS_CONTROL_REQUEST_HEADERS;
    let requested_headers = request.headers().get(requested_headers).cloned();
    let mut response = if request.method() == Method::OPTIONS {
        respond(Reply::empty(StatusCode::NO_CONTENT))
    } else {
        serve(handler, request).await
    };
    share(response.headers_mut(), page, requested_headers);
    response
}

async fn serve(handler: &HttpHandler, request: Request<Incoming>) -> Response<Body> {
    let base_url = handler.base_url(&request);
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    if let Some(server) = passthrough::described(path) {
        let resource = format!("{base_url}{server}");
        return metadata(&parts.method, &resource, handler.oauth.as_ref());
    }
    let head = kgents_mcp::Request {
        method: &parts.method,
        headers: &parts.headers,
        authority: parts.uri.authority().map(http::uri::Authority::as_str),
    };
    if let Err(reply) = handler.mcp.admit(head) {
        return refuse(handler, body, *reply).await;
    }
    let token = bearer(&parts.headers);
    let http_head = RequestHead {
        method: &parts.method,
        path,
        query: parts.uri.query(),
        headers: &parts.headers,
    };
    let mut caller = Caller {
        exchange: handler.exchange.clone(),
        token: token.clone(),
        peer: super::peers::peer(&parts.extensions),
        base_url: base_url.clone(),
        headers: Vec::new(),
        traceparent: http_head.traceparent(),
        propagated: http_head.propagated(),
    };
    let principal = match handler
        .exchange
        .identify(caller.peer.as_ref(), token.as_deref())
    {
        Ok(principal) => principal,
        Err(failure) => {
            // Audits the unauthenticated request, as the other protocols do.
            let call = kgents_mcp::mesh::unauthenticated_call();
            let _ = caller.run(call).await;
            if failure.kind == FailureKind::Unavailable {
                // The issuer's keys are not loaded yet, so a 401 would be misleading.
                let fault = Fault::new(fault::INTERNAL, failure.to_string())
                    .status(StatusCode::SERVICE_UNAVAILABLE);
                return refuse(handler, body, Reply::fault(None, fault)).await;
            }
            let metadata = format!("{base_url}{}{path}", passthrough::METADATA_PATH);
            let oauth = handler.oauth.as_ref();
            let reply = unauthorized(&failure, &metadata, token.is_some(), oauth);
            return refuse(handler, body, reply).await;
        }
    };
    caller.headers = match http_head.kept() {
        Ok(headers) => headers,
        Err(failure) => return refuse(handler, body, parse_error(&failure)).await,
    };
    let body = match parts.method {
        Method::POST => match handler.read(body, handler.body_max).await {
            Ok(body) => body,
            Err(failure) => return respond(parse_error(&failure)),
        },
        _ => Bytes::new(),
    };
    let serving = Serving {
        caller: principal.svid().to_owned(),
        service: match passthrough::server(path) {
            Some(passthrough::Server::Agent(agent)) => {
                Arc::new(Passthrough::new(Arc::new(caller), agent.to_owned()))
            }
            _ => match &handler.agent {
                Some(agent) => Arc::new(Passthrough::new(Arc::new(caller), agent.clone())),
                None => Arc::new(Mesh::new(Arc::new(caller))),
            },
        },
    };
    respond(handler.mcp.answer(head, &body, serving).await)
}

/// Serves the protected resource metadata. It is public: clients read it to get a token.
/// Source: RFC 9728 §2.
fn metadata(method: &Method, resource: &str, oauth: Option<&OAuth>) -> Response<Body> {
    if method != Method::GET {
        let message = "this document only accepts GET";
        return refused(&Failure::new(FailureKind::MethodNotAllowed, message));
    }
    let mut metadata = serde_json::json!({
        "resource": resource,
        "resource_name": "kgents agent mesh",
        "bearer_methods_supported": ["header"],
    });
    if let (Some(oauth), Some(members)) = (oauth, metadata.as_object_mut()) {
        members.insert(
            "authorization_servers".into(),
            [oauth.issuer.as_str()].into(),
        );
        if !oauth.scopes.is_empty() {
            members.insert("scopes_supported".into(), oauth.scopes.clone().into());
        }
    }
    json(&metadata)
}

/// Sends a refusal after reading the body. Closing a connection with unread data resets it, and
/// the response would be lost.
async fn refuse(handler: &HttpHandler, body: Incoming, reply: Reply) -> Response<Body> {
    let bytes = kgents_a2a::ingress::body_bytes(handler.body_max, false);
    let _ = handler.read(body, bytes).await;
    respond(reply)
}

/// Builds a 401 whose challenge points to the metadata and flags an invalid token.
/// Source: RFC 6750 §3, RFC 9728 §5.1.
fn unauthorized(
    failure: &Failure,
    metadata: &str,
    has_token: bool,
    oauth: Option<&OAuth>,
) -> Reply {
    let fault = Fault::new(fault::INTERNAL, failure.to_string()).status(StatusCode::UNAUTHORIZED);
    let mut challenge = format!("Bearer resource_metadata=\"{metadata}\"");
    if has_token {
        challenge.push_str(", error=\"invalid_token\"");
    }
    if let Some(oauth) = oauth.filter(|oauth| !oauth.scopes.is_empty()) {
        challenge.push_str(&format!(", scope=\"{}\"", oauth.scopes.join(" ")));
    }
    Reply::fault(None, fault).header("www-authenticate", &challenge)
}

fn parse_error(failure: &Failure) -> Reply {
    let status = StatusCode::from_u16(failure.codes().status).unwrap_or(StatusCode::BAD_REQUEST);
    Reply::fault(
        None,
        Fault::new(fault::PARSE, failure.to_string()).status(status),
    )
}

fn respond(reply: Reply) -> Response<Body> {
    let body = match reply.body {
        kgents_mcp::Body::Whole(body) => Either::Left(Full::new(body)),
        kgents_mcp::Body::Stream(chunks) => Either::Right(StreamBody::new(
            chunks.map(|chunk| Ok(Frame::data(chunk))).boxed(),
        )),
    };
    let mut response = Response::new(body);
    *response.status_mut() = reply.status;
    *response.headers_mut() = reply.headers;
    response
}

impl kgents_mcp::mesh::Exchange for Caller {
    fn run(&self, mut call: Call) -> BoxFuture<'static, Replied> {
        let exchange = self.exchange.clone();
        call.headers.clone_from(&self.headers);
        // `_meta` takes precedence, since one HTTP request may carry several messages. A
        // `tracestate` belongs to the `traceparent` beside it.
        let has_parent = call.traceparent.as_deref().is_some_and(is_traceparent);
        if !has_parent {
            call.traceparent.clone_from(&self.traceparent);
            call.propagated.retain(|(name, _)| name != "tracestate");
        }
        let is_same_parent = call.traceparent == self.traceparent;
        for (name, value) in &self.propagated {
            let is_set = call.propagated.iter().any(|(known, _)| known == name);
            if !is_set && (is_same_parent || name != "tracestate") {
                call.propagated.push((name.clone(), value.clone()));
            }
        }
        let inbound = InboundCall {
            call: Ok(call),
            token: self.token.clone(),
            peer: self.peer.clone(),
            base_url: self.base_url.clone(),
        };
        Box::pin(async move {
            let reply = exchange.run(inbound).await;
            let body = match reply.body {
                ReplyBody::Once(result) => Answered::Once(result),
                ReplyBody::Events(events) => {
                    let next = |mut events: kgents_exchange::exchange::EventStream| async move {
                        Some((events.next().await?, events))
                    };
                    Answered::Events(stream::unfold(events, next).boxed())
                }
            };
            let head = reply.head;
            Replied { head, body }
        })
    }

    fn agents(&self, part: &str) -> Vec<Known> {
        let directory = self.exchange.catalog.directory();
        let known = |agent: &Arc<Agent>| {
            let is_server = agent.card.is_server();
            Known {
                name: agent.name.clone(),
                skills: agent
                    .card
                    .skills
                    .iter()
                    .map(|skill| skill.id.clone())
                    .collect(),
                streams: agent.card.streaming && !agent.is_builtin(),
                is_server,
                offer: is_server
                    .then(|| self.exchange.upstream.offer(agent))
                    .flatten(),
            }
        };
        match directory.agent(part) {
            Some(agent) if agent_part(&agent.name) == part => vec![known(agent)],
            // A long agent name is shortened in tool names, so search by prefix.
            _ => {
                let named = directory
                    .agents()
                    .filter(|agent| agent.name.starts_with(part));
                named
                    .filter(|agent| agent_part(&agent.name) == part)
                    .map(known)
                    .collect()
            }
        }
    }

    fn release(&self, session: &str) {
        self.exchange.upstream.release(session);
    }

    fn revision(&self) -> Revision {
        let cards = self.exchange.catalog.directory().revision;
        let offers = self.exchange.upstream.offers();
        // The counters only grow, so their sum changes whenever one does.
        let found = cards
            .wrapping_add(offers)
            .wrapping_add(self.exchange.policy.generation());
        let changes = self.exchange.control.changes();
        Revision {
            found,
            health: changes.health,
            pheromones: changes.pheromones,
        }
    }
}
