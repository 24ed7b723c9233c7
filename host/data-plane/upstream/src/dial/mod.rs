//! [`UpstreamClient`] calls agents and MCP servers, only at registered interfaces and allowed
//! addresses. [`WebhookClient`] delivers push notifications, and [`InternalHttpClient`] calls
//! services that the operator configured.

mod backends;
mod body;
mod chain_clients;
mod child;
mod connect;
mod credentials;
mod detour;
mod discovery;
mod egress_allowlist;
mod elicitation_routing;
mod error;
mod exit_report;
mod explanation;
mod failures;
mod grpc;
mod http1_conn;
mod http2_conn;
mod internal_http;
mod json;
mod launch;
mod mcp_call;
mod mcp_http;
mod mcp_listing;
mod mcp_sse;
mod mtls;
mod multiplexer;
mod oauth;
mod own_offers;
mod pool;
mod probing;
mod process_group;
pub mod programs;
mod proxy;
mod redirect;
mod secrets;
mod sent_secrets;
mod servers;
mod service_endpoints;
mod token_request;
mod user_login;
pub mod variables;
mod webhook;

pub use body::BodyError;
pub use connect::{TLS_TEST_TIMEOUT, trusting_ca_file};
pub use detour::AgentTransport;
pub use egress_allowlist::{Allow, InvalidRule, Rule};
pub use internal_http::{InternalHttpClient, PostError};
pub use launch::{ProgramError, check_program};
pub use mcp_http::{NEEDS_CREDENTIALS, USER_AGENT};
pub use mtls::{MtlsClient, MtlsError, MtlsResponse, SERVER_NAME};
pub use proxy::has_proxy;
pub use secrets::{check_credentials, secret, secret_file, stored_header};
pub use sent_secrets::stored_secrets;
pub use service_endpoints::{ServiceEndpoints, ServicePods};
pub use user_login::{LoginServer, UserTokens};
pub use webhook::WebhookClient;

use crate::balancer::{Balancer, Replicas, choose_only};
use backends::Backend;
use connect::HttpVersion;
use credentials::{Callee, CredentialProvider};
use explanation::LastFailures;
use failures::{no_interface, timed_out};
use futures_util::future::BoxFuture;
use http::header::InvalidHeaderValue;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http2_conn::Http2Pool;
use kgents_approvals::Pins;
use kgents_codecs::card::interface::STDIO_SCHEME;
use kgents_codecs::headers::media_type;
use kgents_codecs::{head, upstream};
use kgents_directory::{Agent, Freshness, RefetchResult};
use kgents_ports::SvidIssuer;
use kgents_ports::affinity::ReplicaId;
use kgents_ports::boxed::pin_in_place;
use kgents_ports::ownership::TaskOwner;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{Answer, CallContext, ServerStatus, Upstream};
use kgents_types::{Binding, Failure, FailureKind, Operation, Payload};
use own_offers::ListedFor;
use pool::{Outgoing, Pool, PoolLimits};
use servers::Servers;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tracing::debug;

/// The largest unary response that is read.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The initial capacity of a request's header map, to avoid reallocation.
const HEADERS_CAPACITY: usize = 8;

/// Tools behind a sidecar announce no changes, so they are listed this often.
const OFFER_POLL: Duration = Duration::from_secs(10);

static CALLER: HeaderName = HeaderName::from_static("kgents-caller");
static EXTENSIONS: HeaderName = HeaderName::from_static(head::EXTENSIONS_HEADER);

/// Timeouts of upstream calls.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For a connection.
    pub connect: Duration,
    /// For a whole answer, for the next event of a stream, for a card.
    pub answer: Duration,
    /// For the answer to a health probe.
    pub probe: Duration,
}

