//! Follows redirects within one origin, such as the one Starlette sends for a missing trailing
//! slash. Credentials therefore never reach another origin, and the egress allowlist applies to
//! each request as to the first.

use super::error::Error;
use super::pool::{Outgoing, Pool, Reply};
use http::{Method, StatusCode, header};
use tracing::debug;
use url::Url;

/// Enough for a trailing slash and a moved path; more is a loop.
const REDIRECTS_MAX: usize = 3;

impl Pool {
    /// Sends a request and follows its redirects. A redirect that is not followed is returned as it is.
    ///
    /// # Errors
    /// As [`Pool::send_pooled`].
    pub(super) async fn follow(&self, url: String, outgoing: Outgoing) -> Result<Reply, Error> {
        // The original is sent, since it has room for the further headers and a clone has none.
        let copy = outgoing.clone();
        let rebuild = || std::future::ready(Some(copy.clone()));
        self.follow_redirects(url, outgoing, rebuild).await
    }

    /// Like [`Self::follow`], but keeps no copy of the request. `rebuild` makes the request for a
    /// redirect. If it returns `None`, the redirect is not followed.
    pub(super) async fn follow_redirects<F: Future<Output = Option<Outgoing>>>(
        &self,
        mut url: String,
        mut outgoing: Outgoing,
        rebuild: impl Fn() -> F,
    ) -> Result<Reply, Error> {
        let is_get = outgoing.method == Method::GET;
        for _ in 0..REDIRECTS_MAX {
            let reply = self.send_pooled(url.clone(), outgoing).await?;
            let keeps_request = match reply.status {
                StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => true,
                status => status.is_redirection() && is_get,
            };
            let location = location(&reply).filter(|_| keeps_request);
            let Some(next) = location.and_then(|location| within_origin(&url, location)) else {
                if reply.status.is_redirection() {
                    debug!(
                        status = reply.status.as_u16(),
                        keeps_request, "not following a redirect"
                    );
                }
                return Ok(reply);
            };
            let Some(rebuilt) = rebuild().await else {
                return Ok(reply);
            };
            debug!(
                status = reply.status.as_u16(),
                "following a redirect within the origin"
            );
            reply.discard();
            url = next;
            outgoing = rebuilt;
        }
        self.send_pooled(url, outgoing).await
    }
}

/// Where a redirect points, without its query, which may hold a secret.
pub(super) fn target(reply: &Reply) -> Option<String> {
    let without_query = location(reply)?.split(['?', '#']).next()?;
    Some(format!("{without_query:.256}"))
}

fn location(reply: &Reply) -> Option<&str> {
    let is_redirect = reply.status.is_redirection();
    let location = is_redirect.then(|| reply.headers.get(header::LOCATION))??;
    location.to_str().ok()
}

/// `reference` resolved against `base`; `None` if that leaves the origin.
pub(super) fn within_origin(base: &str, reference: &str) -> Option<String> {
    let base = Url::parse(base).ok()?;
    let mut url = base.join(reference).ok()?;
    url.set_fragment(None);
    let has_user = !url.username().is_empty() || url.password().is_some();
    (url.origin() == base.origin() && !has_user).then(|| url.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_references_within_the_origin_resolve() {
        let resolved = |reference| within_origin("https://a.example/v1/rpc", reference);
        assert_eq!(resolved("rpc/").unwrap(), "https://a.example/v1/rpc/");
        assert_eq!(
            resolved("https://A.example:443/?a=1#b").unwrap(),
            "https://a.example/?a=1"
        );
        for other in [
            "http://a.example/",
            "//b.example/",
            "https://a.example:1/",
            "https://u@a.example/",
            "\\\\b.example",
        ] {
            assert_eq!(resolved(other), None, "{other}");
        }
    }
}
