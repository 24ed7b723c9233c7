//! The `kgents-*` headers, and what must not travel through the mesh.

use http::header::{
    CONNECTION, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::call::ReplyHead;
use crate::head::{EXTENSIONS_HEADER, EXTENSIONS_HEADER_OLD};

/// Beginning of the header names that only the mesh sets.
pub const PREFIX: &str = "kgents-";

impl ReplyHead {
    /// The headers that tell about an answer. What cannot stand in a header is
    /// left out.
    #[must_use]
    pub fn headers(&self) -> Vec<(HeaderName, HeaderValue)> {
        let confidence = self.confidence.filter(|value| value.is_finite());
        let confidence = confidence.map(|value| format!("{value:.4}"));
        let missing = Some(self.missing.join(", ")).filter(|names| !names.is_empty());
        let texts = [
            (
                "kgents-event",
                Some(self.event.as_str()).filter(|event| !event.is_empty()),
            ),
            ("kgents-agent", self.agent.as_deref()),
            ("kgents-cluster", self.cluster.as_deref()),
            ("kgents-method", self.method.as_deref()),
            ("kgents-confidence", confidence.as_deref()),
            (
                "kgents-fallback",
                Some(if self.fallback { "true" } else { "false" }),
            ),
            ("kgents-encoder", self.encoder.as_deref()),
            ("kgents-degraded", self.degraded.as_deref()),
            ("kgents-deprecated", self.deprecated.as_deref()),
            ("kgents-missing", missing.as_deref()),
            (EXTENSIONS_HEADER, self.extensions.as_deref()),
            // Callers of either version look for their own.
            (EXTENSIONS_HEADER_OLD, self.extensions.as_deref()),
        ];
        texts
            .into_iter()
            .filter_map(|(name, text)| {
                let value = HeaderValue::from_str(text?).ok()?;
                Some((HeaderName::from_static(name), value))
            })
            .collect()
    }
}

/// Takes out what belongs to one hop. Source: RFC 9110 §7.6.1.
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

/// Takes out what only the mesh may say.
pub fn strip_ours(headers: &mut HeaderMap) {
    let ours = headers
        .keys()
        .filter(|name| name.as_str().starts_with(PREFIX));
    let ours: Vec<HeaderName> = ours.cloned().collect();
    for name in ours {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_tells_what_it_knows() {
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
        };
        let told: Vec<_> = head
            .headers()
            .into_iter()
            .map(|(n, v)| format!("{n}: {}", v.to_str().unwrap()))
            .collect();
        assert_eq!(
            told,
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
        assert_eq!(nan.headers().len(), 1);
    }

    #[test]
    fn what_belongs_to_a_hop_and_what_is_ours_stays_behind() {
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
        strip_ours(&mut headers);
        let mut names: Vec<_> = headers.keys().map(|n| n.to_string()).collect();
        names.sort();
        assert_eq!(names, ["a2a-version", "authorization"]);
    }
}
