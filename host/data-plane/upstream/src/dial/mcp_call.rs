//! Calls MCP servers, with the client that has the callers' credentials.

use super::backends::Backend;
use super::credentials::Callee;
use super::failures::timed_out;
use super::own_offers::ListedFor;
use super::programs::UserClient;
use super::sent_secrets::differs_by_caller;
use super::user_login::{CHECK_INTERVAL, Lifetime, Login, LoginServer};
use super::{UpstreamClient, forwarded_headers};
use futures_util::stream::{self, StreamExt};
use http::HeaderMap;
use kgents_directory::Agent;
use kgents_mcp::catalog::Offer;
use kgents_mcp::exchange_adapter::{self, REFUSED_ITEM, REFUSED_TOOL, USER_TOKEN};
use kgents_mcp::modern::LISTEN;
use kgents_mcp::remote::Remote;
use kgents_mcp::{Ask, Object, Service, message_to_tool_call, trace, unconnected};
use kgents_ports::ownership::session;
use kgents_ports::principal::Principal;
use kgents_ports::trace::TraceContext;
use kgents_ports::{Answer, CallContext, Upstream as _};
use kgents_types::{Failure, FailureKind, Message, Operation, Payload};
use serde_json::{Map, Value};
use std::sync::Arc;
use std::time::Duration;

/// The time that the nucleus needs to record a new list. A pinned server's is hidden until then.
const RECORDING_TIME: Duration = Duration::from_secs(2);

const LISTING_METHODS: [&str; 7] = [
    "server/discover",
    "ping",
    "tools/list",
    "prompts/list",
    "resources/list",
    "resources/templates/list",
    "skills/list",
];

impl UpstreamClient {
    /// Calls an MCP server. An A2A message becomes a tool call.
    pub(super) async fn call_mcp(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        operation: &Operation,
        call_context: &CallContext<'_>,
    ) -> Result<Answer, Failure> {
        let mut ask = match operation {
            Operation::Mcp(call) => exchange_adapter::ask(call),
            Operation::SendMessage(message) | Operation::StreamMessage(message) => {
                let tool_call = self.call_tool(agent, backend, message, call_context);
                let result = tokio::time::timeout_at(call_context.deadline, tool_call).await;
                return result
                    .map_err(|_| timed_out(&agent.name))?
                    .map(Answer::Once);
            }
            other => {
                let message = format!(
                    "`{}` does not support `{}`: its tools return results directly",
                    agent.name,
                    other.name()
                );
                return Err(Failure::new(FailureKind::Unsupported, message));
            }
        };
        if let Some(principal) = call_context.who {
            keep_one_prefix(&mut ask.client.session, &session(principal, ""));
        }
        ask.client.headers = forwarded_headers(agent, call_context).collect();
        let is_tool_call = ask.method == "tools/call";
        let refused = move |failure: Failure| without_http_error(failure, is_tool_call);
        let listing = self.servers.of(agent, backend);
        let login = origin(call_context.trace).and_then(|user| self.servers.login(agent, user));
        let remote = if ask.client.has_ended && names_callers(agent) {
            // The session may have served several chains.
            self.servers.release(&ask.client.session);
            None
        } else {
            let client = self.chain_client(agent, backend, is_listing(&ask), call_context);
            let client = tokio::time::timeout_at(call_context.deadline, client).await;
            let client = client.map_err(|_| {
                timed_out(&agent.name)
                    .fact(USER_TOKEN, "UNAVAILABLE")
                    .undelivered()
            })?;
            if client.is_err() && is_listing(&ask) && agent.card.user_login().is_some() {
                return Ok(self.list_unconnected(agent, &ask, call_context));
            }
            client.map_err(refused)?
        };
        if let Some(offer) = self
            .offer_for_request(agent, backend, &ask, call_context)
            .await
        {
            let is_changed = matches!(operation, Operation::Mcp(call) if call.is_changed);
            if ask.client.is_legacy || is_changed {
                // Clients of earlier revisions do not know of such headers, and a reflex outdates them.
                ask.mirrored = Offer::mirrored(&offer, &ask);
            } else {
                // Checked here, since a stdio server never sees the headers.
                Offer::check(&offer, &ask).map_err(exchange_adapter::failure)?;
            }
        }
        let mut meta = trace::inject(ask.meta(), call_context.trace.headers());
        if self.names_caller {
            // Always, so that a caller cannot supply its own.
            meta.set("kgents.io/caller", &self.caller(call_context));
        }
        ask.params.set("_meta", &meta);
        let lifetime = if ask.method == LISTEN {
            Lifetime::Endless
        } else {
            Lifetime::Finite
        };
        let service = self.service(agent, remote.unwrap_or(listing), call_context);
        let mut events = service.answer(ask);
        if let Some(activity) = call_context.activity.cloned() {
            events = kgents_mcp::remote::reporting_keep_alives(
                events,
                Arc::new(move || activity.record()),
            );
        }
        let events = events.map(move |event| exchange_adapter::piece(event).map_err(refused));
        Ok(Answer::Events(match login {
            Some(login) => login.guard(events.boxed(), lifetime, refused),
            None => events.boxed(),
        }))
    }

