//! The settings that every command receives.

use std::path::PathBuf;

use kgents_config::Environment;
use kgents_types::caller::PrincipalKind;

use crate::client::{self, Mesh};
use crate::clock;
use crate::output::Output;
use crate::remote::Remote;

/// The output settings, folders and target mesh of a command.
pub struct Context {
    /// Prints results and errors.
    pub output: Output,
    /// The mesh's data folder, absolute.
    pub data_dir: PathBuf,
    /// The process's environment variables and working directory.
    pub environment: Environment,
    /// The mesh to use instead of the local one.
    pub remote: Option<Remote>,
}

impl Context {
    /// Connects to the remote mesh, or to the local one as the local operator.
    pub fn mesh(&self) -> Result<Mesh, client::ConnectError> {
        if let Some(remote) = &self.remote {
            return remote.mesh();
        }
        let operator = self.environment.operator();
        Mesh::find(
            &self.data_dir,
            PrincipalKind::User,
            &operator,
            clock::now_ms(),
        )
    }
}