/// Calls agents over HTTP.
pub struct UpstreamClient {
    pool: Arc<Pool>,
    http2_pool: Arc<Http2Pool>,
    balancer: Balancer,
    servers: Servers,
    last_failures: Arc<LastFailures>,
    allow: Arc<Allow>,
    timeouts: Timeouts,
    /// Headers of every request.
    default_headers: HeaderMap,
    credentials: Arc<CredentialProvider>,
    clock: Arc<dyn kgents_ports::clock::Clock>,
    /// For sidecars, and for other clusters.
    detours: [OnceLock<Arc<dyn AgentTransport>>; 2],
    names_caller: bool,
    /// Hides the unapproved tools of pinned servers; only in the nucleus.
    pins: Option<Arc<Pins>>,
    /// The pods behind agents' Kubernetes Services.
    pub service_endpoints: Arc<ServiceEndpoints>,
}

impl UpstreamClient {
    /// A client that reaches the addresses in `allow`.
    ///
    /// # Errors
    /// When TLS cannot be set up at all.
    pub fn new(
        allow: Allow,
        timeouts: Timeouts,
        authority: Arc<dyn SvidIssuer>,
        clock: Arc<dyn kgents_ports::clock::Clock>,
    ) -> std::io::Result<Self> {
        let allow = Arc::new(allow);
        let connector = |version| connect::connector(Arc::clone(&allow), timeouts.connect, version);
        let http1 = connector(HttpVersion::Http1)?.through_proxies();
        let http2 = connector(HttpVersion::Http2)?.through_proxies();
        let pool = Arc::new(Pool::new(http1, Arc::clone(&allow), PoolLimits::default()));
        let credentials = Arc::new(CredentialProvider::new(authority, Arc::clone(&pool)));
        let server_pool = Arc::clone(&pool);
        let secrets = Arc::clone(&credentials);
        Ok(Self {
            servers: Servers::new(server_pool, secrets, Arc::clone(&clock)),
            pool,
            http2_pool: Arc::new(Http2Pool::new(http2, Arc::clone(&allow))),
            balancer: Balancer::default(),
            last_failures: Arc::new(LastFailures::new()),
            allow,
            timeouts,
            default_headers: default_headers(),
            credentials,
            clock,
            detours: Default::default(),
            names_caller: false,
            pins: None,
            service_endpoints: Arc::default(),
        })
    }

    /// The same client, which also tells agents the caller's SPIFFE ID.
    #[must_use]
    pub fn with_caller_identity(self) -> Self {
        Self {
            names_caller: true,
            ..self
        }
    }

    /// The same client, whose sessions with MCP servers survive a restart in these files.
    #[must_use]
    pub fn saving_sessions(mut self, files: &kgents_mcp::SessionFiles) -> Self {
        self.servers.files = Some(files.scoped("upstream"));
        self
    }

    /// The same client, which runs programs with these settings. It keeps them from the secret files
    /// of the agents that `agents` lists.
    #[must_use]
    pub fn running_programs(
        mut self,
        settings: programs::ProgramSettings,
        agents: impl Fn() -> Vec<Arc<Agent>> + Send + Sync + 'static,
    ) -> Self {
        let secret_files = move || {
            let agents = agents();
            let files = agents.iter().flat_map(|agent| secrets::files(&agent.card));
            files.collect()
        };
        self.servers.processes = programs::ProcessPool::new(settings, Some(Arc::new(secret_files)));
        self
    }

