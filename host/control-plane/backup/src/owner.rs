//! Records which mesh a data folder belongs to, so that another mesh does not inherit its keys.
//!
//! A mesh folder is known by its `mesh.id`. One without that file is known by its path and its files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kgents_config::MeshFile;
use kgents_config::folder::mesh_file;
use kgents_config::mesh_id::{self, MESH_ID_FILE};
use kgents_config::snapshot::Snapshot;
use serde::{Deserialize, Serialize};

use crate::error::{Error, cannot, if_present};
use crate::mesh_folder::{last_mesh_folder, ran_on_defaults};

/// The record in the data folder. The dot keeps it out of backups and databases.
const FILE: &str = ".mesh-owner.json";

/// The mesh that a data folder belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The `mesh.id` of its folder.
    id: Option<String>,
    /// Where its folder last was, if that is known.
    folder: Option<PathBuf>,
}

impl Owner {
    /// Returns the mesh that owns `data_dir`, if that is not the mesh of `mesh_dir`.
    ///
    /// # Errors
    /// If the record or `mesh.id` cannot be read.
    pub fn other_than(data_dir: &Path, mesh_dir: &Path) -> Result<Option<Self>, Error> {
        let Some(owner) = Self::read(data_dir)? else {
            return Ok(None);
        };
        let is_same = match (id_of(mesh_dir)?, &owner.folder) {
            (Some(id), _) => owner.id == Some(id),
            (None, None) => owner.id.is_none(),
            // A deployment may have left out `mesh.id`.
            (None, Some(last)) if is_same_place(last, mesh_dir) => true,
            (None, Some(last)) => owner.id.is_none() && is_moved_or_copied(last, mesh_dir),
        };
        Ok((!is_same).then_some(owner))
    }

    /// Gives `data_dir` to the mesh that starts on it. A start without a mesh folder changes no owner.
    ///
    /// # Errors
    /// If `mesh.id` cannot be read, or the record cannot be written.
    pub fn record(data_dir: &Path, mesh_dir: Option<&Path>) -> Result<(), Error> {
        // Only a start that adopts the data folder gets here with a damaged record.
        let last = Self::read(data_dir).unwrap_or_default().unwrap_or_default();
        let Some(mesh_dir) = mesh_dir else {
            return last.write(data_dir);
        };
        let is_same_place = last
            .folder
            .is_some_and(|last| is_same_place(&last, mesh_dir));
        let owner = Self {
            id: id_of(mesh_dir)?.or(last.id.filter(|_| is_same_place)),
            folder: Some(mesh_dir.to_owned()),
        };
        owner.write(data_dir)
    }

    /// Gives a restored `data_dir` to the mesh of `mesh_dir`. Without an id, the path says little: it
    /// may only be where the folder was on another machine.
    pub(crate) fn record_restored(data_dir: &Path, mesh_dir: &Path) -> Result<(), Error> {
        let id = id_of(mesh_dir)?;
        let folder = id.is_some().then(|| mesh_dir.to_owned());
        Self { id, folder }.write(data_dir)
    }

    /// Says that `data_dir` belongs to this mesh.
    pub fn conflict(&self, data_dir: &Path) -> String {
        let last = self.folder.as_ref();
        let last = last.map(|folder| format!(", which last ran from `{}`", folder.display()));
        format!(
            "the data folder `{}` has the keys and state of another mesh{}",
            data_dir.display(),
            last.unwrap_or_default()
        )
    }

    /// How to resolve a [`Self::conflict`].
    pub const HINT: &'static str = "give this mesh its own data folder with `--data DIR`, or for all commands \
        with `export KGENTS_DATA=DIR`; to take over the other mesh's data, keys included, run `kgents up` \
        once with --adopt-data";

    /// Returns `None` if no mesh has started on the data folder.
    fn read(data_dir: &Path) -> Result<Option<Self>, Error> {
        let path = data_dir.join(FILE);
        let failed = cannot("read", &path);
        if let Some(bytes) = if_present(fs::read(&path)).map_err(&failed)? {
            return serde_json::from_slice(&bytes).map_err(|error| failed(io::Error::other(error)));
        }
        // Earlier releases noted only the path.
        let folder = last_mesh_folder(data_dir);
        let has_run = folder.is_some() || ran_on_defaults(data_dir);
        Ok(has_run.then_some(Self { id: None, folder }))
    }

