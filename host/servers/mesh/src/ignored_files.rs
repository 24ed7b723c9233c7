//! Warns of files in the mesh folder that look meant for the mesh, and are not read. They cause no
//! reload, so they have a task of their own.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kgents_config::{MeshFile, folder};
use tokio::sync::Notify;

/// Lets a save finish, and limits the searches in a folder whose other files change all the time.
const SEARCH_DELAY: Duration = Duration::from_secs(1);

/// Searches `dir` now and after each notification. Logs a file once, for as long as it stays.
pub async fn warn(dir: PathBuf, mesh: MeshFile, changed: Arc<Notify>) {
    let mut logged = Vec::new();
    loop {
        let dir = dir.clone();
        let mesh = mesh.clone();
        let searching = tokio::task::spawn_blocking(move || folder::ignored_files(&dir, &mesh));
        let Ok(warnings) = searching.await else {
            return;
        };
        for warning in warnings.iter().filter(|one| !logged.contains(*one)) {
            tracing::warn!("{warning}");
        }
        logged = warnings;
        changed.notified().await;
        tokio::time::sleep(SEARCH_DELAY).await;
    }
}
