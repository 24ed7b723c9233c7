//! Serves `/mcp`. The protocol is implemented in `kgents_mcp`; each call goes through the
//! exchange.

use super::OAuth;
use super::RequestBody;
use super::gateways;
use super::mcp_context::RequestContext;
use super::{Body, HttpHandler, json, refused};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::Frame;
use kgents_codecs::ingress::bearer;
use kgents_codecs::{Address, RequestHead, passthrough};
use kgents_directory::{
    Agent, QueryEmbedding, Readability, ToolText, readability, reads_only_english,
};
use kgents_exchange::{Exchange, InboundCall, Peer, ReplyBody};
use kgents_mcp::legacy::Serving;
use kgents_mcp::mesh::{
    AGENT_PART_CHARS_MAX, AgentToolInfo, Answered, CallResponse, Exchange as _, Mesh, Passthrough,
    Ranker, Ranking, Revision, SearchedTool, ToolSearch, UnknownToolsMode, agent_part,
};
use kgents_mcp::origin_check::share;
use kgents_mcp::{Endpoint, Fault, Reply, exchange_adapter, fault};
use kgents_ports::blocking;
use kgents_ports::ownership::session;
use kgents_ports::principal::Principal;
use kgents_search::words::clean_query;
use kgents_types::{Call, Failure, FailureKind, Operation, Target};
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for another process to release an upstream session.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs MCP calls through the exchange with one HTTP request's credentials.
#[derive(Clone)]
struct Caller {
    exchange: Exchange,
    token: Option<String>,
    /// Set once the token is verified.
    principal: Option<Principal>,
    peer: Option<Peer>,
    /// The prefix that the exchange adds to this caller's session ids.
    session_prefix: String,
    base_url: Address,
    /// The request headers that reflexes may read.
    headers: Vec<(String, String)>,
    context: Arc<RequestContext>,
}