    /// The offer whose schemas say which headers a request needs.
    async fn offer_for_request(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        ask: &Ask,
        call_context: &CallContext<'_>,
    ) -> Option<Payload> {
        let Some(login) = self.own_listing(agent, call_context) else {
            let refresh = async { Box::pin(self.read_offer_at(agent, backend)).await };
            return self.servers.offer_for(agent, ask, refresh).await;
        };
        let refresh = self.read_own_offer(agent, &login, false);
        let shared = self.servers.offer_for(agent, ask, refresh).await;
        self.servers.own_offers.get(agent, &login).or(shared)
    }

    /// The caller's login, if she has her own list of the server's tools.
    fn own_listing(&self, agent: &Agent, call_context: &CallContext<'_>) -> Option<Login> {
        match self.listed_for(agent, call_context.who?) {
            ListedFor::User(login) => Some(login),
            ListedFor::Everyone | ListedFor::Nobody => None,
        }
    }

    /// Refuses a call whose user has not logged in at a server that needs that. Lists pass. Returns
    /// when she has logged in.
    pub(super) fn admit_user(
        &self,
        agent: &Agent,
        operation: &Operation,
        trace: &TraceContext,
    ) -> Result<Option<u64>, Failure> {
        match (self.check_user(agent, trace), operation) {
            (Err(_), Operation::Mcp(call)) if is_listing(&exchange_adapter::ask(call)) => Ok(None),
            (Err(failure), Operation::Mcp(call)) => Err(without_http_error(failure, call.acts())),
            (checked, _) => checked,
        }
    }

    fn check_user(&self, agent: &Agent, trace: &TraceContext) -> Result<Option<u64>, Failure> {
        let Some(server) = LoginServer::of(agent) else {
            return Ok(None);
        };
        let tokens = self.servers.user_tokens.as_ref();
        let user = origin(trace);
        let Some((tokens, user)) = tokens.zip(user).filter(|_| !self.is_proxied(agent)) else {
            let message = format!(
                "`{}` needs each user's own login, whose tokens do not pass through sidecars",
                agent.name
            );
            let failure = Failure::new(FailureKind::Denied, message).undelivered();
            return Err(failure.hint("run the server without a sidecar"));
        };
        tokens.check(&server, user).map(Some)
    }

