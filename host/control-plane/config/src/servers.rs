//! `mcp` in mesh.yaml: MCP servers, and the AgentCard resource for each.

use std::collections::BTreeMap;
use std::path::Path;

use kgents_config_yaml::Mistake;
use kgents_types::Binding;
use kgents_types::resources::{
    AgentCard, ApiVersion, CredentialList, Credentials, EnvValue, HeaderCredential, Kind, Metadata,
    Program, Spec, SpecInterface,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command_paths::{Dot, anchor};
use crate::values::{HttpUrl, Label};

/// An MCP server: either a `url` to connect to or a `command` to start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Server {
    /// The server's URL.
    pub url: Option<HttpUrl>,
    /// The program and its arguments. The mesh starts it, uses the stdio transport, and
    /// restarts it when it exits or hangs.
    pub command: Command,
    /// More arguments, after those in `command`.
    pub args: Vec<String>,
    /// The program's environment variables. It inherits only PATH, HOME and similar ones from
    /// the mesh.
    pub env: BTreeMap<String, EnvValue>,
    /// The program's working directory, relative to the mesh folder; by default each user's own folder.
    pub cwd: Option<String>,
    /// Whether all users share one process. Only for a program that keeps no state.
    pub shared: bool,
    /// Whether the program runs without Landlock, and so can reach the mesh's own files.
    pub unconfined: bool,
    /// The transport, as in the settings of MCP clients. It is ignored: the mesh detects the
    /// transport.
    #[serde(rename = "type")]
    pub transport: Option<String>,
    /// Headers to send to `url`; `${NAME}` in a value is replaced by the mesh's environment
    /// variable.
    pub headers: BTreeMap<String, String>,
    /// A description of the server, used for routing.
    pub description: String,
    /// The credentials that the mesh sends to the server, written as in an AgentCard.
    pub credentials: Option<CredentialList>,
    /// Whether new and changed tools stay hidden until they are approved.
    pub pin: bool,
    /// How long to wait for a tool, such as `90s` or `5m`; at most `1h`. Default `upstreams.timeout`.
    pub timeout: Option<String>,
    /// A PEM file with the only CAs that may sign the certificate of `url`; default the system's.
    #[serde(rename = "caFile")]
    pub ca_file: Option<String>,
    /// The names of the caller's headers that the mesh passes on, such as `X-Request-Id`.
    #[serde(rename = "forwardHeaders")]
    pub forward_headers: Vec<String>,
}

impl Server {
    /// The same server, whose relative paths name the same files in any working directory. They are
    /// relative to `base`.
    #[must_use]
    pub fn anchored(self, base: &Path) -> Self {
        let Some(mut program) = self.program() else {
            return self;
        };
        anchor(&mut program, base, Dot::Base);
        Self {
            command: Command::List(program.command),
            args: Vec::new(),
            cwd: program.cwd,
            env: program.env,
            ..self
        }
    }

    fn program(&self) -> Option<Program> {
        let command = match &self.command {
            Command::List(command) => command.as_slice(),
            Command::Program(program) => std::slice::from_ref(program),
        };
        (!command.is_empty()).then(|| Program {
            command: [command, &self.args].concat(),
            cwd: self.cwd.clone(),
            env: self.env.clone(),
            shared: self.shared,
            unconfined: self.unconfined,
        })
    }
}

/// A program, alone or with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Command {
    /// The program and its arguments.
    List(Vec<String>),
    /// The program alone.
    Program(String),
}

impl Default for Command {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

/// Like [`resource`], but returns JSON text.
pub fn card(name: &Label, server: &Server) -> Result<String, Mistake> {
    Ok(serde_json::to_string(&resource(name, server)?).unwrap_or_default())
}

/// Builds the AgentCard of an MCP server. Fails unless exactly one of `url` and `command` is set.
pub fn resource(name: &Label, server: &Server) -> Result<AgentCard, Mistake> {
    let (interface, program) = match (&server.url, server.program()) {
        (Some(url), None) => {
            let interface = SpecInterface {
                url: url.get().to_owned(),
                binding: Binding::Mcp,
                version: kgents_mcp::version::MODERN.to_owned(),
            };
            (Some(interface), None)
        }
        (None, Some(program)) => (None, Some(program)),
        _ => {
            let path = format!("mcp.{}", name.get());
            return Err(Mistake::whole(
                &path,
                "give either `url` or `command`".to_owned(),
            ));
        }
    };
    let description = match server.description.as_str() {
        "" => format!("Tools of {}", name.get()),
        text => text.to_owned(),
    };
    Ok(AgentCard {
        api_version: ApiVersion::V1,
        kind: Kind::AgentCard,
        metadata: Metadata {
            name: name.get().to_owned(),
            ..Metadata::default()
        },
        spec: Spec {
            description,
            version: "1".to_owned(),
            interfaces: interface.into_iter().collect(),
            program,
            credentials: credentials(server),
            pin: server.pin,
            timeout: server.timeout.clone(),
            ca_file: server.ca_file.clone(),
            forward_headers: server.forward_headers.clone(),
            ..Spec::default()
        },
    })
}

/// Merges `credentials` and `headers` into one list.
fn credentials(server: &Server) -> Option<CredentialList> {
    if server.headers.is_empty() {
        return server.credentials.clone();
    }
    let headers = server.headers.iter().map(|(name, value)| {
        Credentials::Header(HeaderCredential {
            name: name.clone(),
            value: Some(value.clone()),
            ..HeaderCredential::default()
        })
    });
    let others = server
        .credentials
        .iter()
        .flat_map(CredentialList::as_slice)
        .cloned();
    Some(CredentialList::Many(others.chain(headers).collect()))
}