/// Serves an MCP endpoint or its OAuth metadata, with CORS.
pub async fn answer(handler: &HttpHandler, request: Request<RequestBody>) -> Response<Body> {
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

async fn serve(handler: &HttpHandler, request: Request<RequestBody>) -> Response<Body> {
    let base_url = handler.base_url(&request);
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    if let Some(server) = passthrough::described(path) {
        let resource = format!("{base_url}{server}");
        return metadata(&parts.method, &resource, advertised(handler).as_ref());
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
        principal: None,
        peer: super::peers::peer(&parts.extensions),
        session_prefix: String::new(),
        base_url: base_url.clone(),
        headers: Vec::new(),
        context: Arc::new(RequestContext::of(&http_head)),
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
            let oauth = advertised(handler);
            let reply = unauthorized(&failure, &metadata, token.is_some(), oauth.as_ref());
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
    caller.session_prefix = session(&principal, "");
    caller.principal = Some(principal.clone());
    let context = Arc::clone(&caller.context);
    let mesh = (&handler.mcp, &handler.exchange);
    respond(match serving(handler, &parts.uri, &principal, caller) {
        Ok(to) => context.answer(mesh, (head, &body), &principal, to).await,
        Err(error) => bad_url(&body, &error.to_string()),
    })
}

/// Why the query of a URL selects no service.
#[derive(Debug, thiserror::Error)]
enum UrlError {
    #[error(transparent)]
    Mode(#[from] UnknownToolsMode),
    #[error("`tools=search` is available only at the mesh's `/mcp`")]
    SearchAtServer,
}

fn bad_url(body: &Bytes, why: &str) -> Reply {
    let fault = Fault::new(fault::INVALID_REQUEST, why).status(StatusCode::BAD_REQUEST);
    Reply::fault(Endpoint::id_of(body).as_ref(), fault)
}

/// Chooses the service for a URL: one server, the mesh, or its tool search.
fn serving(
    handler: &HttpHandler,
    uri: &http::Uri,
    principal: &Principal,
    caller: Caller,
) -> Result<Serving, UrlError> {
    let agent = match passthrough::server(uri.path()) {
        Some(passthrough::Server::Agent(agent)) => Some(agent.to_owned()),
        _ => handler.agent.clone(),
    };
    let caller = Arc::new(caller);
    let service: Arc<dyn kgents_mcp::Service> =
        match (&agent, ToolSearch::is_requested(uri.query())?) {
            (Some(_), true) => return Err(UrlError::SearchAtServer),
            (Some(agent), false) => Arc::new(Passthrough::new(caller, agent.clone())),
            (None, true) => Arc::new(ToolSearch::new(Mesh::new(caller.clone()), caller)),
            (None, false) => Arc::new(Mesh::new(caller)),
        };
    Ok(Serving {
        caller: principal.svid().to_owned(),
        agent,
        service,
    })
}

/// The issuer, with the scopes that give a client the same user as single sign-on does.
fn advertised(handler: &HttpHandler) -> Option<OAuth> {
    let mut oauth = handler.oauth.clone()?;
    if let Some(login) = &handler.login {
        login.add_scopes(&mut oauth.scopes);
    }
    Some(oauth)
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
async fn refuse(handler: &HttpHandler, body: RequestBody, reply: Reply) -> Response<Body> {
    let bytes = kgents_codecs::ingress::body_bytes(handler.body_max, false);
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

impl Caller {
    /// The offer in which the names of a server's tools are looked up.
    fn offer(&self, server: &Agent) -> Option<kgents_types::Payload> {
        let upstream = &self.exchange.upstream;
        let own = self.principal.as_ref();
        let own = own.and_then(|principal| upstream.offer_for(server, principal));
        own.or_else(|| upstream.offer(server))
    }
}

impl Ranker for Caller {
    fn rank(
        &self,
        query: String,
        tools: Vec<SearchedTool>,
    ) -> BoxFuture<'static, Result<Ranking, Failure>> {
        let catalog = Arc::clone(&self.exchange.catalog);
        Box::pin(blocking(move || {
            let query = clean_query(&query);
            let is_unreadable = reads_only_english(catalog.encoder())
                && readability(&query) == Readability::Foreign;
            let embedding = if is_unreadable {
                QueryEmbedding::default()
            } else {
                catalog.question(&query)
            };
            let texts = tools.iter().map(|tool| ToolText {
                text: &tool.text,
                skill: tool
                    .skill
                    .as_ref()
                    .map(|(agent, id)| (agent.as_str(), id.as_str())),
            });
            let texts: Vec<ToolText<'_>> = texts.collect();
            let directory = catalog.directory();
            Ok(Ranking {
                scores: directory.relevance(&query, embedding.vector.as_ref(), &texts),
                degraded: embedding.degraded,
            })
        }))
    }
}

impl kgents_mcp::mesh::Exchange for Caller {
    fn run(&self, mut call: Call) -> BoxFuture<'static, CallResponse> {
        let exchange = self.exchange.clone();
        let context = Arc::clone(&self.context);
        call.headers.clone_from(&self.headers);
        let inbound = InboundCall {
            call: Ok(call),
            token: self.token.clone(),
            peer: self.peer.clone(),
            base_url: self.base_url.clone(),
        };
        Box::pin(async move {
            let reply = context.run(&exchange, inbound).await;
            let body = match reply.body {
                ReplyBody::Once(result) => Answered::Once(result),
                ReplyBody::Events(events) => Answered::Events(events.into_stream()),
            };
            let head = reply.head;
            CallResponse { head, body }
        })
    }

    fn agents(&self, part: &str) -> Vec<AgentToolInfo> {
        let directory = self.exchange.catalog.directory();
        let known = |agent: &Arc<Agent>| {
            let is_server = agent.card.is_server();
            AgentToolInfo {
                name: agent.name.clone(),
                skills: agent
                    .card
                    .skills
                    .iter()
                    .map(|skill| skill.id.clone())
                    .collect(),
                streams: agent.card.streaming && !agent.is_builtin(),
                is_server,
                offer: is_server.then(|| self.offer(agent)).flatten(),
            }
        };
        match directory.agent(part) {
            Some(agent) if part.len() < AGENT_PART_CHARS_MAX => vec![known(agent)],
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

    fn release(&self, session: &str, servers: &[String]) {
        let upstream = &self.exchange.upstream;
        upstream.release(&format!("{}{session}", self.session_prefix));
        // Without a runtime or a valid token nothing is sent; the other processes' sessions then
        // expire.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let peer = self.peer.as_ref();
        let token = self.token.as_deref();
        if self.exchange.identify(peer, token).is_err() {
            return;
        }
        let alone = Self {
            context: Arc::new(self.context.without_chain()),
            ..self.clone()
        };
        let directory = self.exchange.catalog.directory();
        let agents = servers.iter().filter_map(|name| directory.agent(name));
        for agent in agents.filter(|agent| upstream.is_proxied(agent)) {
            let running = alone.run(Call {
                target: Target::Agent(agent.name.clone()),
                tenant: None,
                operation: Operation::Mcp(exchange_adapter::release(session)),
                traceparent: None,
                propagated: Vec::new(),
                extensions: None,
                headers: Vec::new(),
            });
            runtime.spawn(tokio::time::timeout(RELEASE_TIMEOUT, async {
                if let Answered::Events(events) = running.await.body {
                    events.count().await;
                }
            }));
        }
    }

    fn unknown_tool_hint(&self) -> Option<&'static str> {
        let is_unknown = self.principal.as_ref()?.has_unknown_groups();
        is_unknown.then_some(kgents_ports::principal::UNKNOWN_GROUPS_HINT)
    }

    fn check_caller(&self) -> Result<(), Failure> {
        let principal = self.principal.as_ref();
        principal.map_or(Ok(()), |principal| self.exchange.check_caller(principal))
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
