//! `oauth` in mesh.yaml: an external authorization server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{HttpUrl, KeySource};

/// The default claim for user names: it is unique, and users cannot choose it.
/// Source: RFC 9068 §2.2.
const SUBJECT: &str = "sub";
/// Separates OAuth users from users with a token that the mesh issued.
const PREFIX: &str = "oauth.";

/// An OAuth 2.1 authorization server whose access tokens (JWTs) are accepted in addition to the
/// mesh's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OAuth {
    /// The issuer, exactly as in the tokens' `iss` claim; clients are directed to it.
    pub issuer: HttpUrl,
    /// Its public keys (JWKS): a URL that `upstreams.allow` permits, or a file relative to this
    /// folder.
    pub keys: KeySource,
    /// A PEM file with the CA of the server at `keys`, if the system does not trust it.
    #[serde(default)]
    pub keys_ca_file: Option<String>,
    /// A file with a bearer token for fetching `keys`, which the Kubernetes API server
    /// requires.
    #[serde(default)]
    pub keys_token_file: Option<String>,
    /// The claims whose values become Cedar groups, each after `prefix`. By default `groups`,
    /// `roles` and `realm_access.roles`.
    #[serde(default)]
    pub groups: Option<Vec<String>>,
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
    /// The prefix of its users' names in policies, so that they cannot impersonate users with a
    /// token from the mesh.
    #[serde(default = "prefix")]
    #[schemars(length(max = 64))]
    pub prefix: String,
    /// Single sign-on for the console and `kgents login`; off by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Login>,
}

/// The mesh's OpenID Connect client at the issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The client's id.
    #[schemars(length(min = 1))]
    pub client_id: String,
    /// A file with the client's secret, relative to this folder; none for a public client.
    #[serde(default)]
    pub secret_file: Option<String>,
    /// The scopes to request besides `openid`. By default `oauth.scopes`, and those of `profile`,
    /// `email`, `groups` and, for `kgents login`, `offline_access` that the issuer lists.
    #[serde(default)]
    pub scopes: Option<Vec<String>>,
    /// Further parameters of the authorization request, such as Auth0's `audience`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
}

fn subject() -> String {
    SUBJECT.to_owned()
}

fn prefix() -> String {
    PREFIX.to_owned()
}
