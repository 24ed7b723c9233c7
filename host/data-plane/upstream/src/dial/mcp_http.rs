//! Sends HTTP requests to a remote MCP server, with the credentials configured for it.

use super::chain_clients::LatestHop;
use super::credentials::{Callee, CredentialProvider, Purpose};
use super::error::Error;
use super::failures::{request_failed, user_rejected};
use super::pool::{Outgoing, Pool, Reply};
use super::redirect;
use super::secrets::bearer;
use super::user_login::{Lifetime, Login};
use crate::retry_after::retry_after_seconds;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use kgents_http_client::{Diagnosis, source_chain};
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_mcp::remote::{Http, Sending};
use kgents_mcp::{Fault, fault};
use kgents_ports::clock::Clock;
use kgents_types::cause::{mask_credentials, mask_secrets};
use kgents_types::fault::AGENT_STATUS;
use kgents_types::resources::Credentials;
use kgents_types::{Cause, Failure, FailureKind};
use std::net::SocketAddr;
use std::sync::Arc;

/// Hosted services often refuse a request without one.
pub const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("kgents/", env!("CARGO_PKG_VERSION")));
/// Part of the message for a server that has refused a request without credentials.
pub const NEEDS_CREDENTIALS: &str = "it requires credentials (--bearer-file, --bearer-env or --header of `kgents agents add`; \
     for OAuth, `credentials: {authorizationCode: {}}`)";

/// An HTTP client for one server.
#[derive(Clone)]
pub(super) struct ServerClient {
    pub pool: Arc<Pool>,
    pub secrets: Arc<CredentialProvider>,
    pub clock: Arc<dyn Clock>,
    /// The server's name in the mesh.
    pub name: String,
    /// Its registered URL.
    pub url: String,
    /// The pod to connect to in place of the URL's host.
    pub pod: Option<SocketAddr>,
    pub ca_file: Option<Arc<str>>,
    pub credentials: Vec<Credentials>,
    /// The chain of callers that all its requests are for, if it has one.
    pub chain: Option<LatestHop>,
    /// Whether the server needs each user's own login.
    pub needs_login: bool,
    /// The only login that its requests may use.
    pub login: Option<Login>,
}

impl ServerClient {
    /// Sends a request to `url`, which is within the server's origin.
    pub async fn send_to(&self, url: String, mut outgoing: Outgoing) -> Result<Sending, Fault> {
        outgoing.pod = self.pod;
        outgoing.ca_file = self.ca_file.clone();
        // A GET only accompanies a request, and says nothing about it.
        let is_post = outgoing.method == Method::POST;
        let hop = self.chain.as_ref().map(LatestHop::get);
        let callee = Callee {
            name: &self.name,
            credentials: &self.credentials,
            server: Some(&self.url),
            purpose: hop
                .as_deref()
                .map_or(Purpose::Listing, |hop| Purpose::Call(Some(hop))),
        };
        let now_ms = self.clock.now_ms();
        let added = self
            .secrets
            .add(&mut outgoing.headers, callee, now_ms)
            .await;
        added.map_err(|failure| no_credentials(failure, is_post))?;
        if let Some(login) = &self.login {
            return Box::pin(self.send_as(login, url, outgoing)).await;
        }
        if self.needs_login {
            return Err(not_sent(
                self.unreachable("it needs a user's login"),
                is_post,
            ));
        }
        let request = self.secrets.send(&self.pool, callee, now_ms, url, outgoing);
        let mut reply = request
            .await
            .map_err(|error| self.failed(&error, is_post))?;
        if !is_refusal(reply.status) {
            return self.received(reply);
        }
        let said = format!("HTTP {}: {}", reply.status.as_u16(), reply.excerpt().await);
        if callee.is_per_user() {
            return Err(forbidden(user_rejected(&self.name).with_detail(&said)));
        }
        let failure = self.unreachable(match self.credentials.as_slice() {
            [] => NEEDS_CREDENTIALS,
            all if all.iter().any(Credentials::is_per_user) => {
                "it does not list its tools without a user (see `listAsClient` of `tokenExchange`)"
            }
            _ => "it rejected the mesh's credentials",
        });
        let failure = failure.fact(AGENT_STATUS, reply.status.as_str());
        let failure = failure.caused_by(Cause::CredentialsRejected);
        Err(Fault::unreachable(failure.with_detail(&said)))
    }

