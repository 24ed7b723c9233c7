//! Reads pheromones/.

use std::path::Path;
use std::time::UNIX_EPOCH;

use kgents_config_yaml::Mistake;
use kgents_pheromone_store::Declared;

use crate::files::{FileError, each};
use crate::layout::{PHEROMONES, endings};
use crate::read::{parse_node, resources};
use crate::resources::Pheromone;

/// Reads the Pheromone resources, or returns the errors of all files. A pheromone without
/// `emittedAt` decays from its file's modification time.
pub fn read_pheromones(dir: &Path) -> Result<Vec<Declared>, Vec<FileError>> {
    let files = each(dir, PHEROMONES, endings(PHEROMONES), |file, text| {
        if !text.contains("kgents.io/") {
            return Ok(Vec::new());
        }
        let modified = dir
            .join(file)
            .metadata()
            .and_then(|metadata| metadata.modified());
        let modified = modified.map_err(|error| vec![Mistake::whole("", error.to_string())])?;
        let since = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        let modified_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        resources(&text, "Pheromone", |node| {
            let declared = parse_node::<Pheromone>(node)?.declared(modified_ms);
            declared.map_err(|error| vec![Mistake::whole("", error.to_string())])
        })
    });
    files.map(|all| all.concat())
}
