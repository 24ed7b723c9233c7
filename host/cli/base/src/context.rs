//! The settings that every command receives.

use std::path::PathBuf;

use kgents_config::Environment;

use crate::client::{self, Mesh};
use crate::clock;
use crate::output::Output;
use crate::remote::Remote;

/// What every command knows.
pub struct Context {
    /// Where results go.
    pub output: Output,
    /// The mesh's data folder, absolute.
    pub data_dir: PathBuf,
    /// What the environment says.
    pub environment: Environment,
    /// The mesh to use instead of the local one.
    pub remote: Option<Remote>,
}

impl Context {
    /// The running mesh, as the local operator sees it.
    pub fn mesh(&self) -> Result<Mesh, client::ConnectError> {
        if let Some(remote) = &self.remote {
            return remote.mesh();
        }
        let operator = format!("/users/{}", self.environment.operator());
        Mesh::find(&self.data_dir, &operator, clock::now_ms())
    }
}