    /// Writes only a change, so that a restart needs no free space.
    fn write(&self, data_dir: &Path) -> Result<(), Error> {
        let path = data_dir.join(FILE);
        let lossy = Self {
            id: self.id.clone(),
            folder: self
                .folder
                .as_ref()
                .map(|folder| folder.to_string_lossy().into_owned().into()),
        };
        let write = || {
            let bytes = serde_json::to_vec(&lossy)?;
            if fs::read(&path).is_ok_and(|stored| stored == bytes) {
                return Ok(());
            }
            kgents_atomic_file::write(&path, &bytes, kgents_atomic_file::PRIVATE)
        };
        write().map_err(cannot("write to", &path))
    }
}

fn id_of(mesh_dir: &Path) -> Result<Option<String>, Error> {
    let path = mesh_dir.join(MESH_ID_FILE);
    mesh_id::read(mesh_dir).map_err(cannot("read", &path))
}

fn is_same_place(first: &Path, second: &Path) -> bool {
    first == second
        || first
            .canonicalize()
            .is_ok_and(|real| second.canonicalize().ok() == Some(real))
}

/// Whether the mesh folder at `last` is gone, or has the same settings and rules as `current`.
fn is_moved_or_copied(last: &Path, current: &Path) -> bool {
    let files = |dir| Snapshot::read(dir, &MeshFile::default()).ok();
    let has_same_files = || {
        let both = files(last).zip(files(current));
        both.is_some_and(|(last, current)| last.differences(&current).is_empty())
    };
    mesh_file(last).is_none() || has_same_files()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::note_mesh_folder;

    /// A data folder, and the place for mesh folders.
    struct Machine(tempfile::TempDir);

    impl Machine {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn data(&self) -> PathBuf {
            self.0.path().join("data")
        }

        fn init(&self, name: &str) -> PathBuf {
            let dir = self.0.path().join(name);
            kgents_config::templates::write(&dir, "ada", false).unwrap();
            dir
        }

        fn init_without_id(&self, name: &str) -> PathBuf {
            let dir = self.init(name);
            fs::remove_file(dir.join(MESH_ID_FILE)).unwrap();
            dir
        }

        fn accepts(&self, mesh_dir: &Path) -> bool {
            Owner::other_than(&self.data(), mesh_dir).unwrap().is_none()
        }
    }

    #[test]
    fn the_data_of_an_earlier_release_stays_with_its_folder() {
        let machine = Machine::new();
        let first = machine.init_without_id("first");
        note_mesh_folder(&machine.data(), Some(&first)).unwrap();
        let copy = machine.init_without_id("copy");
        assert!(machine.accepts(&first) && machine.accepts(&copy));
        fs::write(copy.join("policies/more.cedar"), "// other rules").unwrap();
        assert!(!machine.accepts(&copy));
        assert!(!machine.accepts(&machine.init("new")));

        let moved = machine.0.path().join("moved");
        fs::rename(&first, &moved).unwrap();
        assert!(machine.accepts(&moved));
        assert!(!machine.accepts(&machine.init("first")));
    }

    #[test]
    fn a_start_without_a_folder_or_its_id_keeps_the_owner() {
        let machine = Machine::new();
        let first = machine.init("first");
        Owner::record(&machine.data(), Some(&first)).unwrap();
        Owner::record(&machine.data(), None).unwrap();
        let id = fs::read(first.join(MESH_ID_FILE)).unwrap();
        fs::remove_file(first.join(MESH_ID_FILE)).unwrap();
        assert!(machine.accepts(&first));
        Owner::record(&machine.data(), Some(&first)).unwrap();
        assert!(!machine.accepts(&machine.init_without_id("second")));
        fs::write(first.join(MESH_ID_FILE), id).unwrap();
        assert!(machine.accepts(&first));
    }

    #[test]
    fn a_new_folder_does_not_get_the_keys_of_a_mesh_that_ran_on_the_defaults() {
        let machine = Machine::new();
        let first = machine.init("first");
        assert!(machine.accepts(&first));
        Owner::record(&machine.data(), None).unwrap();
        assert!(!machine.accepts(&first));
    }
}
