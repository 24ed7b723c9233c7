//! A restore: checks and extracts an archive, and puts it in place once it is confirmed.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use kgents_api_keys::Revocations;
use kgents_ports::ownership::TaskOwner;
use kgents_storage_api::Documents;
use serde::{Deserialize, Serialize};

use crate::archive::{self, Contents, create_private_dir, is_state};
use crate::create::{if_present, require_own_state};
use crate::error::{Error, cannot};
use crate::swap;
use crate::undone::RevertedChanges;

const MARKER: &str = "restored.json";

/// A file that a restore leaves behind, so that the next start records a `GAP` audit event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// When the backup began, in milliseconds since the epoch.
    pub backup_ms: u64,
    /// When it was restored.
    pub restored_ms: u64,
    /// The owners of the tasks and conversations that began since the backup, as far as they are known.
    #[serde(default)]
    pub owners: Vec<TaskOwner>,
}

impl Marker {
    /// Reads the marker among a mesh's documents, if there is one. An import copies it.
    ///
    /// # Errors
    /// If it is unreadable.
    pub fn read(root: impl Into<Documents>) -> Result<Option<Self>, Error> {
        let root: Documents = root.into();
        let read = || -> io::Result<Option<Self>> {
            let bytes = root.read(MARKER)?;
            Ok(bytes
                .map(|bytes| serde_json::from_slice(&bytes))
                .transpose()?)
        };
        read().map_err(cannot("read", Path::new(&root.place(MARKER))))
    }

    /// Removes the marker, once its `GAP` is durable.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn remove(root: &Documents) -> Result<(), Error> {
        let failed = cannot("remove", Path::new(&root.place(MARKER)));
        root.remove(MARKER).map(drop).map_err(failed)
    }
}

/// An archive that has passed its checks. Dropping it leaves the mesh's state as it was.
pub struct Restore {
    data_dir: PathBuf,
    /// A summary of the archive.
    pub contents: Contents,
    /// The changes that restoring it reverts.
    pub undone: RevertedChanges,
    _staging: Staging,
    _lock: File,
}

/// Removes the extracted files, unless they were confirmed.
struct Staging(PathBuf);

impl Drop for Staging {
    fn drop(&mut self) {
        // The next restore or start of the mesh removes what is left.
        let _ = fs::remove_dir_all(&self.0);
        let _ = self.0.parent().map(fs::remove_dir);
    }
}

impl Restore {
    /// Checks an archive and compares it with the data folder, whose mesh may be running. Writes
    /// only to the system's temporary folder.
    ///
    /// # Errors
    /// If the archive is damaged or newer, or the folder is not a mesh's.
    pub fn preview(
        data_dir: &Path,
        input: impl Read,
    ) -> Result<(Contents, RevertedChanges), Error> {
        check_target(data_dir)?;
        let temporary = tempfile::tempdir().map_err(cannot("write to", &std::env::temp_dir()))?;
        inspect(data_dir, input, &temporary.path().join("data"))
    }

    /// Locks the data folder, creating it if needed, and extracts and checks an archive.
    ///
    /// # Errors
    /// As [`Self::preview`], and if a mesh is running.
    pub fn prepare(data_dir: &Path, input: impl Read) -> Result<Self, Error> {
        check_target(data_dir)?;
        kgents_config::paths::make_data_dir(data_dir).map_err(cannot("create", data_dir))?;
        let lock = swap::lock(data_dir)?;
        swap::finish_restore(data_dir)?;
        let staging = Staging(swap::staging(data_dir));
        let (contents, undone) = inspect(data_dir, input, &staging.0)?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            contents,
            undone,
            _staging: staging,
            _lock: lock,
        })
    }

    /// Replaces the mesh's state. Returns the folder that keeps the old state, if there was any.
    ///
    /// # Errors
    /// If a file cannot be written or moved.
    pub fn apply(self, now_ms: u64) -> Result<Option<PathBuf>, Error> {
        let staging = swap::staging(&self.data_dir);
        // The backup may itself contain a marker, if it was taken after a restore and before a start.
        let earlier = Marker::read(&staging)?;
        // So may the present folder, if a restore is repeated.
        let pending = Marker::read(&self.data_dir).unwrap_or_default();
        let kept = earlier
            .iter()
            .chain(&pending)
            .flat_map(|marker| &marker.owners);
        let marker = Marker {
            backup_ms: earlier
                .as_ref()
                .map_or(self.contents.header.created_ms, |marker| marker.backup_ms),
            owners: kept.chain(&self.undone.owners).cloned().collect(),
            restored_ms: now_ms,
        };
        // If they are unreadable, `undone` has a warning.
        let revoked_keys = Revocations::read(&self.data_dir).unwrap_or_default();
        let confirm = || -> io::Result<()> {
            revoked_keys.add_to(&staging)?;
            let json = serde_json::to_vec(&marker)?;
            kgents_atomic_file::write(&staging.join(MARKER), &json, kgents_atomic_file::PRIVATE)?;
            swap::confirm(&self.data_dir)
        };
        confirm().map_err(cannot("write to", &staging))?;
        swap::finish_restore(&self.data_dir)
    }
}

fn inspect(
    data_dir: &Path,
    input: impl Read,
    target: &Path,
) -> Result<(Contents, RevertedChanges), Error> {
    create_private_dir(target).map_err(cannot("create", target))?;
    let contents = archive::extract(BufReader::new(input), target)?;
    if !target.join("state.redb").is_file() {
        return Err(Error::Damaged("it has no `state.redb`".to_owned()));
    }
    let folders = crate::undone::Folders {
        present: data_dir,
        backup: target,
    };
    Ok((contents, folders.compare()))
}

/// Refuses a non-empty folder that is not a mesh's, since a restore would move all its files.
fn check_target(data_dir: &Path) -> Result<(), Error> {
    require_own_state(data_dir)?;
    let entries = if_present(fs::read_dir(data_dir)).map_err(cannot("list", data_dir))?;
    let mut entries = entries.into_iter().flatten().flatten();
    let is_empty = !entries.any(|entry| is_state(&entry.file_name().to_string_lossy()));
    let has = |name| data_dir.join(name).exists();
    let is_mesh = ["state.redb", "identity", "audit/vkey"]
        .into_iter()
        .any(has);
    match is_empty || swap::is_interrupted(data_dir) || (is_mesh && !has("sidecar.json")) {
        true => Ok(()),
        false => Err(Error::NotADataFolder(data_dir.to_owned())),
    }
}
