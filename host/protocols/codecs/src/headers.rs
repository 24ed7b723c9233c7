//! Writes the `kgents-*` response headers, and strips hop-by-hop and reserved headers.

use http::header::{
    CONNECTION, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use kgents_types::ReplyHead;

use crate::head::{EXTENSIONS_HEADER, EXTENSIONS_HEADER_OLD};

/// The prefix of the headers that only the mesh may set.
pub const PREFIX: &str = "kgents-";

const EVENT: HeaderName = HeaderName::from_static("kgents-event");
const AGENT: HeaderName = HeaderName::from_static("kgents-agent");
const CLUSTER: HeaderName = HeaderName::from_static("kgents-cluster");
const METHOD: HeaderName = HeaderName::from_static("kgents-method");
const CONFIDENCE: HeaderName = HeaderName::from_static("kgents-confidence");
const FALLBACK: HeaderName = HeaderName::from_static("kgents-fallback");

/// Adds the `kgents-*` and extension headers of a response. Invalid header values are skipped.
pub fn add_of_reply(head: &ReplyHead, headers: &mut HeaderMap) {
    if !head.event.is_empty() {
        append(headers, EVENT, &head.event);
    }
    if let Some(agent) = &head.agent {
        append(headers, AGENT, agent);
    }
    if let Some(cluster) = &head.cluster {
        append(headers, CLUSTER, cluster);
    }
    if let Some(method) = &head.method {
        append(headers, METHOD, method);
    }
    if head.confidence == Some(1.0) {
        // As for every call by name. Formatting a float is slow.
        headers.append(CONFIDENCE, const { HeaderValue::from_static("1.0000") });
    } else if let Some(value) = head.confidence.filter(|value| value.is_finite()) {
        append(headers, CONFIDENCE, &format!("{value:.4}"));
    }
    let fallback = if head.fallback { "true" } else { "false" };
    headers.append(FALLBACK, HeaderValue::from_static(fallback));
    let missing = Some(head.missing.join(", ")).filter(|names| !names.is_empty());
    for (name, text) in [
        ("kgents-encoder", head.encoder.as_deref()),
        ("kgents-degraded", head.degraded.as_deref()),
        ("kgents-deprecated", head.deprecated.as_deref()),
        ("kgents-missing", missing.as_deref()),
        // Callers of each A2A version look for that version's header.
        (EXTENSIONS_HEADER, head.extensions.as_deref()),
        (EXTENSIONS_HEADER_OLD, head.extensions.as_deref()),
    ] {
        if let Some(text) = text {
            append(headers, HeaderName::from_static(name), text);
        }
    }
    for (name, value) in &head.headers {
        if let Ok(name) = name.parse() {
            append(headers, name, value);
        }
    }
}

fn append(headers: &mut HeaderMap, name: HeaderName, text: &str) {
    if let Ok(value) = HeaderValue::from_str(text) {
        headers.append(name, value);
    }
}

/// The value of a `Content-Type` or `Accept` header. The usual one is validated at compile time.
#[must_use]
pub fn media_type(text: &'static str) -> HeaderValue {
    const JSON: &str = "application/json";
    match text {
        JSON => const { HeaderValue::from_static(JSON) },
        _ => HeaderValue::from_static(text),
    }
}

/// Removes hop-by-hop headers. Source: RFC 9110 §7.6.1.
pub fn strip_hop(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    let hop = [
        CONNECTION,
        PROXY_AUTHENTICATE,
        PROXY_AUTHORIZATION,
        TE,
        TRAILER,
        TRANSFER_ENCODING,
        UPGRADE,
        HeaderName::from_static("http2-settings"),
        HeaderName::from_static("keep-alive"),
        HeaderName::from_static("proxy-connection"),
    ];
    for name in named.into_iter().chain(hop) {
        headers.remove(name);
    }
}

/// Removes the reserved `kgents-*` headers.
pub fn strip_reserved(headers: &mut HeaderMap) {
    let reserved = headers
        .keys()
        .filter(|name| name.as_str().starts_with(PREFIX));
    let reserved: Vec<HeaderName> = reserved.cloned().collect();
    for name in reserved {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_reply(head: &ReplyHead) -> HeaderMap {
        let mut headers = HeaderMap::new();
        add_of_reply(head, &mut headers);
        headers
    }

    #[test]
    fn a_reply_head_becomes_headers() {
        let head = ReplyHead {
            event: "evt-1".into(),
            agent: Some("b-gent".into()),
            cluster: Some("bad\nvalue".into()),
            method: Some("search".into()),
            confidence: Some(0.87),
            fallback: false,
            encoder: Some("static".into()),
            degraded: Some("it is late".into()),
            deprecated: Some("a-gent".into()),
            missing: vec!["planner".into(), "other".into()],
            extensions: Some("https://e.example/1".into()),
            headers: Vec::new(),
        };
        let lines: Vec<_> = of_reply(&head)
            .iter()
            .map(|(n, v)| format!("{n}: {}", v.to_str().unwrap()))
            .collect();
        assert_eq!(
            lines,
            [
                "kgents-event: evt-1",
                "kgents-agent: b-gent",
                "kgents-method: search",
                "kgents-confidence: 0.8700",
                "kgents-fallback: false",
                "kgents-encoder: static",
                "kgents-degraded: it is late",
                "kgents-deprecated: a-gent",
                "kgents-missing: planner, other",
                "a2a-extensions: https://e.example/1",
                "x-a2a-extensions: https://e.example/1",
            ]
        );
        let nan = ReplyHead {
            confidence: Some(f32::NAN),
            ..ReplyHead::default()
        };
        assert_eq!(of_reply(&nan).len(), 1);
    }

    #[test]
    fn hop_by_hop_and_reserved_headers_are_stripped() {
        let mut headers: HeaderMap = [
            ("kgents-agent", "x"),
            ("connection", "close, X-Hop"),
            ("x-hop", "1"),
            ("keep-alive", "5"),
            ("te", "trailers"),
            ("authorization", "Bearer a"),
            ("a2a-version", "1.0"),
        ]
        .into_iter()
        .map(|(n, v)| (HeaderName::from_static(n), HeaderValue::from_static(v)))
        .collect();
        strip_hop(&mut headers);
        strip_reserved(&mut headers);
        let mut names: Vec<_> = headers.keys().map(|n| n.to_string()).collect();
        names.sort();
        assert_eq!(names, ["a2a-version", "authorization"]);
    }
}