    /// Stops the processes of each user whose SPIFFE ID passes `is_hers`, and deletes her folders.
    ///
    /// # Errors
    /// If a folder cannot be deleted.
    pub async fn erase_user(
        &self,
        is_hers: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> std::io::Result<()> {
        self.servers.processes.erase_user(is_hers).await
    }

    /// The same client, which offers only the approved tools of pinned servers.
    #[must_use]
    pub fn with_pins(self, pins: Arc<Pins>) -> Self {
        Self {
            pins: Some(pins),
            ..self
        }
    }

    /// The same client, which can call the servers that need each user's own login.
    #[must_use]
    pub fn with_user_tokens(mut self, tokens: Arc<dyn UserTokens>) -> Self {
        self.servers.user_tokens = Some(tokens);
        self
    }

    /// A server's cached offer as it listed it, with unapproved tools.
    pub fn listed_offer(&self, agent: &Agent) -> Option<Payload> {
        self.detour(agent)
            .map_or_else(|| self.servers.offer(agent), |detour| detour.offer(agent))
    }

    /// Stops the processes of an MCP server. The next request starts one again.
    pub async fn stop_program(&self, agent: &Agent) {
        if let Some(program) = self.servers.program(agent) {
            program.stop("an operator asked for it").await;
        }
    }

    /// Forgets what programs have printed and what failed calls have returned. Both can quote a caller.
    pub fn forget_output(&self) {
        self.servers.forget_output();
        self.last_failures.forget_details();
    }

    /// Installs one of at most two detours. An earlier one is asked first.
    pub fn divert(&self, detour: Arc<dyn AgentTransport>) {
        let _ = self
            .detours
            .iter()
            .any(|slot| slot.set(Arc::clone(&detour)).is_ok());
    }

    fn timeout_of(&self, agent: &Agent) -> Duration {
        agent
            .card
            .call_settings
            .timeout()
            .unwrap_or(self.timeouts.answer)
    }

    fn detour(&self, agent: &Agent) -> Option<&Arc<dyn AgentTransport>> {
        self.detours
            .iter()
            .filter_map(OnceLock::get)
            .find(|detour| detour.handles(agent))
    }

    /// The SPIFFE ID to tell the agent.
    fn caller<'a>(&self, call_context: &CallContext<'a>) -> Option<&'a str> {
        call_context
            .who
            .filter(|principal| self.names_caller && principal.is_identified())
            .map(|principal| principal.svid())
    }

    /// Builds the headers of a request to `agent`, including its credentials.
    async fn headers(
        &self,
        agent: &Agent,
        accept: &'static str,
        content_type: Option<&'static str>,
        call_context: &CallContext<'_>,
    ) -> Result<HeaderMap, Failure> {
        let invalid_header = |error: InvalidHeaderValue| {
            tracing::error!(%error, agent = agent.name, "failed to build the upstream request");
            let message = format!("cannot build the request to agent `{}`", agent.name);
            Failure::new(FailureKind::Unreachable, message)
        };
        let mut headers = HeaderMap::with_capacity(HEADERS_CAPACITY);
        headers.extend(forwarded_headers(agent, call_context));
        headers.insert(header::ACCEPT, media_type(accept));
        for (name, value) in call_context.trace.headers() {
            if let Ok(value) = value.try_into() {
                headers.insert(HeaderName::from_static(name), value);
            }
        }
        if let Some(caller) = self.caller(call_context) {
            headers.insert(
                &CALLER,
                HeaderValue::try_from(caller).map_err(invalid_header)?,
            );
        }
        if let Some(extensions) = call_context.extensions {
            let extensions = HeaderValue::try_from(extensions).map_err(invalid_header)?;
            headers.insert(&EXTENSIONS, extensions);
        }
        for (name, value) in &self.default_headers {
            headers.insert(name, value.clone());
        }
        if let Some(content_type) = content_type {
            headers.insert(header::CONTENT_TYPE, media_type(content_type));
        }
        let callee = Callee::agent(agent, call_context);
        if !callee.credentials.is_empty() {
            let added = self
                .credentials
                .add(&mut headers, callee, self.clock.now_ms());
            added.await.map_err(Failure::undelivered)?;
        }
        Ok(headers)
    }

    async fn balance_replicas(
        &self,
        agent: &Agent,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let backends = self.backends(agent, Some(operation));
        let affinity = &call_context.affinity;
        match backends.as_slice() {
            [] => Err(no_interface(agent)),
            [only] => {
                choose_only(only.replica.id, affinity)?;
                self.dispatch_by_binding(agent, *only, operation, call_context)
                    .await
            }
            _ => {
                let replicas = Replicas {
                    name: &agent.name,
                    list: &backends
                        .iter()
                        .map(|backend| backend.replica)
                        .collect::<Vec<_>>(),
                    probe: &|index| Some(self.responds(agent, *backends.get(index)?)),
                };
                let send = |index: usize| -> BoxFuture<'_, _> {
                    let backend = backends.get(index).copied();
                    Box::pin(async move {
                        let backend = backend.ok_or_else(|| no_interface(agent))?;
                        self.dispatch_by_binding(agent, backend, operation, call_context)
                            .await
                    })
                };
                self.balancer
                    .call(replicas, operation, affinity, send)
                    .await
            }
        }
    }

    async fn dispatch_by_binding(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let url = &backend.interface.url;
        let user = mcp_call::origin(call_context.trace);
        let mask = self.credentials.sent.mask_for(agent, url, user);
        // The larger futures are boxed, so that they do not enlarge that of every call.
        let result = match backend.interface.binding {
            Binding::Grpc => {
                pin_in_place(|| self.call_grpc(agent, backend, operation, call_context)).await
            }
            Binding::Mcp => {
                pin_in_place(|| self.call_mcp(agent, backend, operation, call_context)).await
            }
            Binding::JsonRpc | Binding::HttpJson => {
                self.negotiate_a2a_version(agent, backend, operation, call_context)
                    .await
            }
        };
        debug!(
            agent = agent.name,
            replica = backend.replica.id.0,
            binding = ?backend.interface.binding,
            result = result_code(&result),
            "upstream attempt returned"
        );
        self.explained(agent, url, mask, result)
    }
}

