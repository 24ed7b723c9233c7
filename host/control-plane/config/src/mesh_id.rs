//! `mesh.id`: a random name that tells a mesh folder from all others, wherever it is moved or cloned to.

use std::io;
use std::path::Path;

use kgents_ports::{FastRandom, Random as _};

/// The file's name in the mesh folder.
pub const MESH_ID_FILE: &str = "mesh.id";
const COMMENT: &str =
    "# Ties this folder to its mesh's keys and data. Commit it. It is not a secret.\n";

/// The text of the file for a new mesh.
pub(crate) fn new_file() -> String {
    let mut bytes = [0; 16];
    FastRandom.fill(&mut bytes);
    format!("{COMMENT}{:032x}\n", u128::from_be_bytes(bytes))
}

/// Returns the id of a mesh folder. One that `kgents init` did not write may have none.
///
/// # Errors
/// If the file exists, and cannot be read.
pub fn read(mesh_dir: &Path) -> io::Result<Option<String>> {
    let text = match std::fs::read_to_string(mesh_dir.join(MESH_ID_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let id = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(id.map(str::to_owned))
}
