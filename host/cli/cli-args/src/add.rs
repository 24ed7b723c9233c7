//! The arguments of `kgents agents add` and `remove`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use kgents_types::resources::{EnvValue, HeaderCredential};

use kgents_config::values::{HttpUrl, Label, ValueError};

/// A program may download its packages before it lists its tools.
const START_TIMEOUT: &str = "3m";

/// `kgents agents add`
#[derive(Debug, Args)]
pub struct AddArgs {
    /// An agent's base URL or card URL, a card file, an AI Catalog, or an MCP client's configuration file;
    /// with --mcp, a server URL or a program for the mesh to start
    #[arg(value_name = "URL|FILE|PROGRAM")]
    pub source: Source,
    /// Arguments for the program; put `--` before any that start with `-`
    #[arg(value_name = "ARG", requires = "mcp")]
    pub arguments: Vec<String>,
    /// Agent name in this mesh [default: the card's name, reduced to a-z, 0-9 and -]
    #[arg(long)]
    pub name: Option<Label>,
    /// Register an MCP (Model Context Protocol) server; its tools become skills
    #[arg(long)]
    pub mcp: bool,
    /// Hide the server's new and changed tools until they are approved; a URL then needs --name
    #[arg(long, requires = "mcp")]
    pub pin: bool,
    /// Write a policy that allows other callers to use the agent
    #[arg(long, value_enum, value_name = "WHO")]
    pub allow: Option<Allow>,
    /// Call the agent at this URL instead of the endpoint in its card
    #[arg(long, conflicts_with = "mcp")]
    pub url: Option<HttpUrl>,
    /// Authenticate with the bearer token in this file
    #[arg(long, value_name = "FILE", group = "bearer")]
    pub bearer_file: Option<PathBuf>,
    /// Authenticate with the bearer token in this environment variable, which must also be set
    /// for `kgents up`
    #[arg(long, value_name = "VARIABLE", group = "bearer")]
    pub bearer_env: Option<String>,
    /// Send this header; ${NAME} expands from the environment of `kgents up`. Can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE", value_parser = header)]
    pub headers: Vec<HeaderCredential>,
    /// Each user's own login at the server.
    #[command(flatten)]
    pub login: UserLoginArgs,
    /// Set an environment variable for the program; NAME alone passes it through from `kgents
    /// up`. Can be repeated
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = variable, requires = "mcp")]
    pub env: Vec<(String, EnvValue)>,
    /// The program's working directory [default: each user's own folder]
    #[arg(long, value_name = "DIR", requires = "mcp")]
    pub cwd: Option<PathBuf>,
    /// Let all users share one process. Only for a program that keeps no state
    #[arg(long)]
    pub shared: bool,
    /// Run the program without Landlock, so that it can reach the mesh's own files
    #[arg(long)]
    pub unconfined: bool,
    /// Timeout for the program to start and list its tools
    #[arg(long, default_value = START_TIMEOUT, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
    /// Timeout for each call to the agent, at most 1h [default: upstreams.timeout]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub call_timeout: Option<Duration>,
    /// Verify the agent's certificate with only the CAs in this PEM file
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Pass this header of the caller on to the agent. Can be repeated
    #[arg(long = "forward-header", value_name = "NAME")]
    pub forward_headers: Vec<String>,
}

impl AddArgs {
    /// Whether `--timeout` differs from its default.
    pub fn has_start_timeout(&self) -> bool {
        humantime::parse_duration(START_TIMEOUT) != Ok(self.timeout)
    }

    /// Whether a timeout, a CA file or a header to forward is given.
    pub fn has_call_settings(&self) -> bool {
        self.call_timeout.is_some() || self.ca_file.is_some() || !self.forward_headers.is_empty()
    }

    /// Whether any credential is given.
    pub fn has_credentials(&self) -> bool {
        self.bearer_file.is_some()
            || self.bearer_env.is_some()
            || !self.headers.is_empty()
            || self.login.is_given()
    }
}

/// `kgents agents remove`
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// The agent's name in this mesh
    #[arg(value_parser = crate::sidecar::identity_name)]
    pub name: String,
    /// Keep its grants, keys, sidecars, pins, approvals, tasks and feedback for the next agent of this name
    #[arg(long)]
    pub keep_access: bool,
    /// In Kubernetes, let only an AgentCard in this namespace take the name
    #[arg(long, value_name = "NAMESPACE")]
    pub to_namespace: Option<Label>,
}

/// The options of an MCP server at which each user logs in.
#[derive(Debug, Args)]
#[group(requires = "mcp", conflicts_with = "bearer")]
pub struct UserLoginArgs {
    /// Use each user's own OAuth login, even if the server lists its tools without one
    #[arg(long)]
    pub oauth: bool,
    /// For users' logins, use this registered OAuth client
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// A file with that client's secret
    #[arg(long, value_name = "FILE", requires_all = ["client_id", "issuer"])]
    pub client_secret_file: Option<PathBuf>,
    /// For users' logins, use this authorization server [default: the one that the server names]
    #[arg(long, value_name = "URL")]
    pub issuer: Option<HttpUrl>,
    /// For users' logins, request these space-separated scopes [default: those that the server asks for]
    #[arg(long, value_name = "SCOPES")]
    pub scope: Option<String>,
}

impl UserLoginArgs {
    /// Whether any of the options is given.
    pub fn is_given(&self) -> bool {
        self.oauth || self.client_id.is_some() || self.issuer.is_some() || self.scope.is_some()
    }
}

/// The location of a card.
#[derive(Clone, Debug)]
pub enum Source {
    /// A URL, which the mesh fetches.
    Url(HttpUrl),
    /// A file, which the command reads.
    File(PathBuf),
}

impl std::str::FromStr for Source {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.contains("://") {
            return text.parse().map(Self::Url);
        }
        Ok(Self::File(PathBuf::from(text)))
    }
}

/// The principals that a new agent's policy permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Allow {
    /// Every authenticated principal.
    Everyone,
}

fn header(text: &str) -> Result<HeaderCredential, String> {
    let (name, value) = text.split_once(':').ok_or("expected `NAME: VALUE`")?;
    Ok(HeaderCredential {
        name: name.trim().to_owned(),
        value: Some(value.trim().to_owned()),
        ..HeaderCredential::default()
    })
}

fn variable(text: &str) -> Result<(String, EnvValue), String> {
    match text.split_once('=') {
        Some(("", _)) => Err("expected `NAME=VALUE`".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), EnvValue::Text(value.to_owned()))),
        None => Ok((
            text.to_owned(),
            EnvValue::Env {
                env: text.to_owned(),
            },
        )),
    }
}
