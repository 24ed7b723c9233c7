//! Notices changes in the mesh folder that cause no file system event there: edits behind a
//! symbolic link, a link that is pointed elsewhere (git-sync), and network file systems.

use kgents_config::folder::{self, AGENTS, BUDGETS, PHEROMONES, POLICIES, REFLEXES, ROUTING};
use kgents_config::walk::{files_below, has_extension};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// How often the folder is scanned. A scan costs one `stat` for each file.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// Sends on `changed` whenever the folder's files have changed since the last scan.
pub async fn run(dir: PathBuf, changed: UnboundedSender<()>) {
    let mut previous = None;
    loop {
        let dir = dir.clone();
        let Ok(now) = tokio::task::spawn_blocking(move || fingerprint(&dir)).await else {
            return;
        };
        if previous.replace(now).is_some_and(|before| before != now) {
            tracing::debug!("a scan has found changes in the mesh folder");
            if changed.send(()).is_err() {
                return;
            }
        }
        tokio::time::sleep(SCAN_INTERVAL).await;
    }
}

/// A hash of the path, size and times of each file that the mesh reads.
pub fn fingerprint(dir: &Path) -> u64 {
    let mut files: Vec<PathBuf> = folder::mesh_file(dir).into_iter().collect();
    for subfolder in [POLICIES, BUDGETS, AGENTS, ROUTING, REFLEXES, PHEROMONES] {
        // A folder that cannot be listed counts as empty; reading it reports why.
        let all = files_below(&dir.join(subfolder), |_| true).unwrap_or_default();
        let read = all
            .iter()
            .filter(|file| has_extension(file, folder::endings(subfolder)));
        files.extend(read.map(|file| Path::new(subfolder).join(file)));
    }
    let mut hasher = DefaultHasher::new();
    for file in files {
        let metadata = dir.join(&file).metadata().ok();
        let metadata = metadata.map(|metadata| {
            (
                metadata.len(),
                metadata.modified().ok(),
                metadata.created().ok(),
            )
        });
        (file, metadata).hash(&mut hasher);
    }
    hasher.finish()
}
