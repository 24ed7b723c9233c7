//! The `kgents-*` response headers: which agent responded, and how it was chosen.

use http::HeaderMap;
use serde::Serialize;

/// The routing metadata of a response.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Head {
    /// The agent that answered.
    pub agent: Option<String>,
    /// Its cluster.
    pub cluster: Option<String>,
    /// How it was chosen: `exact`, `cache`, `search` or `fallback`.
    pub method: Option<String>,
    /// Calibrated probability that it was the right one, 0.0 to 1.0.
    pub confidence: Option<f64>,
    /// Whether no agent matched and the fallback agent answered.
    pub fallback: bool,
    /// The encoder that routing used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoder: Option<String>,
    /// Why routing ran in a degraded mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub degraded: Option<String>,
    /// The deprecated agent that was addressed: the one that answered, or its predecessor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deprecated: Option<String>,
    /// Agents that did not answer, if the response merges those of several agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// Name of the audit event.
    pub event: Option<String>,
}

impl Head {
    /// Parses the response headers. An absent or invalid header becomes `None`.
    pub fn read(headers: &HeaderMap) -> Self {
        let text = |name: &str| {
            let value = headers.get(name)?.to_str().ok()?;
            (!value.is_empty()).then(|| value.to_owned())
        };
        Self {
            agent: text("kgents-agent"),
            cluster: text("kgents-cluster"),
            method: text("kgents-method"),
            confidence: text("kgents-confidence")
                .and_then(|value| value.parse().ok())
                .filter(|confidence| (0.0..=1.0).contains(confidence)),
            fallback: text("kgents-fallback").as_deref() == Some("true"),
            encoder: text("kgents-encoder"),
            degraded: text("kgents-degraded"),
            deprecated: text("kgents-deprecated"),
            missing: text("kgents-missing"),
            event: text("kgents-event"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn head(pairs: &[(&'static str, &str)]) -> Head {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(*name, value.parse().unwrap());
        }
        Head::read(&headers)
    }

    #[test]
    fn the_head_is_read_from_its_headers() {
        let full = head(&[
            ("kgents-agent", "b-gent"),
            ("kgents-cluster", "local"),
            ("kgents-method", "search"),
            ("kgents-confidence", "0.8700"),
            ("kgents-fallback", "true"),
            ("kgents-event", "evt-1"),
        ]);
        assert_eq!(full.agent.as_deref(), Some("b-gent"));
        assert_eq!(full.confidence, Some(0.87));
        assert!(full.fallback);
        assert_eq!(head(&[]), Head::default());
    }

    proptest! {
        #[test]
        fn the_confidence_is_none_or_a_probability(value in "[ -~]{0,12}") {
            let confidence = head(&[("kgents-confidence", &value)]).confidence;
            prop_assert!(confidence.is_none_or(|confidence| (0.0..=1.0).contains(&confidence)));
        }
    }
}
