//! Validates the credentials of an AgentCard resource.

use crate::card::NAME_CHARS_MAX;
use crate::card::fields::{ONE_LINE, check_text, refused};
use crate::card::interface::check_url;
use http::HeaderName;
use kgents_types::json::clip;
use kgents_types::resources::{AuthorizationCode, Credentials, ExchangeGrant, Spec, TokenExchange};
use kgents_types::{Binding, Failure};

/// The length limit of a header value in a card. It equals the limit of a token.
const VALUE_CHARS_MAX: usize = 32 * 1024;

/// The parameters of a token exchange that the mesh sets.
const OWN_PARAMETERS: [&str; 11] = [
    "grant_type",
    "client_id",
    "client_secret",
    "subject_token",
    "subject_token_type",
    "requested_token_type",
    "assertion",
    "requested_token_use",
    "scope",
    "resource",
    "audience",
];

/// Checks `spec.credentials` of a resource.
pub(crate) fn check_all(all: &[Credentials], spec: &Spec) -> Result<(), Failure> {
    let is_login = |one: &Credentials| matches!(one, Credentials::AuthorizationCode(_));
    let is_one_server =
        matches!(spec.interfaces.as_slice(), [only] if only.binding == Binding::Mcp);
    if !is_one_server && all.iter().any(is_login) {
        let problem = "needs an MCP server with exactly one URL";
        return Err(refused("`spec.credentials.authorizationCode`", problem));
    }
    if spec.program.is_some() && all.iter().any(Credentials::is_per_user) {
        let problem = "cannot be used with a program, which all users share";
        return Err(refused("`spec.credentials.tokenExchange`", problem)
            .hint("run the server over HTTP, and give its URL"));
    }
    let mut headers = std::collections::BTreeSet::new();
    for credentials in all {
        check(credentials)?;
        let header = match credentials {
            Credentials::Header(header) => header.name.to_ascii_lowercase(),
            _ => "authorization".to_owned(),
        };
        if let Some(header) = headers.replace(header) {
            let problem = format!("sets the header `{}` twice", clip(&header, 64));
            return Err(refused("`spec.credentials`", &problem));
        }
    }
    Ok(())
}

fn check(credentials: &Credentials) -> Result<(), Failure> {
    let path_of = |name: &str| format!("`spec.credentials.{name}`");
    match credentials {
        Credentials::Svid => Ok(()),
        Credentials::BearerFile(file) => check_file(&path_of("bearerFile"), file),
        Credentials::BearerEnv(env) => check_env(&path_of("bearerEnv"), env),
        Credentials::Header(header) => {
            let name = header
                .name
                .parse::<HeaderName>()
                .ok()
                .filter(may_be_credential);
            if name.is_none() {
                let problem = format!(
                    "cannot be used for credentials: `{}`",
                    clip(&header.name, 64)
                );
                return Err(refused(&path_of("header.name"), &problem)
                    .hint("use a header such as `x-api-key`"));
            }
            match (&header.file, &header.env, &header.value) {
                (Some(file), None, None) => check_file(&path_of("header.file"), file),
                (None, Some(env), None) => check_env(&path_of("header.env"), env),
                (None, None, Some(value)) => {
                    check_text(&path_of("header.value"), value, VALUE_CHARS_MAX, ONE_LINE)
                }
                _ => Err(refused(
                    &path_of("header"),
                    "needs one of `file`, `env` and `value`",
                )),
            }
        }
        Credentials::ClientCredentials(client) => check_client(&OAuthClient {
            key: "clientCredentials",
            token_url: &client.token_url,
            id: &client.client_id,
            secret_file: client.secret_file.as_deref(),
            secret_env: client.secret_env.as_deref(),
        }),
        Credentials::TokenExchange(exchange) => check_exchange(exchange),
        Credentials::AuthorizationCode(login) => check_login(login),
    }
}

