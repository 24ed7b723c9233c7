//! Reads the `Bearer` challenge of a 401 or 403. Source: RFC 6750 §3, RFC 9728 §5.1.

use http::{HeaderMap, header};
use http_auth::ChallengeParser;

/// The parameters of a challenge that MCP uses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Challenge {
    /// The URL of the protected resource metadata.
    pub resource_metadata: Option<String>,
    /// The scopes that the request needs.
    pub scopes: Vec<String>,
    /// Whether the token is valid, but lacks some of them.
    pub is_insufficient_scope: bool,
}

impl Challenge {
    /// Reads a response's headers. Without a valid `Bearer` challenge, the result is empty.
    pub fn of(headers: &HeaderMap) -> Self {
        let values = headers.get_all(header::WWW_AUTHENTICATE).iter();
        let bearer = values
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| ChallengeParser::new(value).map_while(Result::ok))
            .find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"));
        let parameter = |wanted: &str| {
            let mut parameters = bearer.iter().flat_map(|bearer| &bearer.params);
            let (_, value) = parameters.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
            Some(value.to_unescaped())
        };
        let scope = parameter("scope").unwrap_or_default();
        Self {
            resource_metadata: parameter("resource_metadata"),
            scopes: scope.split_whitespace().map(str::to_owned).collect(),
            is_insufficient_scope: parameter("error").as_deref() == Some("insufficient_scope"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Challenge {
        let header = (header::WWW_AUTHENTICATE, value.parse().unwrap());
        Challenge::of(&HeaderMap::from_iter([header]))
    }

    #[test]
    fn only_the_bearer_challenge_counts() {
        let value = r#"DPoP scope="no", bearer error=insufficient_scope, error_description="a, scope=b", Scope="read write""#;
        assert_eq!(read(value).scopes, ["read", "write"]);
        assert!(read(value).is_insufficient_scope);
        assert_eq!(read(r#"Basic scope="no""#), Challenge::default());
    }

    proptest::proptest! {
        #[test]
        fn a_quoted_url_is_read_whole(url in "[ -~]{0,80}") {
            let quoted = url.replace('\\', "\\\\").replace('"', "\\\"");
            let challenge = read(&format!("Bearer resource_metadata=\"{quoted}\""));
            proptest::prop_assert_eq!(challenge.resource_metadata, Some(url));
        }
    }
}
