//! Reads and validates the configuration: the mesh folder, the environment and the data folder.
//!
//! Invariants: unknown keys are errors, all errors are reported together with file and line,
//! and the published JSON schemas are generated from the types that are parsed.
//!
//! Reading order: `mesh_file` and `resources` (the types), `values` (validated strings),
//! `read` (text to type), `folder` (a whole mesh folder), `paths` and `run` (this machine),
//! `snapshot` and `merge` (the configuration that replicas share).

pub mod approvals;
pub mod audit;
pub mod candidate;
pub mod cards;
mod command_paths;
pub mod deciders;
pub mod delegation;
pub mod encoder;
pub mod examples;
pub mod exposure;
pub mod federation;
pub mod files;
pub mod folder;
pub mod kubernetes;
mod layout;
pub mod mcp_settings;
pub mod merge;
pub mod mesh_file;
pub mod mesh_files;
pub mod mesh_id;
pub mod oauth;
pub mod owners;
pub mod paths;
pub mod policy_tests;
pub mod programs;
pub mod providers;
pub mod read;
pub mod resources;
pub mod run;
pub mod secrets;
pub mod servers;
pub mod sidecars;
pub mod snapshot;
pub mod templates;
pub mod values;
pub mod walk;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use files::{FileError, bytes_of};
pub use folder::{Card, MESH_FILE, PolicyFile, Problems};
pub use mesh_file::MeshFile;
pub use paths::Environment;
pub use resources::Budget;

/// The startup configuration of a mesh. [`Config::load`] validates everything except the
/// policies, which need the policy decider.
#[derive(Clone, Debug)]
pub struct Config {
    /// The absolute path of the data folder, which may not exist yet.
    pub data_dir: PathBuf,
    /// The mesh folder, absolute; none means the built-in defaults.
    pub mesh_dir: Option<PathBuf>,
    /// The folder that policies, cards and the other files load from: the mesh folder, or a copy of
    /// the stored configuration. The paths in those files are relative to `mesh_dir`.
    pub rules_dir: Option<PathBuf>,
    /// The expected path of the packed model; `None` without a home folder.
    pub model_path: Option<PathBuf>,
    /// Where data folders share the reflex runtime library; `None` without a home folder.
    pub reflex_runtime_dir: Option<PathBuf>,
    /// The command prefix that reaches this mesh from any shell.
    pub invocation: String,
    /// The number of `-v` flags.
    pub verbosity: u8,
    /// `mesh.yaml`, with the `--listen` and `--admin` overrides applied.
    pub mesh: MeshFile,
    /// `policies/*.cedar`, by file name.
    pub policies: Vec<PolicyFile>,
    /// `budgets/*.yaml`, by file name; accounts are unique.
    pub budgets: Vec<Budget>,
    /// The cards in `agents/` and those that mesh.yaml lists.
    pub cards: Arc<[Card]>,
    /// `routing/*.yaml`, by file name.
    pub example_files: Vec<kgents_routing::examples::ExampleFile>,
}

/// The command-line options for starting a mesh.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The data folder, absolute.
    pub data_dir: PathBuf,
    /// `MESH_DIR`, if it was given.
    pub mesh_dir: Option<PathBuf>,
    /// The number of `-v` flags.
    pub verbosity: u8,
}

impl Config {
    /// Reads the mesh folder: the one given, else the current folder if it has a
    /// mesh.yaml, else the defaults that `kgents init` writes.
    ///
    /// # Errors
    /// The errors of all files in the folder.
    pub fn load(environment: &Environment, start: Start) -> Result<Self, Problems> {
        Self::load_with(environment, start, folder::read)
    }

    /// Like [`Self::load`], but reads the folder with `read`.
    ///
    /// # Errors
    /// Those of `read`, or if the folder has no mesh.yaml.
    pub fn load_with(
        environment: &Environment,
        start: Start,
        read: impl FnOnce(&Path) -> Result<folder::Content, Problems>,
    ) -> Result<Self, Problems> {
        let mesh_dir = mesh_dir(&environment.current_dir, start.mesh_dir)?;
        let content = match &mesh_dir {
            Some(dir) => read(dir)?,
            None => folder::built_in(&environment.operator())?,
        };
        Ok(Self {
            invocation: environment.invocation(&start.data_dir),
            data_dir: start.data_dir,
            rules_dir: mesh_dir.clone(),
            mesh_dir,
            model_path: environment.model_path(),
            reflex_runtime_dir: environment.reflex_runtime_dir(),
            verbosity: start.verbosity,
            mesh: content.mesh,
            policies: content.policies,
            budgets: content.budgets,
            cards: content.cards.into(),
            example_files: content.example_files,
        })
    }

