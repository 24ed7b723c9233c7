//! The settings that every command receives.

use std::path::PathBuf;

use kgents_config::Environment;
use kgents_config::folder::mesh_file;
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
    /// The mesh to use only through its API, instead of the local one as its operator.
    pub remote: Option<Remote>,
}

impl Context {
    /// The mesh folder for a command that was given none: the current folder if it is one, else
    /// that of the local mesh's last start, if it still exists.
    pub fn default_mesh_dir(&self) -> Option<PathBuf> {
        let current = Some(self.environment.current_dir.clone());
        let last = kgents_backup::last_mesh_folder(&self.data_dir);
        let mut folders = current
            .into_iter()
            .chain(last.filter(|_| self.remote.is_none()));
        folders.find(|dir| mesh_file(dir).is_some())
    }

    /// Whether the command was given a token. It must then not use the data folder's keys or state.
    pub fn has_token(&self) -> bool {
        let target = self.remote.as_ref().map(|remote| &remote.target);
        target.is_some_and(|target| target.given_token().is_some())
    }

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
