//! The settings of an agent's registration, without any secret.

use kgents_directory::Agent;
use kgents_types::resources::{Credentials, Program};
use kgents_upstream::masking::masked_url;
use schemars::JsonSchema;
use serde::Serialize;

/// How the mesh calls an agent. A setting that has its default is absent.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "AgentSettings")]
pub(super) struct Settings<'a> {
    /// Its own timeout, in place of `upstreams.timeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout_ms: Option<u64>,
    /// The file with the only CAs that may sign its certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_file: Option<&'a str>,
    /// The names of the caller's headers that it gets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    forward_headers: Vec<String>,
    /// The kind and the source of each credential that it gets; never the value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    credentials: Vec<String>,
    /// The program that the mesh runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    program: Option<ShownProgram<'a>>,
    /// The URL that was registered in place of those in its card, with any query string masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    endpoint: Option<String>,
}

/// A program. Its arguments and the values of its variables may be secrets, and are left out.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "AgentProgram")]
struct ShownProgram<'a> {
    /// The executable.
    command: &'a str,
    /// The number of its arguments.
    arguments: usize,
    /// The names of its environment variables.
    env: Vec<&'a str>,
    /// Its working directory, unless each user has her own.
    #[serde(skip_serializing_if = "Option::is_none")]
    cwd: Option<&'a str>,
    /// Whether all users share one process.
    shared: bool,
    /// Whether it is configured to run without Landlock.
    unconfined: bool,
}

impl<'a> Settings<'a> {
    pub fn of(agent: &'a Agent) -> Self {
        let card = &agent.card;
        let timeout = card.call_settings.timeout();
        Self {
            timeout_ms: timeout.and_then(|timeout| timeout.as_millis().try_into().ok()),
            ca_file: card.call_settings.ca_file.as_deref(),
            forward_headers: card.call_settings.forward_headers().to_vec(),
            credentials: card.credentials.iter().map(describe).collect(),
            program: card.program.as_ref().map(ShownProgram::of),
            endpoint: card.endpoint.as_deref().map(masked_url),
        }
    }
}

impl<'a> ShownProgram<'a> {
    fn of(program: &'a Program) -> Self {
        Self {
            command: program.command.first().map_or("", String::as_str),
            arguments: program.command.len().saturating_sub(1),
            env: program.env.keys().map(String::as_str).collect(),
            cwd: program.cwd.as_deref(),
            shared: program.shared,
            unconfined: program.unconfined,
        }
    }
}

/// The credential's key in an AgentCard resource, and those of its fields that cannot be a secret.
fn describe(credentials: &Credentials) -> String {
    match credentials {
        Credentials::Svid => "svid".to_owned(),
        Credentials::BearerFile(path) => format!("bearerFile {path}"),
        Credentials::BearerEnv(name) => format!("bearerEnv {name}"),
        Credentials::Header(header) => with_fields(
            format!("header {}", header.name),
            &[("file", &header.file), ("env", &header.env)],
        ),
        Credentials::ClientCredentials(client) => with_fields(
            format!(
                "clientCredentials {} at {}",
                client.client_id,
                masked_url(&client.token_url)
            ),
            &[
                ("secretFile", &client.secret_file),
                ("secretEnv", &client.secret_env),
                ("scope", &client.scope),
                ("resource", &client.resource.as_deref().map(masked_url)),
                ("audience", &client.audience),
            ],
        ),
        Credentials::TokenExchange(client) => with_fields(
            format!(
                "tokenExchange {} at {}",
                client.client_id,
                masked_url(&client.token_url)
            ),
            &[
                ("secretFile", &client.secret_file),
                ("secretEnv", &client.secret_env),
                ("scope", &client.scope),
                ("resource", &client.resource.as_deref().map(masked_url)),
                ("audience", &client.audience),
            ],
        ),
        Credentials::AuthorizationCode(login) => with_fields(
            "authorizationCode".to_owned(),
            &[
                ("clientId", &login.client_id),
                ("issuer", &login.issuer.as_deref().map(masked_url)),
                ("secretFile", &login.secret_file),
                ("secretEnv", &login.secret_env),
                ("scope", &login.scope),
                ("resource", &login.resource.as_deref().map(masked_url)),
                ("listAs", &login.list_as),
            ],
        ),
    }
}

fn with_fields(mut text: String, fields: &[(&str, &Option<String>)]) -> String {
    for (name, value) in fields {
        if let Some(value) = value {
            text = format!("{text}, {name} {value}");
        }
    }
    text
}
