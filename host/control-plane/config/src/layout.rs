//! The names of the files and subfolders of a mesh folder.

use std::path::{Path, PathBuf};

/// The file that makes a folder a mesh folder.
pub const MESH_FILE: &str = "mesh.yaml";
/// The folder of Cedar policies.
pub const POLICIES: &str = "policies";
/// The folder of Budget resources.
pub const BUDGETS: &str = "budgets";
/// The folder of agent cards.
pub const AGENTS: &str = "agents";
/// The folder of RoutingExamples resources.
pub const ROUTING: &str = "routing";
/// The folder of reflexes, as specifications or compiled components.
pub const REFLEXES: &str = "reflexes";
/// The folder of Pheromone resources.
pub const PHEROMONES: &str = "pheromones";

/// The kinds of resources, each with the subfolder that holds them.
pub const KINDS: [(&str, &str); 6] = [
    ("Policy", POLICIES),
    ("Pheromone", PHEROMONES),
    ("AgentCard", AGENTS),
    ("Budget", BUDGETS),
    ("RoutingExamples", ROUTING),
    ("Reflex", REFLEXES),
];

/// Whether a file name is `mesh.yaml` or `mesh.yml`, in upper or lower case.
pub fn is_mesh_file(name: &str) -> bool {
    name.eq_ignore_ascii_case(MESH_FILE) || name.eq_ignore_ascii_case("mesh.yml")
}

/// The name of a folder's settings file, `mesh.yaml` if there are several; `None` if it is
/// not a mesh folder.
pub fn mesh_file(dir: &Path) -> Option<PathBuf> {
    if dir.join(MESH_FILE).is_file() {
        return Some(MESH_FILE.into());
    }
    let names = dir
        .read_dir()
        .ok()?
        .flatten()
        .map(|entry| entry.file_name());
    let is_match =
        |name: &PathBuf| name.to_str().is_some_and(is_mesh_file) && dir.join(name).is_file();
    names.map(PathBuf::from).filter(is_match).min()
}

/// Returns the file extensions that the mesh reads in a subfolder; empty for other folders.
pub fn endings(subfolder: &str) -> &'static [&'static str] {
    match subfolder {
        POLICIES => &["cedar", "yaml", "yml"],
        BUDGETS | ROUTING | PHEROMONES => &["yaml", "yml"],
        AGENTS => &["yaml", "yml", "json"],
        REFLEXES => &["yaml", "yml", "wasm"],
        _ => &[],
    }
}
