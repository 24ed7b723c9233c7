//! `oauth` in mesh.yaml: an external authorization server.

mod public;

use std::collections::BTreeMap;

use kgents_types::caller::OAUTH_PREFIX_DEFAULT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{HttpUrl, KeySource};

/// The default claim for user names: it is unique, and users cannot choose it.
/// Source: RFC 9068 §2.2.
const SUBJECT: &str = "sub";

/// An OAuth 2.1 authorization server whose access tokens (JWTs) are accepted in addition to the
/// mesh's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OAuth {
    /// The issuer, exactly as in the tokens' `iss` claim; clients are directed to it.
    pub issuer: HttpUrl,
    /// The issuer's public keys (JWKS): a URL that `upstreams.allow` permits, or a file relative to
    /// the mesh folder.
    pub keys: KeySource,
    /// A PEM file with the CA of the server at `keys`, if the system does not trust it.
    #[serde(default)]
    pub keys_ca_file: Option<String>,
    /// A file with a bearer token for fetching `keys`, which the Kubernetes API server
    /// requires.
    #[serde(default)]
    pub keys_token_file: Option<String>,
    /// The claims that hold the user's groups. Policies see each group with `prefix` before its
    /// name. By default `groups`, `roles`, `realm_access.roles` and `cognito:groups`.
    #[serde(default)]
    pub groups: Option<Vec<String>>,
    /// The claims that every token must have, by name or dotted path, such as
    /// `{hd: acme.example}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub required_claims: BTreeMap<String, RequiredClaim>,
    /// The expected `aud` claim, if it differs from the URL that callers use.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub audience: Option<String>,
    /// The scopes that clients are told to request; none by default.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The claim that names the user.
    #[serde(default = "subject")]
    #[schemars(length(min = 1))]
    pub subject: String,
    /// Policies see this text before the name of each user of the issuer. It keeps those users from
    /// impersonating users who have a token from the mesh.
    #[serde(default = "prefix")]
    #[schemars(length(max = 64))]
    pub prefix: String,
    /// Single sign-on for the console and `kgents login`; off by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Login>,
}

/// The accepted values of a claim. A claim that is a list must contain one of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum RequiredClaim {
    /// `true` or `false`.
    Flag(bool),
    /// This text; `*` accepts any value.
    One(String),
    /// One of these texts.
    AnyOf(Vec<String>),
}

impl OAuth {
    /// The accepted values of each required claim. Google treats the parameter `hd` only as a hint,
    /// so it requires that claim too.
    pub fn required_values(&self) -> BTreeMap<String, Vec<String>> {
        let domain = self
            .login
            .as_ref()
            .and_then(|login| login.parameters.get("hd"));
        let domain = domain.map(|domain| ("hd".to_owned(), vec![domain.to_lowercase()]));
        let required = self.required_claims.iter().map(|(name, required)| {
            let values = match required {
                RequiredClaim::Flag(flag) => vec![flag.to_string()],
                RequiredClaim::One(value) => vec![value.clone()],
                RequiredClaim::AnyOf(values) => values.clone(),
            };
            (name.clone(), values)
        });
        domain.into_iter().chain(required).collect()
    }
}

/// The mesh's OpenID Connect client at the issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The id of the OAuth client that you registered for the mesh at the issuer.
    #[schemars(length(min = 1))]
    pub client_id: String,
    /// A file with the client's secret, relative to the mesh folder; none for a public client.
    #[serde(default)]
    pub secret_file: Option<String>,
    /// The scopes to request besides `openid`. By default `oauth.scopes`, and those of `profile`,
    /// `email`, `groups` and `offline_access` that the issuer lists.
    #[serde(default)]
    pub scopes: Option<Vec<String>>,
    /// Further parameters of the authorization request, such as Auth0's `audience` or Cognito's
    /// `resource`. An empty value leaves out one that the mesh would add, such as `prompt`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// The port on 127.0.0.1 that `kgents login` listens on, for an issuer that needs the exact
    /// redirect URI; by default a free one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

fn subject() -> String {
    SUBJECT.to_owned()
}

fn prefix() -> String {
    OAUTH_PREFIX_DEFAULT.to_owned()
}
