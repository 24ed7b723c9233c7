//! Parses `WWW-Authenticate` challenges. Pure.

use http_auth::ChallengeParser;

/// The authentication scheme that a registry requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Challenge {
    /// A user name and password on each request.
    Basic,
    /// A token from a token service.
    Bearer {
        /// The token service's URL.
        realm: String,
        /// The registry's name at the token service.
        service: Option<String>,
    },
}

impl Challenge {
    /// Picks a supported challenge from the `WWW-Authenticate` values, preferring `Bearer`.
    pub(crate) fn first<'a>(values: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut basic = None;
        for challenge in values.flat_map(|value| ChallengeParser::new(value).map_while(Result::ok))
        {
            let scheme = challenge.scheme;
            let parameter = |name: &str| {
                let mut parameters = challenge.params.iter();
                let found = parameters.find(|(key, _)| key.eq_ignore_ascii_case(name));
                found.map(|(_, value)| value.to_unescaped())
            };
            if scheme.eq_ignore_ascii_case("bearer") {
                if let Some(realm) = parameter("realm") {
                    let service = parameter("service");
                    return Some(Self::Bearer { realm, service });
                }
            } else if scheme.eq_ignore_ascii_case("basic") {
                basic = Some(Self::Basic);
            }
        }
        basic
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bearer(realm: &str, service: Option<&str>) -> Option<Challenge> {
        Some(Challenge::Bearer {
            realm: realm.to_owned(),
            service: service.map(str::to_owned),
        })
    }

    #[test]
    fn challenges_of_registries_are_read() {
        for (values, expected) in [
            (
                vec![
                    r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:a/b:pull,push""#,
                ],
                bearer("https://auth.docker.io/token", Some("registry.docker.io")),
            ),
            (
                vec![r#"bearer Realm = "https://a" , error="invalid_token""#],
                bearer("https://a", None),
            ),
            (
                vec![r#"Basic realm="Registry Realm""#],
                Some(Challenge::Basic),
            ),
            (vec!["Basic"], Some(Challenge::Basic)),
            (
                vec![r#"Basic realm="x", Bearer realm="https://a",service=s"#],
                bearer("https://a", Some("s")),
            ),
            (vec!["Negotiate", "Basic realm=x"], Some(Challenge::Basic)),
            (
                vec![r#"Bearer realm="a \"b\" c""#],
                bearer(r#"a "b" c"#, None),
            ),
            (vec!["Bearer"], None),
            (vec!["Digest realm=x"], None),
            (vec!["=", ""], None),
            (vec![], None),
        ] {
            assert_eq!(
                Challenge::first(values.iter().copied()),
                expected,
                "{values:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(value in "\\PC{0,80}|[Ba= ,\"\\\\]{0,40}") {
            let _ = Challenge::first(std::iter::once(value.as_str()));
        }
    }
}
