//! Notices changes in the mesh folder that cause no file system event there: edits behind a
//! symbolic link, a link that is pointed elsewhere (git-sync), and network file systems.

use kgents_config::deciders::DecidersFile;
use kgents_config::files::text_of;
use kgents_config::folder::{self, AGENTS, BUDGETS, PHEROMONES, POLICIES, REFLEXES, ROUTING};
use kgents_config::walk::{files_below, has_extension};
use kgents_reflex_host::reflexes::CallHold;
use kgents_types::resources::secret_reference::ADDED_VALUES;
use parking_lot::Mutex;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// How often the folder is scanned. A scan costs one `stat` for each file.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// Compares the folder's files with those of the last scan.
pub struct Scanner {
    dir: PathBuf,
    previous: Mutex<Option<u64>>,
}

impl Scanner {
    pub const fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            previous: Mutex::new(None),
        }
    }

    /// Whether the files have changed since the last scan. The caller must then reload. Blocks.
    pub fn scan(&self) -> bool {
        let mut previous = self.previous.lock();
        let now = fingerprint(&self.dir);
        previous.replace(now).is_some_and(|before| before != now)
    }
}

/// Sends on `changed` whenever the folder's files have changed since the last scan.
pub async fn run(scanner: Arc<Scanner>, changed: UnboundedSender<Option<CallHold>>) {
    loop {
        let scanner = Arc::clone(&scanner);
        let Ok(has_changed) = tokio::task::spawn_blocking(move || scanner.scan()).await else {
            return;
        };
        if has_changed {
            tracing::debug!("a scan has found changes in the mesh folder");
            if changed.send(None).is_err() {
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
    let added = files_below(&dir.join(ADDED_VALUES), |_| true).unwrap_or_default();
    files.extend(added.iter().map(|file| Path::new(ADDED_VALUES).join(file)));
    files.extend(replacements(dir));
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

/// The files that `deciders` of mesh.yaml names. Parses mesh.yaml only if it has that key.
fn replacements(dir: &Path) -> Vec<PathBuf> {
    let text = folder::mesh_file(dir).and_then(|file| text_of(dir, &file).ok());
    let mesh = text.filter(|text| text.contains("deciders"));
    let deciders = mesh.and_then(|_| folder::read_mesh(dir).ok()?.deciders);
    let all = deciders.iter().flat_map(DecidersFile::replacements);
    all.filter_map(|(_, source)| Some(source.file()?.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_found_by_one_scan() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(POLICIES)).unwrap();
        let scanner = Scanner::new(dir.path().to_owned());
        assert!(!scanner.scan());
        for text in ["// one", "// another"] {
            std::fs::write(dir.path().join(POLICIES).join("a.cedar"), text).unwrap();
            assert!(scanner.scan());
            assert!(!scanner.scan());
        }
    }
}
