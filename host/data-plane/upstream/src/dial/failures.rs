//! Converts transport errors into failures that name the agent.

use super::connect::HandshakeTimeout;
use super::egress_allowlist::EgressError;
use super::error::Error;
use super::pool::Reply;
use super::webhook::is_forbidden;
use kgents_directory::Agent;
use kgents_http_client::{Diagnosis, source_chain};
use kgents_mcp::exchange_adapter::USER_TOKEN;
use kgents_types::cause::excerpt;
use kgents_types::{Cause, Failure, FailureKind};
use std::time::Duration;

/// How long an error's body may take after its head.
const EXCERPT_TIMEOUT: Duration = Duration::from_secs(1);
/// More than an excerpt has.
const EXCERPT_READ_BYTES: usize = 2048;

impl Reply {
    /// Reads the start of an error's body, as one line. It is not masked.
    pub(super) async fn excerpt(&mut self) -> String {
        let mut body = Vec::new();
        let reading = async {
            while body.len() < EXCERPT_READ_BYTES
                && let Some(Ok(data)) = self.data().await
            {
                body.extend_from_slice(&data);
            }
        };
        let _ = tokio::time::timeout(EXCERPT_TIMEOUT, reading).await;
        excerpt(&body)
    }
}

impl Error {
    /// Whether the server may have received the request.
    pub(super) const fn was_sent(&self) -> bool {
        matches!(
            self,
            Self::Broken(_) | Self::ExpectsTls(_) | Self::NotHttp2(_)
        )
    }

    pub(super) fn diagnosis(&self) -> Diagnosis {
        let (cause, why) = match self {
            Self::Egress(EgressError::Own(_)) => {
                (Cause::AddressNotAllowed, "its URL is this mesh itself")
            }
            Self::Egress(EgressError::Url(_)) | Self::Path => {
                (Cause::WrongPath, "its URL is not a valid http or https URL")
            }
            Self::Proxy(_) => return Diagnosis::proxy(),
            Self::CaFile(_) => (Cause::CaFile, "cannot use its `caFile`"),
            Self::ExpectsTls(_) => return Diagnosis::expects_tls(),
            Self::NotHttp2(_) => (
                Cause::WrongProtocol,
                "its card says gRPC, but its port does not serve HTTP/2",
            ),
            Self::Connect(error) if error.is::<HandshakeTimeout>() => (
                Cause::NotTls,
                "its URL says `https`, but its port does not answer a TLS handshake",
            ),
            _ if is_forbidden(self) => (
                Cause::AddressNotAllowed,
                "its host is not an allowed address",
            ),
            Self::Connect(_) => return Diagnosis::of_connecting(self),
            _ => return Diagnosis::of(self),
        };
        Diagnosis::new(cause, why)
    }
}

/// Converts the error of a request to `callee`, which is an agent's name or a URL.
pub(super) fn request_failed(callee: &str, error: &Error) -> Failure {
    let diagnosis = error.diagnosis();
    let fix = match (error, diagnosis.cause) {
        (Error::Egress(reason), _) => reason.hint(),
        (_, Some(Cause::AddressNotAllowed)) => {
            "allow the range under `upstreams.allow` in mesh.yaml"
        }
        (_, Some(Cause::UnknownIssuer | Cause::CaFile)) => {
            "name its CA with `caFile` in its card, or with `--ca-file` of `kgents agents add`"
        }
        _ => diagnosis
            .fix()
            .unwrap_or("check that it is running at its URL"),
    };
    let failure = diagnosis.failure(&format!("`{callee}`"));
    let failure = if kgents_types::is_label(callee) {
        failure.hint(format!("{fix}; see `kgents agents show {callee}`"))
    } else {
        failure.hint(fix)
    };
    Failure {
        is_undelivered: !error.was_sent(),
        ..failure.with_detail(&source_chain(error))
    }
}

pub(super) fn no_interface(agent: &Agent) -> Failure {
    let message = format!("agent `{}` has no interface", agent.name);
    Failure::new(FailureKind::Unreachable, message).undelivered()
}

pub(super) fn timed_out(agent: &str) -> Failure {
    Failure::new(FailureKind::TimedOut, format!("`{agent}` timed out"))
        .hint(kgents_ports::RAISE_TIMEOUT)
}

pub(super) fn no_user_token(agent: &str) -> Failure {
    let message = format!("`{agent}` acts for a user, and this request has no user's OAuth token");
    Failure::new(FailureKind::Denied, message)
        .hint("begin the request with a token of the mesh's `oauth.issuer`; agents must pass `baggage` on, and a restart of the nucleus loses the token")
        .fact(USER_TOKEN, "MISSING")
}

pub(super) fn exchange_refused(agent: &str, code: &str) -> Failure {
    let message = format!(
        "the authorization server refused to exchange the user's token for `{agent}` ({code})"
    );
    Failure::new(FailureKind::Denied, message)
        .hint("log in again, or ask for access to it; the mesh's log has the server's reason")
        .fact(USER_TOKEN, "NOT_EXCHANGED")
}

pub(super) fn user_rejected(agent: &str) -> Failure {
    Failure::new(
        FailureKind::Denied,
        format!("`{agent}` rejected the user's token"),
    )
    .hint("check the user's access to it, and `audience` and `scope` in its card")
    .fact(USER_TOKEN, "REJECTED")
}