    fn list_unconnected(&self, agent: &Agent, ask: &Ask, call_context: &CallContext<'_>) -> Answer {
        let changes = self.servers.offer_changes(&agent.name);
        let changes = changes.then(|()| tokio::time::sleep(RECORDING_TIME));
        // Her tools also change when she connects.
        let tokens = self.servers.user_tokens.clone().zip(LoginServer::of(agent));
        let awaited = tokens.zip(origin(call_context.trace).cloned());
        let connecting = stream::iter(awaited).then(|((tokens, server), user)| async move {
            while tokens.check(&server, &user).is_err() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        let changes = stream::select(changes, connecting);
        let offer = call_context
            .who
            .and_then(|caller| self.offer_for(agent, caller));
        let offer = offer.and_then(|offer| serde_json::from_slice(offer.as_bytes()).ok());
        let offer = offer.unwrap_or_else(|| unconnected::placeholder(&agent.name));
        let events = unconnected::answer(offer, ask, changes.boxed());
        Answer::Events(events.map(exchange_adapter::piece).boxed())
    }

    async fn call_tool(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        message: &Message,
        call_context: &CallContext<'_>,
    ) -> Result<Payload, Failure> {
        let remote = self
            .chain_client(agent, backend, false, call_context)
            .await?;
        let listing = self.servers.of(agent, backend);
        let mut own = None;
        if let Some(login) = self.own_listing(agent, call_context) {
            self.read_own_offer(agent, &login, false).await;
            own = self.servers.own_offers.get(agent, &login);
        }
        let offer = match own.or_else(|| self.servers.offer(agent)) {
            Some(offer) => offer,
            None => {
                let reading = Box::pin(self.read_offer_at(agent, backend));
                reading.await.map_err(Failure::undelivered)?
            }
        };
        let session = call_context.who.map(|principal| session(principal, ""));
        let context = message_to_tool_call::Context {
            server: &agent.name,
            session: session.unwrap_or_default(),
            is_routed: call_context.is_routed,
            headers: forwarded_headers(agent, call_context).collect(),
            meta: trace::inject(Object::default(), call_context.trace.headers()),
        };
        let service = self.service(agent, remote.unwrap_or(listing), call_context);
        message_to_tool_call::answer(service.as_ref(), &offer, message, context).await
    }

    /// Returns the caller's client of a local server, or `remote` for any other server.
    fn service(
        &self,
        agent: &Agent,
        remote: Remote,
        call_context: &CallContext<'_>,
    ) -> Box<dyn Service> {
        match agent.card.program.as_ref().and(self.servers.program(agent)) {
            Some(program) => {
                let timeout = self.timeout_of(agent);
                Box::new(UserClient::new(program, call_context.who, timeout))
            }
            None => Box::new(remote),
        }
    }

    /// Returns the client of the call's chain; `None` if the call uses the server's shared client.
    /// Fails, before the server gets anything, if there is no token for the call's user.
    async fn chain_client(
        &self,
        agent: &Agent,
        backend: Backend<'_>,
        is_listing: bool,
        call_context: &CallContext<'_>,
    ) -> Result<Option<Remote>, Failure> {
        if !names_callers(agent) {
            return Ok(None);
        }
        let hop = call_context.trace.hop.as_deref();
        let callee = Callee {
            server: Some(&backend.interface.url),
            ..Callee::agent(agent, call_context)
        };
        if let Some(server) = LoginServer::of(agent) {
            let tokens = self.servers.user_tokens.as_ref();
            if let Some((tokens, user)) = tokens.zip(origin(call_context.trace)) {
                let login = Login::of(tokens, server, user)?;
                // Here, so that an outage of the authorization server does not count against the replica.
                login.token(None).await?;
                let client = self.servers.of_chain(agent, backend, hop);
                // The client is bound to the present login, and an approval to that of the admission.
                login.check_is(call_context.trace.login_ms.unwrap_or(login.connected_ms))?;
                return Ok(Some(client));
            }
        } else if callee.is_per_user() {
            // An agent connects and lists tools before a user has called it.
            if is_listing && hop.is_none_or(|hop| hop.user_token.is_none()) {
                return Ok(None);
            }
            let mut headers = HeaderMap::new();
            let added = self
                .credentials
                .add(&mut headers, callee, self.clock.now_ms());
            added.await.map_err(Failure::undelivered)?;
        }
        Ok(hop.map(|hop| self.servers.of_chain(agent, backend, Some(hop))))
    }
}

/// The caller whose login a call uses.
pub(super) fn origin(trace: &TraceContext) -> Option<&Principal> {
    trace.hop.as_ref()?.origin()
}

/// Has a refusal of one user reported like a policy's. On an HTTP 403, an agent's MCP client may
/// close the session that it uses for all its users.
fn without_http_error(failure: Failure, is_tool_call: bool) -> Failure {
    match failure.kind {
        FailureKind::Denied if is_tool_call => failure.fact(REFUSED_TOOL, ""),
        FailureKind::Denied => failure.fact(REFUSED_ITEM, ""),
        _ => failure,
    }
}

/// Whether a server's credentials differ by caller. A program is sent none.
fn names_callers(agent: &Agent) -> bool {
    agent.card.program.is_none() && agent.card.credentials.iter().any(differs_by_caller)
}

/// Whether a request asks only for what the mesh itself lists and watches.
pub(super) fn is_listing(ask: &Ask) -> bool {
    if ask.method != LISTEN {
        return LISTING_METHODS.contains(&ask.method.as_str());
    }
    let is_about_lists = |(name, value): (&String, &Value)| {
        name.ends_with("ListChanged") || value.as_array().is_some_and(Vec::is_empty)
    };
    let wanted: Option<Map<String, Value>> = ask.params.read("notifications");
    wanted.is_some_and(|wanted| wanted.iter().all(is_about_lists))
}

/// Each hop prefixes a session's key with the caller. The server's session must not depend on the
/// number of hops, since a sidecar sends some calls directly and others through the nucleus.
fn keep_one_prefix(key: &mut String, caller: &str) {
    let prefix_bytes = key.len() - key.trim_start_matches(caller).len();
    key.drain(..prefix_bytes.saturating_sub(caller.len()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_lists_and_their_changes_need_no_user() {
        for (method, notifications, expected) in [
            ("tools/list", json!({}), true),
            ("tools/call", json!({}), false),
            ("resources/read", json!({}), false),
            (
                LISTEN,
                json!({"toolsListChanged": true, "resourceSubscriptions": []}),
                true,
            ),
            (
                LISTEN,
                json!({"resourceSubscriptions": ["file:///a"]}),
                false,
            ),
        ] {
            let ask = Ask {
                method: method.to_owned(),
                params: Object::of(&json!({"notifications": notifications})),
                ..Ask::default()
            };
            assert_eq!(is_listing(&ask), expected, "{method} {notifications}");
        }
    }
}