    /// Sends a request with the user's token. A 401 has no effect, so it is repeated with a new one.
    async fn send_as(
        &self,
        login: &Login,
        url: String,
        outgoing: Outgoing,
    ) -> Result<Sending, Fault> {
        let is_post = outgoing.method == Method::POST;
        // Some servers refuse each GET or DELETE of Streamable HTTP, whatever its token.
        let is_optional = !is_post && outgoing.headers.contains_key("mcp-protocol-version");
        let is_endless = outgoing.method == Method::GET;
        let mut rejected: Option<String> = None;
        loop {
            let token = login.token(rejected.as_deref()).await;
            let token = token.map_err(|failure| no_credentials(failure, is_post))?;
            let mut request = outgoing.clone();
            if let Ok((name, value)) = bearer(&token) {
                let sent = self.secrets.sent.entry(&self.name, Some(&login.user));
                sent.note_header(None, &value);
                request.headers.insert(name, value);
            }
            request
                .headers
                .entry(header::USER_AGENT)
                .or_insert(USER_AGENT);
            let reply = self.pool.follow(url.clone(), request).await;
            let mut reply = reply.map_err(|error| self.failed(&error, is_post))?;
            if !is_refusal(reply.status) {
                let sending = self.received(reply)?;
                let mut body = sending.body;
                // A session keeps such a stream open without any call.
                if is_endless {
                    body = login.guard(body, Lifetime::Endless, forbidden);
                }
                return Ok(Sending { body, ..sending });
            }
            if reply.status == StatusCode::FORBIDDEN || rejected.is_some() || is_optional {
                let failure = login.refusal(reply.status, &reply.headers);
                let said = mask_credentials(&mask_secrets(&reply.excerpt().await, &[token]));
                let failure = with_reason(failure, reply.status, &said);
                return Err(no_credentials(failure, is_post));
            }
            tracing::debug!(
                status = reply.status.as_u16(),
                "the MCP server refused the user's token; retrying with a new one"
            );
            reply.discard();
            rejected = Some(token);
        }
    }

    fn received(&self, reply: Reply) -> Result<Sending, Fault> {
        // The name of a server that is being registered is its URL, which can hold a secret.
        tracing::debug!(
            server = kgents_types::is_label(&self.name).then_some(&*self.name),
            status = reply.status.as_u16(),
            "received the MCP server's response headers"
        );
        if let Some(to) = redirect::target(&reply) {
            // Only the caller who registers a server gets the address. Its name is then its URL.
            let failure = if kgents_types::is_label(&self.name) {
                self.unreachable("it redirects; register the URL that it redirects to")
            } else {
                self.unreachable(&format!("it redirects to `{to}`; register that URL"))
            };
            let failure = failure.with_detail(&format!("it redirects to {to}"));
            return Err(Fault::unreachable(failure.caused_by(Cause::WrongPath)));
        }
        if reply.status == StatusCode::TOO_MANY_REQUESTS {
            let seconds = retry_after_seconds(reply.status, &reply.headers);
            return Err(Fault::rate_limited(seconds));
        }
        let status = reply.status;
        let headers = reply.headers.clone();
        let broken = |error: hyper::Error| {
            let failure = Diagnosis::of(&error).failure("the server");
            Fault::unreachable(failure.with_detail(&source_chain(&error)))
        };
        let body = stream::unfold(reply, move |mut reply| async move {
            Some((reply.data().await?.map_err(broken), reply))
        });
        Ok(Sending {
            status,
            headers,
            body: body.boxed(),
        })
    }

    fn failed(&self, error: &Error, is_post: bool) -> Fault {
        not_sent(
            request_failed(&self.name, error),
            is_post && !error.was_sent(),
        )
    }

    pub fn unreachable(&self, why: &str) -> Failure {
        let message = format!("`{}` cannot be reached: {why}", self.name);
        Failure::new(FailureKind::Unreachable, message)
    }
}

fn is_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Adds the server's reason for refusing a user's own token. She gets that of a 403, which a new
/// login does not mend.
fn with_reason(mut failure: Failure, status: StatusCode, said: &str) -> Failure {
    let body: serde_json::Value = serde_json::from_str(said).unwrap_or_default();
    let fields = ["/error/message", "/error_description", "/message"].into_iter();
    let reason = fields
        .filter_map(|field| body.pointer(field)?.as_str())
        .next();
    let reason = reason.unwrap_or(said);
    if status == StatusCode::FORBIDDEN && !reason.is_empty() {
        failure.message = format!("{} (the server says: {reason:.300})", failure.message);
    }
    failure.with_detail(&format!("HTTP {}: {said}", status.as_u16()))
}

fn not_sent(failure: Failure, is_undelivered: bool) -> Fault {
    Fault {
        is_undelivered,
        ..Fault::unreachable(failure)
    }
}

fn no_credentials(failure: Failure, is_post: bool) -> Fault {
    match failure.kind {
        FailureKind::Denied => Fault {
            is_undelivered: is_post,
            ..forbidden(failure)
        },
        _ => {
            let kind = FailureKind::Unreachable;
            not_sent(Failure { kind, ..failure }, is_post)
        }
    }
}

impl Http for ServerClient {
    fn send(
        &self,
        method: Method,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Sending, Fault>> {
        let client = self.clone();
        let outgoing = Outgoing {
            method,
            headers,
            body,
            ..Outgoing::default()
        };
        Box::pin(async move { client.send_to(client.url.clone(), outgoing).await })
    }
}

/// A fault that concerns one user, not the server.
fn forbidden(failure: Failure) -> Fault {
    let source = Failure {
        detail: failure.detail,
        ..Failure::new(FailureKind::Denied, failure.message).fact(USER_TOKEN, "REJECTED")
    };
    Fault::new(fault::INTERNAL, "")
        .status(StatusCode::FORBIDDEN)
        .because(source)
}