impl Upstream for UpstreamClient {
    fn send_operation<'a>(
        &'a self,
        agent: &'a Agent,
        operation: &'a Operation,
        call_context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        if let Some(detour) = self.detour(agent) {
            debug!(
                agent = agent.name,
                "calling the agent through a sidecar or another cluster"
            );
            return detour.send_operation(agent, operation, call_context);
        }
        pin_in_place(|| async move {
            let result = self.balance_replicas(agent, operation, call_context).await;
            // The agent may have moved, so refresh its card soon.
            if matches!(&result, Err(failure) if failure.kind == FailureKind::Unreachable) {
                agent.renewal.request_refetch();
            }
            result
        })
    }

    fn check_connection(
        &self,
        agent: &Agent,
        operation: &Operation,
        trace: &TraceContext,
    ) -> Result<Option<u64>, Failure> {
        self.admit_user(agent, operation, trace)
    }

    fn replicas(&self, agent: &Agent, operation: &Operation) -> Vec<ReplicaId> {
        if let Some(detour) = self.detour(agent) {
            return detour.replicas(agent);
        }
        match self.backends(agent, Some(operation)).as_slice() {
            [_] => Vec::new(),
            all => all.iter().map(|backend| backend.replica.id).collect(),
        }
    }

    fn unreported_owners<'a>(
        &'a self,
        agent: &'a Agent,
        context: &'a str,
    ) -> BoxFuture<'a, Result<Vec<TaskOwner>, Failure>> {
        match self.detour(agent) {
            Some(detour) => detour.unreported_owners(agent, context),
            None => Box::pin(std::future::ready(Ok(Vec::new()))),
        }
    }

    fn needs_session(&self, agent: &Agent) -> bool {
        self.offer(agent)
            .is_some_and(|offer| kgents_mcp::catalog::Offer::needs_session(&offer))
    }

    fn admits(&self, url: &str) -> Result<(), Failure> {
        // Cards and their URLs are shown to every caller that may list the agent.
        if has_userinfo(url) {
            let message = "`url`: must not contain a username or password, because the URL is \
                 shown to callers";
            return Err(Failure::new(FailureKind::Refused, message).hint(
                "remove it and configure the secret under `credentials` in a card file in agents/",
            ));
        }
        // Registration decides which cards may start a program.
        if url.starts_with(STDIO_SCHEME) {
            return Ok(());
        }
        self.allow.check_url(url).map_err(|reason| {
            Failure::new(FailureKind::Refused, format!("`url`: {reason}")).hint(reason.hint())
        })
    }

    fn fetch_card<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async move {
            let (card, _) = self.document(url, &Freshness::default()).await?;
            card.ok_or_else(|| discovery::no_card(url, StatusCode::NOT_MODIFIED))
        })
    }

    fn fetch_newer<'a>(
        &'a self,
        url: &'a str,
        known: &'a Freshness,
    ) -> BoxFuture<'a, RefetchResult> {
        Box::pin(self.discover(url, known))
    }

    fn fetch_server<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Payload, Failure>> {
        Box::pin(async move {
            if url.starts_with(STDIO_SCHEME) {
                let message = "`mcp`: a stdio server is a program that the mesh starts, and \
                     cannot be added by URL";
                return Err(Failure::new(FailureKind::Refused, message)
                    .hint("configure it under `mcp` in mesh.yaml"));
            }
            self.admits(url)?;
            let reading = tokio::time::timeout(self.timeouts.answer, self.servers.card(url));
            reading.await.map_err(|_| timed_out(url))?
        })
    }

    fn offer(&self, agent: &Agent) -> Option<Payload> {
        let offer = self.listed_offer(agent)?;
        // Another cluster has filtered its own servers.
        match self
            .pins
            .as_ref()
            .filter(|_| agent.card.is_pinned() && !agent.is_remote())
        {
            Some(pins) => pins.filter(&agent.qualified_name(), &offer),
            None => Some(offer),
        }
    }

    fn has_own_offer(&self, agent: &Agent, caller: &Principal) -> bool {
        !matches!(self.listed_for(agent, caller), ListedFor::Everyone)
    }

    fn offer_for(&self, agent: &Agent, caller: &Principal) -> Option<Payload> {
        match self.listed_for(agent, caller) {
            ListedFor::Everyone => self.offer(agent),
            ListedFor::Nobody => None,
            ListedFor::User(login) => self.own_offer(agent, &login),
        }
    }

    fn refresh_own_offer<'a>(
        &'a self,
        agent: &'a Agent,
        caller: &'a Principal,
        is_outdated: bool,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let ListedFor::User(login) = self.listed_for(agent, caller) {
                self.read_own_offer(agent, &login, is_outdated).await;
            }
        })
    }

    fn program_output(&self, agent: &Agent) -> Option<String> {
        let output = self.servers.program(agent)?.last_output();
        (!output.is_empty()).then_some(output)
    }

    fn mask_secrets(&self, agent: &Agent, user: &Principal, event: Payload) -> Payload {
        let secrets = self.credentials.sent.of_agent(agent, user);
        secrets.mask_payload(event)
    }

    fn server_status(&self, agent: &Agent) -> ServerStatus {
        let Some(detour) = self.detour(agent) else {
            return self.servers.status(agent);
        };
        let tools = |offer: Payload| {
            offer
                .member("tools")
                .map_or(0, |tools| tools.elements().len())
        };
        ServerStatus {
            tools: detour.offer(agent).map(tools),
            ..ServerStatus::default()
        }
    }

    fn offers(&self) -> u64 {
        let detours = self.detours.iter().filter_map(OnceLock::get);
        self.pins.as_ref().map_or(0, |pins| pins.revision())
            + self.servers.offers()
            + self.servers.own_offers.changes()
            + detours.map(|detour| detour.offers()).sum::<u64>()
    }

    fn offer_changed<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, ()> {
        if self.detour(agent).is_some() {
            return Box::pin(tokio::time::sleep(OFFER_POLL));
        }
        Box::pin(async move {
            let backends = self.backends(agent, None).into_iter();
            let remotes: Vec<_> = backends
                .map(|backend| self.servers.of(agent, backend))
                .collect();
            // The mesh keeps no subscription in a user's name.
            let Some(first) = remotes
                .first()
                .filter(|_| agent.card.user_login().is_none())
            else {
                return std::future::pending().await;
            };
            // The server may notify only a caller's session, not the mesh's own.
            let in_sessions = remotes
                .iter()
                .map(|remote| Box::pin(remote.lists_changed()));
            tokio::select! {
                () = self.servers.changed(agent, first) => {}
                _ = futures_util::future::select_all(in_sessions) => {}
            }
        })
    }

    fn keep_servers(&self, agents: &[Arc<Agent>]) {
        let is_known = |name: &str| agents.iter().any(|agent| agent.name == name);
        self.servers.keep(is_known);
    }

    fn release(&self, session: &str) {
        self.servers.release(session);
    }

    fn is_proxied(&self, agent: &Agent) -> bool {
        self.detour(agent).is_some()
    }

    fn close_servers(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.servers.close())
    }

    fn read_offer<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Result<Payload, Failure>> {
        if let Some(detour) = self.detour(agent) {
            return detour.read_offer(agent);
        }
        Box::pin(async move {
            let reading = tokio::time::timeout(
                self.timeout_of(agent).max(self.timeouts.answer),
                self.read_any_offer(agent),
            );
            let timed_out = |_| self.with_output(agent, timed_out(&agent.name));
            reading.await.map_err(timed_out)?
        })
    }
}