    /// Loads a copy of the stored configuration, and keeps only the settings of this replica.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn with_copy(&self, copy: PathBuf) -> Result<Self, Problems> {
        let content = folder::read_copy(&copy, self.mesh_dir.as_deref().unwrap_or(&copy))?;
        Ok(Self {
            rules_dir: Some(copy),
            mesh: content.mesh.with_replica_settings(&self.mesh),
            policies: content.policies,
            budgets: content.budgets,
            cards: content.cards.into(),
            example_files: content.example_files,
            ..self.clone()
        })
    }
}

/// Resolves the mesh folder for `up` and `check`: `given`, or else the current folder if it has
/// a mesh.yaml. Fails if `given` is not a mesh folder.
pub fn mesh_dir(current: &Path, given: Option<PathBuf>) -> Result<Option<PathBuf>, Problems> {
    let Some(given) = given else {
        return Ok(folder::mesh_file(current).map(|_| current.to_owned()));
    };
    let dir = current.join(&given);
    if folder::mesh_file(&dir).is_some() {
        // Normalize `/a/./b` to `/a/b`, so that the watcher and run.json use the same path.
        // Symbolic links are kept, since git-sync points one at each new revision.
        if dir
            .components()
            .any(|part| part == std::path::Component::ParentDir)
        {
            return Ok(Some(dir.canonicalize().unwrap_or(dir)));
        }
        return Ok(Some(dir.components().collect()));
    }
    Err(Problems::NotAMeshFolder(given))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(current: &Path) -> Environment {
        Environment {
            login: Some("ada".into()),
            current_dir: current.to_owned(),
            ..Environment::default()
        }
    }

    #[test]
    fn the_init_templates_are_valid_and_equal_the_defaults_but_for_reservations_and_enforcement() {
        let dir = tempfile::tempdir().unwrap();
        let files = templates::write(dir.path(), "ada", false).unwrap();
        assert_eq!(files.len(), 7);
        let content = folder::read(dir.path()).unwrap();
        assert_eq!(content, folder::built_in("ada").unwrap());
        let mut expected = MeshFile {
            reservations: providers::Reservations::Estimate,
            ..MeshFile::default()
        };
        expected.delegation.enforce = true;
        assert_eq!(content.mesh, expected);
        assert_eq!(content.budgets[0].spec.tokens, 500_000_000);
        assert!(
            content.policies[0]
                .text
                .contains(r#"principal == User::"ada""#)
        );
        assert!(content.cards.is_empty());
    }

    #[test]
    fn without_a_folder_a_mesh_runs_on_what_init_would_write() {
        let empty = tempfile::tempdir().unwrap();
        let start = || Start {
            data_dir: "/d".into(),
            ..Start::default()
        };
        let built_in = Config::load(&environment(empty.path()), start()).unwrap();
        assert_eq!(built_in.mesh_dir, None);

        let made = tempfile::tempdir().unwrap();
        templates::write(made.path(), "ada", false).unwrap();
        let written = Config::load(&environment(made.path()), start()).unwrap();
        assert_eq!(written.mesh_dir.as_deref(), Some(made.path()));

        assert_eq!(built_in.mesh, written.mesh);
        assert_eq!(built_in.budgets, written.budgets);
        assert_eq!(built_in.policies, written.policies);
    }

    #[test]
    fn an_explicit_folder_must_be_a_mesh_folder() {
        let empty = tempfile::tempdir().unwrap();
        let start = Start {
            mesh_dir: Some(empty.path().to_owned()),
            ..Start::default()
        };
        let problems = Config::load(&environment(empty.path()), start).unwrap_err();
        assert!(matches!(problems, Problems::NotAMeshFolder(_)));
    }
}
