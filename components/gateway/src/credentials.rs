//! What the mesh shows an agent, as an AgentCard resource names it: never the secret, but
//! where it is.

use http::HeaderName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::Failure;
use crate::card::NAME_CHARS_MAX;
use crate::fields::{ONE_LINE, check_text, refused};
use crate::interface::{Binding, check_url};
use crate::json::clip;

/// The longest header value that a card may hold: that of the longest token.
const VALUE_CHARS_MAX: usize = 32 * 1024;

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

/// Checks `spec.credentials` of a resource.
pub(crate) fn check_all(all: &[Credentials]) -> Result<(), Failure> {
    let mut headers = std::collections::BTreeSet::new();
    for credentials in all {
        check(credentials)?;
        let header = match credentials {
            Credentials::Header(header) => header.name.to_ascii_lowercase(),
            _ => "authorization".to_owned(),
        };
        if let Some(header) = headers.replace(header) {
            let what = format!("sets the header `{}` twice", clip(&header, 64));
            return Err(refused("`spec.credentials`", &what));
        }
    }
    Ok(())
}

fn check(credentials: &Credentials) -> Result<(), Failure> {
    let at = |name: &str| format!("`spec.credentials.{name}`");
    match credentials {
        Credentials::Svid => Ok(()),
        Credentials::BearerFile(file) => check_file(&at("bearerFile"), file),
        Credentials::BearerEnv(env) => check_env(&at("bearerEnv"), env),
        Credentials::Header(header) => {
            let name = header
                .name
                .parse::<HeaderName>()
                .ok()
                .filter(may_be_credential);
            if name.is_none() {
                let what = format!("cannot carry a credential: `{}`", clip(&header.name, 64));
                return Err(refused(&at("header.name"), &what).hint("such as x-api-key"));
            }
            match (&header.file, &header.env, &header.value) {
                (Some(file), None, None) => check_file(&at("header.file"), file),
                (None, Some(env), None) => check_env(&at("header.env"), env),
                (None, None, Some(value)) => {
                    check_text(&at("header.value"), value, VALUE_CHARS_MAX, ONE_LINE)
                }
                _ => Err(refused(
                    &at("header"),
                    "needs one of `file`, `env` and `value`",
                )),
            }
        }
        Credentials::ClientCredentials(client) => {
            let at = |name: &str| at(&format!("clientCredentials.{name}"));
            check_url(&client.token_url, Binding::JsonRpc)
                .map_err(|what| refused(&at("tokenUrl"), &what))?;
            if client.client_id.is_empty() {
                return Err(refused(&at("clientId"), "is empty"));
            }
            match (&client.secret_file, &client.secret_env) {
                (Some(file), None) => check_file(&at("secretFile"), file),
                (None, Some(env)) => check_env(&at("secretEnv"), env),
                _ => Err(refused(
                    "`spec.credentials.clientCredentials`",
                    "needs either `secretFile` or `secretEnv`",
                )),
            }
        }
    }
}

/// Headers that frame the request, or that the mesh sets itself.
fn may_be_credential(name: &HeaderName) -> bool {
    let name = name.as_str();
    let framing = [
        "host",
        "connection",
        "content-length",
        "content-type",
        "transfer-encoding",
        "te",
        "trailer",
        "upgrade",
        "accept",
        "expect",
        "traceparent",
        "tracestate",
    ];
    !framing.contains(&name) && !name.starts_with("a2a-") && !name.starts_with("kgents-")
}

fn check_file(path: &str, file: &str) -> Result<(), Failure> {
    if file.is_empty() {
        return Err(refused(path, "is empty"));
    }
    check_text(path, file, 4096, ONE_LINE)
}

fn check_env(path: &str, env: &str) -> Result<(), Failure> {
    let fits = !env.is_empty()
        && env.len() <= NAME_CHARS_MAX
        && env
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if fits {
        Ok(())
    } else {
        Err(refused(path, "is no name of an environment variable"))
    }
}
