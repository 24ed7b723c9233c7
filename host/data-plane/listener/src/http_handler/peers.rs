//! The TLS identity of a request's connection, and the routes between sidecars.

use super::{Body, HttpHandler, json, refused};
use crate::plaintext;
use crate::tls::Connection;
use futures_util::future::BoxFuture;
use http::{Extensions, HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use kgents_exchange::Peer;
use kgents_types::audit::Reason;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

/// The path prefix of [`Routes`].
pub const SIDECAR_PREFIX: &str = "/v1/sidecar/";

/// Serves the paths below [`SIDECAR_PREFIX`].
pub trait Routes: Send + Sync {
    /// Answers one request.
    fn answer<'a>(
        self: Arc<Self>,
        handler: &'a HttpHandler,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response<Body>>;
}

/// The connection of a request.
pub fn connection(extensions: &Extensions) -> &Connection {
    extensions
        .get::<Arc<Connection>>()
        .map_or(&Connection::Plaintext, |known| known)
}

/// The agent at the other end of a request's connection, if it presented an SVID.
pub fn peer(extensions: &Extensions) -> Option<Peer> {
    match connection(extensions) {
        Connection::Mutual {
            agent: Some(principal),
            revocation,
            ..
        } => Some(Peer {
            who: principal.clone(),
            event: None,
            revocation: revocation.clone(),
            activity: None,
            hop: None,
        }),
        _ => None,
    }
}

/// Encodes a failure in the error format of [`Routes`].
pub fn failed(failure: &Failure) -> Response<Body> {
    let mut response = json(&serde_json::json!(failure));
    *response.status_mut() =
        StatusCode::from_u16(failure.codes().status).unwrap_or(StatusCode::BAD_REQUEST);
    response
}

/// Applies this replica's rule for plain HTTP to a request that another replica has forwarded.
pub(super) fn restrict_forwarded<B>(request: &mut Request<B>) {
    if let Connection::Replica { requires_tls } = *connection(request.extensions())
        && plaintext::take_remote_mark(request.headers_mut())
        && requires_tls
    {
        let restricted = Arc::new(Connection::Restricted);
        request.extensions_mut().insert(restricted);
    }
}

/// Returns a refusal if the connection lacks required TLS, or its certificate is expired or
/// revoked.
pub(super) fn refusal(
    handler: &HttpHandler,
    request: &Request<Incoming>,
) -> Option<Response<Body>> {
    let failure = match connection(request.extensions()) {
        Connection::Restricted => plaintext::refusal(request.uri().path())?,
        Connection::Mutual {
            agent,
            expires_ms,
            revocation,
            ..
        } => {
            let (failure, reason) = match revocation.check() {
                Err(failure) => (failure, Reason::CertificateRevoked),
                Ok(()) if handler.exchange.clock.now_ms() < *expires_ms => return None,
                Ok(()) => {
                    let message = "the client certificate has expired";
                    let failure = Failure::new(FailureKind::Unauthenticated, message);
                    (
                        failure.hint("connect again with a new one"),
                        Reason::CertificateExpired,
                    )
                }
            };
            let svid = agent.as_ref().map_or("", |principal| principal.svid());
            let target = handler.agent.as_deref().unwrap_or("mesh");
            handler
                .exchange
                .refuse_peer(svid, target, "open connection", reason);
            failure
        }
        _ => return None,
    };
    Some(refuse_connection(request.uri().path(), &failure))
}

/// Builds the last response of a connection that may not be used.
pub(crate) fn refuse_connection(path: &str, failure: &Failure) -> Response<Body> {
    let mut response = if path.starts_with(SIDECAR_PREFIX) {
        failed(failure)
    } else {
        refused(failure)
    };
    response
        .headers_mut()
        .insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
