//! Decides which connections go through the proxy that `HTTPS_PROXY` or `HTTP_PROXY` names.
//!
//! The mesh cannot check the address that a proxy connects to. So internal hosts are never given to
//! the proxy: they are called directly, where the egress allowlist applies.

use super::egress_allowlist::is_public;
use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use std::net::IpAddr;
use std::time::Duration;

/// The last labels of names that exist only in private networks, such as that of a cloud's
/// metadata service. Source: RFC 6761, RFC 6762, RFC 8375, ICANN's `.internal`, and Kubernetes.
const INTERNAL_LABELS: [&str; 6] = [
    "localhost",
    "localdomain",
    "local",
    "internal",
    "arpa",
    "svc",
];

/// Returns the proxy for `uri`; `None` for a direct connection. `timeout` limits the DNS lookup.
pub(super) async fn proxy_for(
    proxies: &Matcher,
    uri: &Uri,
    timeout: Duration,
) -> Option<Intercept> {
    let proxy = proxies.intercept(uri)?;
    let host = uri.host()?.trim_matches(['[', ']']);
    if host.parse::<IpAddr>().is_err() && is_internal_name(host) {
        return None;
    }
    match tokio::time::timeout(timeout, tokio::net::lookup_host((host, 0))).await {
        Ok(Ok(mut found)) => found
            .all(|one| is_public(one.ip().to_canonical()))
            .then_some(proxy),
        // In many such networks, only the proxy can resolve public names.
        Ok(Err(_)) | Err(_) => Some(proxy),
    }
}

/// Whether the environment names a proxy for `url`. reqwest then uses it, also for an internal host.
pub fn has_proxy(url: &str) -> bool {
    url.parse()
        .is_ok_and(|uri| Matcher::from_env().intercept(&uri).is_some())
}

fn is_internal_name(host: &str) -> bool {
    let last = host.trim_end_matches('.').rsplit_once('.');
    last.is_none_or(|(_, label)| {
        // A proxy could read a number as an address in a form that this machine does not know.
        label.starts_with(|first: char| first.is_ascii_digit())
            || INTERNAL_LABELS
                .iter()
                .any(|one| one.eq_ignore_ascii_case(label))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_proxy_gets_no_internal_host() {
        let proxies = Matcher::builder()
            .all("http://127.0.0.1:1")
            .no("192.0.43.8")
            .build_lossy();
        for (host, is_proxied) in [
            ("192.0.43.7", true),
            ("192.0.43.8", false),
            ("127.0.0.1", false),
            ("10.0.0.1", false),
            ("169.254.0.1", false),
            ("[::ffff:10.0.0.1]", false),
            ("2130706433", false),
            ("0x7f.1", false),
            ("localhost", false),
            ("wiki", false),
            ("wiki.corp.INTERNAL.", false),
            ("planner.shop.svc", false),
            ("planner.shop.svc.cluster.local", false),
        ] {
            // These need no DNS server, and nothing is connected to.
            let uri = format!("https://{host}/").parse().unwrap();
            let proxy = proxy_for(&proxies, &uri, Duration::from_secs(5)).await;
            assert_eq!(proxy.is_some(), is_proxied, "{host}");
        }
    }
}
