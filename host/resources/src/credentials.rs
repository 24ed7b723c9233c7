//! What the mesh shows an agent, as an AgentCard resource names it: never the secret, but
//! where it is.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the mesh shows an agent. A file or variable is read on the mesh's
/// machine, so only who may write its folder may name one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Credentials {
    /// A JWT-SVID made for this agent.
    Svid,
    /// A bearer token, read from this file each time.
    BearerFile(String),
    /// A bearer token, from this environment variable.
    BearerEnv(String),
    /// A header of another name.
    Header(HeaderCredential),
    /// A bearer token that the mesh gets for itself from an authorization server, by OAuth's
    /// client credentials.
    ClientCredentials(ClientCredentials),
}

/// One credential, or several that go in different headers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum CredentialList {
    /// One.
    One(Credentials),
    /// Several.
    Many(Vec<Credentials>),
}

impl CredentialList {
    /// All of them.
    #[must_use]
    pub fn as_slice(&self) -> &[Credentials] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Many(many) => many,
        }
    }
}

/// Derived, an untagged enum would not say which field is wrong.
impl<'de> Deserialize<'de> for CredentialList {
    fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(source)?;
        let list = match value.is_array() {
            true => serde_json::from_value(value).map(Self::Many),
            false => serde_json::from_value(value).map(Self::One),
        };
        list.map_err(serde::de::Error::custom)
    }
}

/// A credential in a header of its own; give one of `file`, `env` and `value`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderCredential {
    /// The header's name, such as `x-api-key`.
    pub name: String,
    /// Where to read its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The variable that holds its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<String>,
    /// The value itself, in which `${NAME}` stands for a variable: `Token ${API_KEY}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// The value may be a secret.
impl std::fmt::Debug for HeaderCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("HeaderCredential");
        fields.field("name", &self.name).finish_non_exhaustive()
    }
}

/// The mesh as a client of an authorization server; `secretFile` and `secretEnv` exclude each
/// other. Source: RFC 6749 §4.4.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClientCredentials {
    /// Where tokens are given: the server's `token_endpoint`.
    pub token_url: String,
    /// Who the mesh is there.
    pub client_id: String,
    /// Where to read the client's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    /// The variable that holds the client's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_env: Option<String>,
    /// The scopes that are asked for, with spaces between them; the server's default without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// What the token is for (RFC 8707). Without it, the URL of a server of tools, and for
    /// others nothing; empty where the authorization server does not take that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The `audience` parameter, by which Auth0 is told what the token is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
}
