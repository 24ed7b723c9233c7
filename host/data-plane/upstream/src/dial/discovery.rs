//! Fetches agent cards and key sets, and finds a card from its agent's base URL.

use super::body::read_body;
use super::error::Error;
use super::failures::{request_failed, timed_out};
use super::pool::Reply;
use super::{UpstreamClient, get, redirect};
use crate::endpoint::{card_urls, is_card};
use crate::masking::{Secrets, bare_url};
use http::StatusCode;
use kgents_directory::{Freshness, RefetchResult};
use kgents_http_client::{Diagnosis, asks_for_tls};
use kgents_ports::Upstream as _;
use kgents_types::{Failure, FailureKind, Payload};

/// Largest card that is fetched.
const CARD_BYTES_MAX: usize = 1024 * 1024;
/// The failure metadata key for the response's HTTP status.
const STATUS_FACT: &str = "status";

impl UpstreamClient {
    /// The card at `url`, or at a well-known path below it.
    pub(super) async fn discover(&self, url: &str, known: &Freshness) -> RefetchResult {
        self.admits(url)?;
        let secrets = Secrets::of_url(url);
        let mut failures = Vec::new();
        for candidate in card_urls(url) {
            match self.document(&candidate, known).await {
                Ok((Some(document), _)) if !is_card(&document) => {
                    let candidate = bare_url(&candidate);
                    let message =
                        format!("`url`: `{candidate}` returned JSON that is not an agent card");
                    failures.push(Failure::new(FailureKind::Refused, message));
                }
                Err(failure) if failure.kind == FailureKind::Refused => failures.push(failure),
                Ok((card, freshness)) => {
                    return Ok((card.map(|card| secrets.mask_card(card)), freshness));
                }
                Err(failure) => return Err(secrets.mask_failure(failure)),
            }
        }
        Err(secrets.mask_failure(not_found(failures)))
    }

    /// Fetches the JSON at `url` with its cache validity. The JSON is `None` if unchanged.
    pub(super) async fn document(&self, url: &str, known: &Freshness) -> RefetchResult {
        self.admits(url)?;
        let get = async {
            let reply = self.get_document(url, known).await;
            let reply = reply.map_err(|error| Failure {
                is_undelivered: false,
                ..request_failed(&bare_url(url), &error)
            })?;
            if reply.status == StatusCode::NOT_MODIFIED {
                reply.discard();
                return Ok((None, known.clone()));
            }
            if !reply.status.is_success() {
                return Err(error_response(url, reply).await);
            }
            let freshness = Freshness::of(&reply.headers);
            let body = read_body(reply, CARD_BYTES_MAX).await;
            Ok((
                Some(body.map_err(|error| error.failure(&bare_url(url)))?),
                freshness,
            ))
        };
        let (body, freshness) = tokio::time::timeout(self.timeouts.answer, get)
            .await
            .map_err(|_| timed_out(&bare_url(url)))??;
        let parse = |body: bytes::Bytes| {
            let bom = if body.starts_with(b"\xef\xbb\xbf") {
                3
            } else {
                0
            };
            Payload::parse(body.slice(bom..))
        };
        let document = body.map(parse).transpose().map_err(|_| {
            let message = format!("`url`: `{}` did not return JSON", bare_url(url));
            Failure::new(FailureKind::Refused, message)
        })?;
        Ok((document, freshness))
    }

    /// Requests the document as A2A 1.0, and after a 400 again without a version header, which the
    /// official servers treat as 0.3.
    async fn get_document(&self, url: &str, known: &Freshness) -> Result<Reply, Error> {
        let mut plain = get();
        plain.headers.extend(known.conditions());
        let mut outgoing = plain.clone();
        outgoing.headers.extend(self.default_headers.clone());
        let reply = self.pool.follow(url.to_owned(), outgoing).await?;
        if reply.status != StatusCode::BAD_REQUEST {
            return Ok(reply);
        }
        reply.discard();
        self.pool.follow(url.to_owned(), plain).await
    }
}

async fn error_response(url: &str, mut reply: Reply) -> Failure {
    let failure = no_card(url, reply.status);
    if let Some(to) = redirect::target(&reply) {
        return failure.hint(format!("it redirects to `{to}`; use that URL"));
    }
    let said = reply.excerpt().await;
    if asks_for_tls(reply.status.as_u16(), &said) {
        Diagnosis::expects_tls().failure(&format!("`{}`", bare_url(url)))
    } else {
        failure.with_detail(&said)
    }
}

/// One failure for all the URLs that were tried.
fn not_found(failures: Vec<Failure>) -> Failure {
    let has_status = |failure: &Failure, statuses: &[&str]| {
        let mut facts = failure.metadata.iter();
        facts.any(|(name, value)| name == STATUS_FACT && statuses.contains(&value.as_str()))
    };
    let informative = ["401", "403", "301", "302", "307", "308"];
    if let Some(failure) = failures
        .iter()
        .find(|failure| has_status(failure, &informative))
    {
        return failure.clone();
    }
    let tried = failures
        .iter()
        .map(|failure| failure.message.trim_start_matches("`url`: "));
    let message = format!(
        "`url`: no agent card found: {}",
        tried.collect::<Vec<_>>().join("; ")
    );
    Failure::new(FailureKind::Refused, message).hint(CARD_URL_HINT)
}

const CARD_URL_HINT: &str =
    "use the URL of the card, for example http://HOST/.well-known/agent-card.json";

/// The failure for a URL that answered `status` instead of a card.
pub(super) fn no_card(url: &str, status: StatusCode) -> Failure {
    let message = format!("`url`: `{}` answered {}", bare_url(url), status.as_u16());
    let hint = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            "the URL requires credentials: pass --bearer-file, --bearer-env or --header to \
             `kgents agents add`"
        }
        _ => CARD_URL_HINT,
    };
    let failure = Failure::new(FailureKind::Refused, message);
    failure
        .hint(hint)
        .fact(STATUS_FACT, status.as_str().to_owned())
}
