//! Creates and locks the data folder.

use crate::{Failure, Options};
use anyhow::Context as _;
use kgents_backup::Owner;
use kgents_config::run::LOCK_FILE;
use kgents_config::{Config, paths};
use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

/// Other commands take the lock briefly to see whether a mesh runs, so locking is retried.
const LOCK_ATTEMPTS: u32 = 40;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Creates the folder if needed, locks it and restricts it to its owner. The lock lasts until the
/// file is dropped. Blocks.
pub(crate) fn open(data_dir: &Path) -> anyhow::Result<File> {
    paths::make_data_dir(data_dir)
        .with_context(|| format!("cannot create `{}`", data_dir.display()))?;
    let file = lock(data_dir)?;
    kgents_backup::check_not_awaiting_restore(data_dir)?;
    if let Some(replaced) = kgents_backup::finish_restore(data_dir)? {
        tracing::warn!(replaced = %replaced.display(), "completed an interrupted restore");
    }
    if let Err(error) = paths::restrict_to_owner(data_dir) {
        tracing::warn!(%error, "cannot restrict the data folder to its owner; run `kgents check`");
    }
    Ok(file)
}

/// Refuses a data folder of another mesh, whose keys and tokens would work in this one. Blocks.
pub(crate) fn check_owner(config: &Config, options: &Options) -> anyhow::Result<()> {
    // With a database's URL and key, the operator has named the mesh to join.
    let is_chosen = options.adopts_data || options.database.is_some();
    let Some(mesh_dir) = config.mesh_dir.as_deref().filter(|_| !is_chosen) else {
        return Ok(());
    };
    let message = match Owner::other_than(&config.data_dir, mesh_dir) {
        Ok(None) => return Ok(()),
        Ok(Some(owner)) => owner.conflict(&config.data_dir),
        Err(error) => format!("cannot tell which mesh the data folder belongs to: {error}"),
    };
    Err(Failure::new("OTHER_MESH", message).hint(Owner::HINT).into())
}

/// Gives the data folder to this mesh, and tells later backups where its mesh folder is. Blocks.
pub(crate) fn note_mesh_folder(config: &Config) -> anyhow::Result<()> {
    let mesh_dir = config.mesh_dir.as_deref();
    Owner::record(&config.data_dir, mesh_dir)?;
    if let Err(error) = kgents_backup::note_mesh_folder(&config.data_dir, mesh_dir) {
        tracing::warn!(%error, "cannot note the mesh folder; pass --mesh-dir to `kgents backup`");
    }
    Ok(())
}

fn lock(data_dir: &Path) -> anyhow::Result<File> {
    let path = data_dir.join(LOCK_FILE);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .read(true)
        .open(&path)
        .with_context(|| format!("cannot open `{}`", path.display()))?;
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_DELAY),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
    let message = format!("a mesh is already running on `{}`", data_dir.display());
    Err(Failure::new("ALREADY_RUNNING", message)
        .hint("stop it, wait for a backup or restore to end, or use another data folder with --data DIR")
        .into())
}