/// Names a result for the log, without its content.
fn result_code(result: &Result<Answer, Failure>) -> &'static str {
    match result {
        Ok(Answer::Once(_)) => "response",
        Ok(Answer::Events(_)) => "stream",
        Err(failure) => failure.kind.code(),
    }
}

/// Whether a URL has something before an `@` in its authority.
fn has_userinfo(url: &str) -> bool {
    backends::authority_of(url).contains('@')
}

/// The caller's headers that the agent's card lets through.
fn forwarded_headers<'a>(
    agent: &'a Agent,
    call_context: &CallContext<'a>,
) -> impl Iterator<Item = (HeaderName, HeaderValue)> + use<'a> {
    let headers = call_context.origin.map_or(&[][..], |origin| origin.headers);
    let forwarded = agent.card.call_settings.forwarded(headers);
    forwarded.filter_map(|(name, value)| Some((name.try_into().ok()?, value.try_into().ok()?)))
}

/// Records the extensions that the response headers list as activated.
fn record_extensions(call_context: &CallContext<'_>, headers: &HeaderMap) {
    if let Some(activated) = call_context.activated
        && let Some(extensions) = head::extensions(headers)
    {
        let _ = activated.set(extensions);
    }
}

fn default_headers() -> HeaderMap {
    upstream::HEADERS
        .into_iter()
        .map(|(name, value)| {
            let name = HeaderName::from_static(name);
            (name, HeaderValue::from_static(value))
        })
        .collect()
}

/// What a card or a key set may be served as. Kubernetes answers 406 without the second.
pub const ACCEPT_DOCUMENT: &str = "application/json, application/jwk-set+json";

/// A GET request for a JSON document.
fn get() -> Outgoing {
    let json = HeaderValue::from_static(ACCEPT_DOCUMENT);
    Outgoing {
        headers: HeaderMap::from_iter([(header::ACCEPT, json)]),
        ..Outgoing::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn userinfo_is_detected_only_in_the_authority() {
        for url in [
            "http://u:p@agent.example/",
            "https://u@agent.example",
            "http://u:p@[::1]:80?x",
        ] {
            assert!(has_userinfo(url), "{url}");
        }
        for url in [
            "http://agent.example/@u",
            "http://agent.example?mail=u@x",
            "https://[::1]:8/.well-known/agent-card.json",
            "/x@y",
        ] {
            assert!(!has_userinfo(url), "{url}");
        }
    }
}
