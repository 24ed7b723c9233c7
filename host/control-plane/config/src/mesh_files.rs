//! The mesh's own files, which the programs of MCP servers are kept from.

use std::path::{Path, PathBuf};

use kgents_types::resources::Program;
use kgents_upstream::dial::programs::{Confinement, FilePolicy, ProgramPaths, resolved};
use serde_json::Value;

use crate::Config;
use crate::command_paths::is_script;
use crate::exposure::Folders;
use crate::layout::{KINDS, MESH_FILE, endings, mesh_file};
use crate::paths::Environment;
use crate::walk::has_extension;

/// It often has the variables of `kgents up`, so only a program that is given it may read it.
const ENV_FILE: &str = ".env";
/// Deeper than anyone nests policies. It also ends a loop of links.
const LINK_DEPTH_MAX: usize = 8;
/// The secrets that Kubernetes and the chart mount into the mesh's pod.
const POD_SECRETS: [&str; 2] = ["/var/run/secrets/kubernetes.io", "/var/run/kgents"];
/// The variables that name a token for the audit log's bucket.
const TOKEN_VARIABLES: [&str; 2] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// The files of one mesh.
pub struct MeshFiles {
    mesh_dir: Option<PathBuf>,
    data_dir: PathBuf,
    environment: Environment,
    /// The protected paths outside the mesh folder that never change.
    fixed: Vec<PathBuf>,
    /// mesh.yaml without its servers. Their secrets are those of their cards.
    settings: Value,
}

impl MeshFiles {
    /// The files of the mesh that runs on `config`. `of_database` are the secrets of its database.
    pub fn new(config: &Config, environment: Environment, of_database: Vec<PathBuf>) -> Self {
        let mut fixed = of_database;
        fixed.push(config.data_dir.clone());
        let of_pod = POD_SECRETS.into_iter().map(PathBuf::from);
        fixed.extend(of_pod.filter(|folder| folder.exists()));
        let tokens = TOKEN_VARIABLES.into_iter().filter_map(std::env::var_os);
        fixed.extend(tokens.map(PathBuf::from).filter(|file| file.is_absolute()));
        // The default data folders of this account, and the machine code that its meshes load.
        fixed.extend(environment.data_home.iter().map(|home| home.join("kgents")));
        fixed.extend(config.reflex_runtime_dir.clone());
        let compile_cache = environment.compile_cache.iter();
        fixed.extend(compile_cache.map(|cache| environment.current_dir.join(cache)));
        let mut settings = serde_json::to_value(&config.mesh).unwrap_or_default();
        if let Value::Object(all) = &mut settings {
            all.remove("mcp");
        }
        Self {
            mesh_dir: config.mesh_dir.clone(),
            data_dir: config.data_dir.clone(),
            environment,
            fixed,
            settings,
        }
    }

    fn protected(&self, mesh: &Path) -> Vec<PathBuf> {
        let mut protected = self.fixed.clone();
        add_links(&self.data_dir, 0, &mut protected);
        // Replicas on one machine usually have their data folders side by side.
        let parent = self
            .data_dir
            .parent()
            .and_then(|parent| parent.read_dir().ok());
        let beside = parent
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let is_data = |dir: &PathBuf| dir.join("identity").is_dir() && dir.join("lock").is_file();
        protected.extend(beside.filter(is_data));
        for folder in KINDS.iter().map(|(_, folder)| *folder).chain(["secrets"]) {
            protected.push(mesh.join(folder));
            add_links(&mesh.join(folder), LINK_DEPTH_MAX, &mut protected);
        }
        protected.extend([MESH_FILE, ".git"].map(|entry| mesh.join(entry)));
        protected.extend(mesh_file(mesh).map(|file| mesh.join(file)));
        // A repository that contains the mesh folder has a copy of its files.
        let real = resolved(mesh);
        let repositories = real.ancestors().map(|folder| folder.join(".git"));
        protected.extend(repositories.filter(|repository| repository.exists()));
        add_named_files(&self.settings, mesh, &mut protected);
        protected
    }
}

/// Adds the symbolic links in a folder, and in its subfolders down to `depth` levels.
fn add_links(folder: &Path, depth: usize, links: &mut Vec<PathBuf>) {
    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else {
            continue;
        };
        if kind.is_symlink() {
            links.push(entry.path());
        }
        if depth > 0 && !kind.is_file() {
            add_links(&entry.path(), depth - 1, links);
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
            protected: self.fixed.clone(),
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
        paths.protected = self.protected(mesh);
        let env_file = resolved(&mesh.join(ENV_FILE));
        if !paths.given.contains(&env_file) {
            paths.protected.push(mesh.join(ENV_FILE));
        }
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
