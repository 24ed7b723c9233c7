//! How the mesh calls one agent: the `timeout`, `caFile` and `forwardHeaders` of its resource.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderName;
use kgents_types::Failure;
use kgents_types::json::clip;
use kgents_types::resources::Spec;
use serde::{Deserialize, Serialize};

use crate::card::fields::refused;
use crate::head::is_visible_to_reflexes;

/// No process waits longer for an agent.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// Each call compares its headers with all of them.
const HEADERS_MAX: usize = 32;

/// An agent's own settings for the calls to it. Only an AgentCard resource sets them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallSettings {
    timeout: Option<Duration>,
    /// The path of the CAs that its certificate is verified with. It means nothing on another machine.
    #[serde(skip)]
    pub ca_file: Option<Arc<str>>,
    /// In lower case.
    forward_headers: Vec<String>,
}

impl CallSettings {
    pub(crate) fn of(spec: &Spec) -> Result<Self, Failure> {
        if spec.forward_headers.len() > HEADERS_MAX {
            let problem = format!("has more than {HEADERS_MAX} names");
            return Err(refused("`spec.forwardHeaders`", &problem));
        }
        let is_https = |url: &str| url.starts_with("https://");
        if spec.ca_file.is_some()
            && !spec
                .interfaces
                .iter()
                .any(|interface| is_https(&interface.url))
        {
            return Err(refused("`spec.caFile`", "needs an https URL"));
        }
        if spec.program.is_some() && !spec.forward_headers.is_empty() {
            return Err(refused(
                "`spec.forwardHeaders`",
                "needs a URL: a program gets no headers",
            ));
        }
        let headers = spec.forward_headers.iter().map(|name| header_name(name));
        Ok(Self {
            timeout: spec.timeout.as_deref().map(timeout).transpose()?,
            ca_file: spec.ca_file.as_deref().map(Arc::from),
            forward_headers: headers.collect::<Result<_, _>>()?,
        })
    }

    /// Whether nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The timeout that replaces `upstreams.timeout`.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        // Another cluster's settings are not validated.
        self.timeout.map(|timeout| timeout.min(TIMEOUT_MAX))
    }

    /// The names of the caller's headers that the agent gets, in lower case.
    #[must_use]
    pub fn forward_headers(&self) -> &[String] {
        &self.forward_headers
    }

    /// Selects the caller's headers that the agent gets.
    pub fn forwarded<'a>(
        &'a self,
        headers: &'a [(String, String)],
    ) -> impl Iterator<Item = &'a (String, String)> {
        let find = |name: &String| headers.iter().find(|header| header.0 == *name);
        self.forward_headers.iter().filter_map(find)
    }
}

fn timeout(text: &str) -> Result<Duration, Failure> {
    let parsed = text.parse::<jiff::SignedDuration>().ok();
    let parsed = parsed.and_then(|parsed| Duration::try_from(parsed).ok());
    let is_valid = |timeout: &Duration| !timeout.is_zero() && *timeout <= TIMEOUT_MAX;
    parsed.filter(is_valid).ok_or_else(|| {
        let problem = format!(
            "must be above zero and at most `1h`, such as `90s` or `5m`, not `{}`",
            clip(text, 64)
        );
        refused("`spec.timeout`", &problem)
    })
}

fn header_name(text: &str) -> Result<String, Failure> {
    let name = HeaderName::try_from(text).ok();
    let name = name.filter(|name| is_visible_to_reflexes(name.as_str()) && !text.contains('*'));
    name.map(|name| name.as_str().to_owned()).ok_or_else(|| {
        let problem = format!(
            "cannot include `{}`: give the full name of `User-Agent`, or of an `X-` header that holds no secret",
            clip(text, 64)
        );
        refused("`spec.forwardHeaders`", &problem).hint("for a user's token, see `tokenExchange` under `credentials`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn of(mut spec: serde_json::Value) -> Result<CallSettings, String> {
        spec["description"] = json!("");
        CallSettings::of(&serde_json::from_value(spec).unwrap()).map_err(|it| it.message)
    }

    #[test]
    fn a_timeout_has_a_unit_and_is_at_most_an_hour() {
        for (text, seconds) in [("90s", 90), ("5m", 300), ("1h", 3600), ("1min 30s", 90)] {
            let timeout = of(json!({"timeout": text})).unwrap().timeout();
            assert_eq!(timeout, Some(Duration::from_secs(seconds)));
        }
        for text in ["90", "0s", "-5s", "61m", "soon", ""] {
            assert!(
                of(json!({"timeout": text}))
                    .unwrap_err()
                    .contains("`spec.timeout`")
            );
        }
    }

    #[test]
    fn no_header_that_may_hold_a_secret_is_forwarded() {
        for name in [
            "Authorization",
            "Cookie",
            "X-Api-Key",
            "Host",
            "x-a b",
            "X-*",
            "kgents-caller",
        ] {
            assert!(
                of(json!({"forwardHeaders": [name]}))
                    .unwrap_err()
                    .contains(name)
            );
        }
        let settings = of(json!({"forwardHeaders": ["X-Tenant"]})).unwrap();
        let sent = ["x-other", "x-tenant"].map(|name| (name.to_owned(), "1".to_owned()));
        assert_eq!(settings.forwarded(&sent).collect::<Vec<_>>(), [&sent[1]]);
    }

    #[test]
    fn a_setting_without_effect_is_refused() {
        let plain = json!({"caFile": "ca.pem", "interfaces": [{"url": "http://a/"}]});
        assert!(of(plain).unwrap_err().contains("https"));
        let program = json!({"forwardHeaders": ["x-a"], "program": {"command": ["a"]}});
        assert!(of(program).unwrap_err().contains("program"));
    }
}