fn check_login(login: &AuthorizationCode) -> Result<(), Failure> {
    let path_of = |name: &str| format!("`spec.credentials.authorizationCode.{name}`");
    if let Some(issuer) = &login.issuer {
        check_url(issuer, Binding::JsonRpc)
            .map_err(|problem| refused(&path_of("issuer"), &problem.to_string()))?;
    }
    if login.client_id.as_deref() == Some("") {
        return Err(refused(&path_of("clientId"), "is empty"));
    }
    if let Some(name) = AuthorizationCode::reserved(&login.parameters) {
        let problem = format!("cannot have `{name}`, which the mesh sets");
        return Err(refused(&path_of("parameters"), &problem));
    }
    match (&login.secret_file, &login.secret_env) {
        (None, None) => Ok(()),
        _ if login.client_id.is_none() => {
            Err(refused(&path_of("clientId"), "is needed with a secret"))
        }
        _ if login.issuer.is_none() => Err(refused(&path_of("issuer"), "is needed with a secret")
            .hint("name the client's authorization server, so that no other gets the secret")),
        (Some(file), None) => check_file(&path_of("secretFile"), file),
        (None, Some(env)) => check_env(&path_of("secretEnv"), env),
        (Some(_), Some(_)) => Err(refused(
            &path_of("secretEnv"),
            "cannot be combined with `secretFile`",
        )),
    }
}

/// The fields that both kinds of OAuth credentials have.
struct OAuthClient<'a> {
    /// Its key in `spec.credentials`.
    key: &'a str,
    token_url: &'a str,
    id: &'a str,
    secret_file: Option<&'a str>,
    secret_env: Option<&'a str>,
}

fn check_client(client: &OAuthClient<'_>) -> Result<(), Failure> {
    let path_of = |name: &str| format!("`spec.credentials.{}.{name}`", client.key);
    check_url(client.token_url, Binding::JsonRpc)
        .map_err(|problem| refused(&path_of("tokenUrl"), &problem.to_string()))?;
    if client.id.is_empty() {
        return Err(refused(&path_of("clientId"), "is empty"));
    }
    match (client.secret_file, client.secret_env) {
        (Some(file), None) => check_file(&path_of("secretFile"), file),
        (None, Some(env)) => check_env(&path_of("secretEnv"), env),
        _ => Err(refused(
            &format!("`spec.credentials.{}`", client.key),
            "needs either `secretFile` or `secretEnv`",
        )),
    }
}

fn check_exchange(exchange: &TokenExchange) -> Result<(), Failure> {
    let path_of = |name: &str| format!("`spec.credentials.tokenExchange.{name}`");
    check_client(&OAuthClient {
        key: "tokenExchange",
        token_url: &exchange.token_url,
        id: &exchange.client_id,
        secret_file: exchange.secret_file.as_deref(),
        secret_env: exchange.secret_env.as_deref(),
    })?;
    let is_own = |name: &&str| exchange.parameters.contains_key(*name);
    if let Some(name) = OWN_PARAMETERS.into_iter().find(is_own) {
        let problem = format!("cannot have `{name}`, which the mesh sets");
        return Err(refused(&path_of("parameters"), &problem));
    }
    if exchange.grant == ExchangeGrant::TokenExchange {
        return Ok(());
    }
    for (name, value) in [
        ("audience", &exchange.audience),
        ("subjectTokenType", &exchange.subject_token_type),
        ("requestedTokenType", &exchange.requested_token_type),
    ] {
        if value.is_some() {
            return Err(refused(&path_of(name), "does not apply to `onBehalfOf`"));
        }
    }
    if exchange.scope.is_none() && exchange.resource.is_none() {
        return Err(refused(&path_of("scope"), "is needed for `onBehalfOf`")
            .hint("name the agent's API, such as `api://files/.default`"));
    }
    Ok(())
}

/// Whether a header may carry a credential. Framing headers and those that the mesh sets may not.
#[must_use]
pub fn may_be_credential(name: &HeaderName) -> bool {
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
    let is_valid = !env.is_empty()
        && env.len() <= NAME_CHARS_MAX
        && env
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_valid {
        Ok(())
    } else {
        Err(refused(path, "is not a valid environment variable name"))
    }
}
