//! The command that starts an MCP server, as an AgentCard resource configures it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How an MCP server is started. It runs on the mesh's machine, so only a card in the mesh
/// folder may name a program.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Its environment variables. It inherits only PATH, HOME, LANG, SYSTEMROOT and TZ from the
    /// mesh.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, EnvValue>,
    /// Its working directory, relative to the mesh folder; by default each user's own folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    /// Whether all users share one process. Only for a server that keeps no state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// Whether it runs without Landlock, and so can reach the mesh's own files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfined: bool,
}

/// The value of an environment variable.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, deny_unknown_fields)]
pub enum EnvValue {
    /// Text, in which `${NAME}` and `${NAME:-default}` expand to the mesh's variables.
    Text(String),
    /// The content of a file.
    File {
        /// Its path, relative to the mesh folder.
        file: String,
    },
    /// An environment variable of the mesh.
    Env {
        /// Its name.
        env: String,
    },
}

/// Omits the arguments, which may be secrets.
impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Program")
            .field("command", &self.command.first())
            .field("env", &self.env)
            .field("cwd", &self.cwd)
            .field("shared", &self.shared)
            .field("unconfined", &self.unconfined)
            .finish()
    }
}

/// Omits the text, which may be a secret.
impl std::fmt::Debug for EnvValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}
