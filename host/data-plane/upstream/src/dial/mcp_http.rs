//! Sends HTTP requests to a remote MCP server, with the credentials configured for it.

use super::chain_clients::LatestHop;
use super::credentials::{Callee, CredentialProvider, Purpose};
use super::failures::user_rejected;
use super::pool::{Error, Outgoing, Pool};
use super::redirect;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use http::{HeaderMap, Method, StatusCode};
use kgents_mcp::remote::{Http, Sending};
use kgents_mcp::{Fault, fault};
use kgents_ports::clock::Clock;
use kgents_types::resources::Credentials;
use kgents_types::{Failure, FailureKind};
use std::net::SocketAddr;
use std::sync::Arc;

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
    pub credentials: Vec<Credentials>,
    /// The chain of callers that all its requests are for, if it has one.
    pub chain: Option<LatestHop>,
}

impl ServerClient {
    /// Sends a request to `url`, which is within the server's origin.
    pub async fn send_to(&self, url: String, mut outgoing: Outgoing) -> Result<Sending, Fault> {
        outgoing.pod = self.pod;
        // A GET only accompanies a request, and says nothing about it.
        let is_post = outgoing.method == Method::POST;
        let not_sent = |why: &dyn std::fmt::Display| Fault {
            is_undelivered: is_post,
            ..unreachable(why)
        };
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
        added.map_err(|failure| match failure.kind {
            FailureKind::Denied => Fault {
                is_undelivered: is_post,
                ..forbidden(failure)
            },
            _ => not_sent(&failure),
        })?;
        let request = self.secrets.send(&self.pool, callee, now_ms, url, outgoing);
        let reply = request.await.map_err(|error| match error {
            Error::Broken(_) => unreachable(&error),
            error => not_sent(&error),
        })?;
        let (status, headers) = (reply.status, reply.headers.clone());
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            if callee.is_per_user() {
                return Err(forbidden(user_rejected(&self.name)));
            }
            return Err(unreachable(&match self.credentials.as_slice() {
                [] => {
                    "it requires credentials (--bearer-file, --bearer-env or --header of \
                     `kgents agents add`)"
                }
                all if all.iter().any(Credentials::is_per_user) => {
                    "it does not list its tools without a user (see `listAsClient` of `tokenExchange`)"
                }
                _ => "it rejected the mesh's credentials",
            }));
        }
        if let Some(to) = redirect::target(&reply) {
            return Err(unreachable(&format!(
                "it redirects to `{to}`; register that URL"
            )));
        }
        let body = stream::unfold(reply, |mut reply| async move {
            let piece = reply.data().await?;
            Some((piece.map_err(|error| unreachable(&error)), reply))
        });
        let body = body.boxed();
        Ok(Sending {
            status,
            headers,
            body,
        })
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
            pod: None,
        };
        Box::pin(async move { client.send_to(client.url.clone(), outgoing).await })
    }
}

/// A fault that concerns one user, not the server.
fn forbidden(failure: Failure) -> Fault {
    Fault::new(fault::INTERNAL, failure.message).status(StatusCode::FORBIDDEN)
}

pub(super) fn unreachable(why: &dyn std::fmt::Display) -> Fault {
    let message = format!("the server cannot be reached: {why}");
    Fault::new(fault::INTERNAL, message).status(StatusCode::BAD_GATEWAY)
}
