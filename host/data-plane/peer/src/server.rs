//! Reads requests of this protocol, and writes responses.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use kgents_codecs::Encoded;
use kgents_listener::http_handler::peers::failed;
use kgents_listener::http_handler::{Body, HttpHandler, whole};
use kgents_listener::tls::{Connection, Handshake};
use kgents_svid::{Certificate, Refusal};
use kgents_types::caller::nucleus_id;
use kgents_types::{Failure, FailureKind, Payload, ReplyHead};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The JSON body of a POST, of at most `bytes_max`.
///
/// # Errors
/// For another method, or a body that is too large or does not fit `T`.
pub async fn read<T: DeserializeOwned>(
    handler: &HttpHandler,
    request: Request<Incoming>,
    bytes_max: usize,
) -> Result<T, Failure> {
    if request.method() != Method::POST {
        return Err(Failure::new(
            FailureKind::MethodNotAllowed,
            "this path only accepts POST",
        ));
    }
    let body = handler.read(request.into_body(), bytes_max).await?;
    let invalid = |error: &dyn std::error::Error| {
        Failure::new(
            FailureKind::Malformed,
            format!("invalid request body: {error}"),
        )
    };
    // Checked once, so that serde_json does not check each string.
    let text = str::from_utf8(&body).map_err(|error| invalid(&error))?;
    serde_json::from_str(text).map_err(|error| invalid(&error))
}

/// A value as a JSON body.
pub fn json(value: &impl Serialize) -> Bytes {
    Payload::of(value).as_bytes().clone()
}

/// A response with this body, or with the failure as JSON.
pub fn respond(result: Result<Bytes, Failure>) -> Response<Body> {
    let body = match result {
        Ok(body) => body,
        Err(failure) => return failed(&failure),
    };
    whole(
        &ReplyHead::default(),
        Encoded {
            status: StatusCode::OK,
            content_type: "application/octet-stream",
            headers: Vec::new(),
            body,
        },
    )
}

/// Builds the connection of a client with an SVID of `trust_domain`. A revoked client may connect,
/// so that its request can be refused with the reason.
///
/// # Errors
/// The refusal, with the verified ID if there is one; `None` if the client is not at fault.
pub fn mutual(
    handshake: Handshake<'_>,
    trust_domain: &str,
    peers: &crate::Peers,
) -> Result<Connection, Option<(Refusal, String)>> {
    let unknown = |refusal| Some((refusal, String::new()));
    let leaf = match handshake {
        Handshake::Plaintext => return Err(unknown(Refusal::Plaintext)),
        Handshake::Done(None) => return Err(unknown(Refusal::NoCertificate)),
        Handshake::Failed(error) => return Err(Refusal::of(error).and_then(unknown)),
        Handshake::Done(Some(leaf)) => leaf,
    };
    let certificate = Certificate::parse(leaf).map_err(|_| unknown(Refusal::WrongIdentity))?;
    let certificate =
        certificate.map_pod_id(peers.credentials().is_some_and(|own| own.accepts_pod_ids));
    match crate::identity::principal(&certificate.id, trust_domain) {
        None if certificate.id != nucleus_id(trust_domain) => {
            Err(Some((Refusal::WrongIdentity, certificate.id)))
        }
        agent => Ok(Connection::Mutual {
            agent,
            expires_ms: certificate.expires_ms,
            granted_ms: certificate.granted_ms,
            revocation: peers.revocation_check(certificate),
        }),
    }
}
