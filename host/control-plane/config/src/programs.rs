//! `programs` in mesh.yaml, and the files that the programs of MCP servers are kept from.

use std::path::{Path, PathBuf};

use kgents_types::resources::Program;
use kgents_upstream::dial::programs::{
    Confinement, FilePolicy, PROCESS_IDLE, PROCESSES_MAX, ProgramPaths, resolved,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Config;
use crate::command_paths::is_script;
use crate::exposure::Folders;
use crate::layout::{KINDS, MESH_FILE, endings, mesh_file};
use crate::paths::Environment;
use crate::values::Span;
use crate::walk::has_extension;

/// The folder in the data folder that has each program's own folders.
pub const FOLDER: &str = "programs";
/// The entries of a mesh folder with secrets, besides the files that its settings name.
pub(crate) const SECRET_ENTRIES: [&str; 3] = ["secrets", ".env", ".git"];
/// The tokens that Kubernetes mounts into the mesh's pod.
const POD_SECRETS: &str = "/var/run/secrets/kubernetes.io";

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

/// The files of one mesh.
pub struct MeshFiles {
    mesh_dir: Option<PathBuf>,
    data_dir: PathBuf,
    environment: Environment,
    /// The protected paths that never change.
    protected: Vec<PathBuf>,
}

impl MeshFiles {
    /// The files of the mesh that runs on `config`. `state_key` is the key of its database.
    pub fn new(config: &Config, environment: Environment, state_key: Option<PathBuf>) -> Self {
        let mut protected = vec![config.data_dir.clone(), POD_SECRETS.into()];
        protected.extend(state_key);
        // The default data folders of this account, and the machine code that its meshes load.
        protected.extend(environment.data_home.iter().map(|home| home.join("kgents")));
        protected.extend(config.reflex_runtime_dir.clone());
        let compile_cache = environment.compile_cache.iter();
        protected.extend(compile_cache.map(|cache| environment.current_dir.join(cache)));
        if let Some(dir) = &config.mesh_dir {
            let folders = KINDS.iter().map(|(_, folder)| *folder);
            let entries = folders.chain(SECRET_ENTRIES).chain([MESH_FILE]);
            protected.extend(entries.map(|entry| dir.join(entry)));
            protected.extend(mesh_file(dir).map(|file| dir.join(file)));
            let mut settings = serde_json::to_value(&config.mesh).unwrap_or_default();
            // The servers' secrets are those of their cards, and their commands are no secret.
            settings.as_object_mut().map(|all| all.remove("mcp"));
            add_named_files(&settings, dir, &mut protected);
        }
        Self {
            mesh_dir: config.mesh_dir.clone(),
            data_dir: config.data_dir.clone(),
            environment,
            protected,
        }
    }
}

/// Adds each file that a setting names, except certificates, which a program may need too.
fn add_named_files(settings: &Value, dir: &Path, files: &mut Vec<PathBuf>) {
    match settings {
        Value::String(text) => files.extend(Some(dir.join(text)).filter(|file| file.is_file())),
        Value::Array(items) => {
            for item in items {
                add_named_files(item, dir, files);
            }
        }
        Value::Object(members) => {
            for (key, value) in members {
                if key != "certificate" && !key.ends_with("ca_file") {
                    add_named_files(value, dir, files);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

impl FilePolicy for MeshFiles {
    fn paths(&self, program: &Program) -> ProgramPaths {
        let mut paths = ProgramPaths {
            protected: self.protected.clone(),
            mesh_dir: self.mesh_dir.clone(),
            ..ProgramPaths::default()
        };
        // Only a mesh folder can name a program.
        let Some(mesh) = &self.mesh_dir else {
            return paths;
        };
        let folders = Folders {
            mesh,
            data: &self.data_dir,
            environment: &self.environment,
        };
        paths.given = folders.given(program);
        paths.served = folders.served(program);
        paths.exposure = folders.exposure(program, false, Confinement::of_kernel());
        let base = Path::new(program.cwd.as_deref().unwrap_or("/"));
        let mut named = program
            .command
            .iter()
            .map(|part| resolved(&base.join(part)));
        paths.script = named.find(|path| is_script(path) && path.is_file());
        // A script may lie beside its card.
        let is_beside_resources = |script: &PathBuf| {
            KINDS.iter().any(|(_, folder)| {
                script.starts_with(resolved(&mesh.join(folder)))
                    && !has_extension(script, endings(folder))
            })
        };
        paths.readable = Vec::from_iter(paths.script.clone().filter(is_beside_resources));
        paths
    }
}
