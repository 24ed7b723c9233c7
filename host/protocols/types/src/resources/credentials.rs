//! The credentials that the mesh sends to an agent, as an AgentCard resource configures them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A credential that the mesh sends to an agent. Files and variables are read on the mesh's
/// machine, so only a card in the mesh folder may name one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Credentials {
    /// A short-lived token (JWT-SVID) that the mesh signs for this agent.
    Svid,
    /// Sends the bearer token in this file. The file is read again for each call.
    BearerFile(String),
    /// Sends the bearer token in this environment variable of the mesh.
    BearerEnv(String),
    /// A credential in a custom header.
    Header(HeaderCredential),
    /// A bearer token that the mesh obtains from an authorization server with the OAuth client
    /// credentials grant.
    ClientCredentials(ClientCredentials),
    /// A bearer token for the user who began the request, which the mesh obtains from an
    /// authorization server in exchange for that user's own token.
    TokenExchange(Box<TokenExchange>),
    /// A bearer token from the browser login of the user who began the request. Only for an MCP
    /// server at one URL.
    AuthorizationCode(Box<AuthorizationCode>),
}

impl Credentials {
    /// Whether it is a token of the calling user.
    #[must_use]
    pub const fn is_per_user(&self) -> bool {
        matches!(self, Self::TokenExchange(_) | Self::AuthorizationCode(_))
    }

    /// Whether it is a user's login that [`AuthorizationCode::is_automatic`].
    #[must_use]
    pub fn is_automatic_login(&self) -> bool {
        matches!(self, Self::AuthorizationCode(login) if login.is_automatic())
    }
}

/// One credential, or several that go in different headers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum CredentialList {
    /// One credential.
    One(Credentials),
    /// A list of credentials.
    Many(Vec<Credentials>),
}

impl CredentialList {
    /// Returns the credentials as a slice.
    #[must_use]
    pub fn as_slice(&self) -> &[Credentials] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Many(many) => many,
        }
    }
}

/// Not derived: the error for an untagged enum would not name the invalid field.
impl<'de> Deserialize<'de> for CredentialList {
    fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(source)?;
        let list = if value.is_array() {
            serde_json::from_value(value).map(Self::Many)
        } else {
            serde_json::from_value(value).map(Self::One)
        };
        list.map_err(serde::de::Error::custom)
    }
}

/// A credential in a custom header; set exactly one of `file`, `env` and `value`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderCredential {
    /// The header's name, such as `x-api-key`.
    pub name: String,
    /// The file that contains the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The environment variable that contains the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<String>,
    /// The value itself, in which `${NAME}` stands for a variable: `Token ${API_KEY}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// Omits the value, which may be a secret.
impl std::fmt::Debug for HeaderCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("HeaderCredential");
        fields.field("name", &self.name).finish_non_exhaustive()
    }
}

/// OAuth client credentials; set either `secretFile` or `secretEnv`. Source: RFC 6749 §4.4.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClientCredentials {
    /// The authorization server's `token_endpoint`.
    pub token_url: String,
    /// The mesh's client id.
    pub client_id: String,
    /// The file that contains the client secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    /// The environment variable that contains the client secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_env: Option<String>,
    /// Space-separated scopes to request; if omitted, the server's default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The `resource` parameter (RFC 8707). For an MCP server it defaults to the server's URL,
    /// unless there is an `audience` or a `/.default` scope (Microsoft Entra). An empty string
    /// omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The `audience` parameter, which Auth0 uses to identify the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
}

/// An OAuth client that exchanges users' tokens; set either `secretFile` or `secretEnv`.
/// Source: RFC 8693.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenExchange {
    /// The authorization server's `token_endpoint`. It receives the users' tokens.
    pub token_url: String,
    /// The mesh's client id.
    pub client_id: String,
    /// The file that contains the client secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    /// The environment variable that contains the client secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_env: Option<String>,
    /// How the client secret is sent; default `basic`.
    #[serde(default)]
    pub client_auth: ClientAuth,
    /// The grant to use; default `tokenExchange`.
    #[serde(default)]
    pub grant: ExchangeGrant,
    /// Space-separated scopes to request; if omitted, the server's default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The `resource` parameter. Without an `audience`, it defaults to the URL of an MCP server.
    /// Set it to an empty string to omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The `audience` parameter: the agent's name at the authorization server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// The type of the users' tokens; default `urn:ietf:params:oauth:token-type:access_token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject_token_type: Option<String>,
    /// The type of token to request; if omitted, the server's default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_token_type: Option<String>,
    /// Further parameters of the exchange, such as Dex's `connector_id`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// If true, the mesh lists an MCP server's tools with its own token, from the client
    /// credentials grant. By default it lists them without a token. Routing, `/mcp`, pinning and
    /// policies on arguments need that list.
    #[serde(default)]
    pub list_as_client: bool,
}

/// Each user's own login at an MCP server. All keys are optional: the mesh reads the server's
/// metadata, and registers itself as a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AuthorizationCode {
    /// The id of a client that is registered already.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The file that contains the secret of `clientId`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    /// The environment variable that contains the secret of `clientId`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_env: Option<String>,
    /// The authorization server, in place of the one that the MCP server names. Required if you set
    /// a client secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// Space-separated scopes to request, in place of those that the server asks for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The `resource` parameter, in place of the server's. An empty string omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// Further parameters of the authorization request, such as Google's `access_type`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// The user whose login the mesh uses to list the server's tools, by name or email address. By
    /// default it uses the oldest login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list_as: Option<String>,
}

impl AuthorizationCode {
    /// Whether it sets only `scope` and `listAs`. Such a card reads no secret, and cannot ask for
    /// the tokens of another client or server, so it need not be the operator's.
    #[must_use]
    pub fn is_automatic(&self) -> bool {
        let automatic = Self {
            scope: self.scope.clone(),
            list_as: self.list_as.clone(),
            ..Self::default()
        };
        *self == automatic
    }

    /// The first of these parameters of an authorization request that the mesh sets itself.
    #[must_use]
    pub fn reserved(parameters: &BTreeMap<String, String>) -> Option<&'static str> {
        let names = "response_type response_mode client_id redirect_uri scope state nonce resource \
            code_challenge code_challenge_method";
        names.split(' ').find(|name| parameters.contains_key(*name))
    }
}

/// How an OAuth client sends its secret. Source: RFC 6749 §2.3.1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ClientAuth {
    /// In the `Authorization` header.
    #[default]
    Basic,
    /// In the request's body.
    Post,
}

/// The grant with which a user's token is exchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ExchangeGrant {
    /// RFC 8693.
    #[default]
    TokenExchange,
    /// Microsoft Entra's on-behalf-of flow, with a `scope` such as `api://files/.default`.
    OnBehalfOf,
}
