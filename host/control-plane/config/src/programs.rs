//! `programs` in mesh.yaml.

use kgents_upstream::dial::programs::{PROCESS_IDLE, PROCESSES_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::Span;

/// The folder in the data folder that has each program's own folders.
pub const FOLDER: &str = "programs";

/// The processes of local MCP servers. Each user's first call starts her own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Programs {
    /// The most processes, besides one for each server.
    #[schemars(range(min = 1, max = 10_000))]
    pub processes: u32,
    /// How long a process may be unused before it stops.
    pub idle: Span,
}

impl Default for Programs {
    fn default() -> Self {
        Self {
            processes: PROCESSES_MAX,
            idle: Span::of(PROCESS_IDLE),
        }
    }
}
