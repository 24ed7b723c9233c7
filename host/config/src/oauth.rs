//! `oauth` in mesh.yaml: an authorization server whose users are users here.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{HttpUrl, KeySource};

/// The claim that is unique and that nobody chooses for themselves. Source: RFC 9068 §2.2.
const SUBJECT: &str = "sub";
/// Keeps its users apart from those of the mesh's own tokens.
const PREFIX: &str = "oauth.";

/// An OAuth 2.1 authorization server whose access tokens (JWTs) count beside the mesh's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OAuth {
    /// Its identifier, to the letter as its tokens have it in `iss`; clients are sent there.
    pub issuer: HttpUrl,
    /// Its public keys (JWKS): their URL, at an address that `upstreams.allow` permits, or a
    /// file relative to this folder.
    pub keys: KeySource,
    /// A PEM file with the CA of the server at `keys`, where the system does not trust it.
    #[serde(default)]
    pub keys_ca_file: Option<String>,
    /// A file with a bearer token to fetch `keys` with, as the Kubernetes API server wants one.
    #[serde(default)]
    pub keys_token_file: Option<String>,
    /// The claims whose values become Cedar groups, each after `prefix`. By default `groups`,
    /// `roles` and `realm_access.roles`.
    #[serde(default)]
    pub groups: Option<Vec<String>>,
    /// What its tokens for this mesh have in `aud`, where that is not the address that callers
    /// see.
    #[serde(default)]
    #[schemars(length(min = 1))]
    pub audience: Option<String>,
    /// Scopes that clients are told to ask for; none by default.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The claim that names the user.
    #[serde(default = "subject")]
    #[schemars(length(min = 1))]
    pub subject: String,
    /// What the names of its users begin with in policies, so that none of them passes for a
    /// user whom the mesh itself gave a token.
    #[serde(default = "prefix")]
    #[schemars(length(max = 64))]
    pub prefix: String,
}

fn subject() -> String {
    SUBJECT.to_owned()
}

fn prefix() -> String {
    PREFIX.to_owned()
}
