//! The names of the files and subfolders of a mesh folder.

use std::path::{Path, PathBuf};

/// The file that makes a folder a mesh folder.
pub const MESH_FILE: &str = "mesh.yaml";
/// Where policies lie.
pub const POLICIES: &str = "policies";
/// Where budgets lie.
pub const BUDGETS: &str = "budgets";
/// Where cards lie.
pub const AGENTS: &str = "agents";
/// Where examples lie that operators teach.
pub const ROUTING: &str = "routing";
/// Where reflexes lie: specifications, and compiled ones.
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
    let is_it =
        |name: &PathBuf| name.to_str().is_some_and(is_mesh_file) && dir.join(name).is_file();
    names.map(PathBuf::from).filter(is_it).min()
}

/// How the files end that are read in a subfolder; none of one that is not read.
pub fn endings(subfolder: &str) -> &'static [&'static str] {
    match subfolder {
        POLICIES => &["cedar", "yaml", "yml"],
        BUDGETS | ROUTING | PHEROMONES => &["yaml", "yml"],
        AGENTS => &["yaml", "yml", "json"],
        REFLEXES => &["yaml", "yml", "wasm"],
        _ => &[],
    }
}
