//! Moves a mesh from its data folder to an empty database.

use std::fs;
use std::path::Path;

use kgents_config::paths::STATE_FILE;
use kgents_storage_backend::postgres::{Database, Phase, Settings};
use kgents_storage_backend::{Link, State};

use super::copy::{compare, copy_and_check, document_digests, for_each_page, verify_trail};
use super::layout::{self, ENTERING_COPY, ENTERING_MESH, Folders, IMPORTED, STAGING};
use super::leadership::{Direction, Leadership, require_same_database};
use super::storage::{Folder, tables, unavailable};
use super::{TrailSummary, Transfer};
use crate::archive::create_private_dir;
use crate::error::{Error, cannot, if_present};
use crate::swap;

/// Moves the mesh of a stopped data folder to a database, and links the folder to it. Completes or
/// repeats an import that was interrupted.
///
/// # Errors
/// If the folder is in use or has no mesh, the database has one, or the copy fails a check.
pub fn import(data_dir: &Path, settings: &Settings) -> Result<Transfer, Error> {
    if !data_dir.is_dir() {
        return Err(Error::NotADataFolder(data_dir.to_owned()));
    }
    let _lock = layout::lock(data_dir)?;
    layout::refuse_unfinished(data_dir, &[STAGING, ENTERING_MESH, ENTERING_COPY])?;
    let database = Database::connect(settings)?;
    let old = data_dir.join(IMPORTED);
    let mut leadership = None;
    if let Some(link) = Link::read(data_dir)? {
        if !old.exists() {
            return Err(Error::AlreadyImported(data_dir.to_owned()));
        }
        if database.phase()? == Some(Phase::Importing) {
            // A killed import's last statement could otherwise still activate the database.
            leadership = Some(Leadership::take(&database)?);
        }
        if Direction::Import.has_moved(&database, Some(&link))? {
            return finish(data_dir, verify_trail(&Folder::open(&old)?)?);
        }
        require_same_database(&link, settings)?;
        roll_back(data_dir)?;
    }
    let has = |name| data_dir.join(name).exists();
    if !(has(STATE_FILE) || has("audit/vkey")) || has("sidecar.json") {
        return Err(Error::NotADataFolder(data_dir.to_owned()));
    }
    refuse_inputs_inside(data_dir, settings)?;
    require_vacant(&database)?;
    let folder = Folder::open(data_dir)?;
    let trail = verify_trail(&folder)?;

    database.migrate(Phase::Importing)?;
    require_vacant(&database)?;
    let _leadership = leadership.map_or_else(|| Leadership::take(&database), Ok)?;
    // Another import may have finished during the election.
    require_vacant(&database)?;
    discard(&database)?;
    copy_and_check(&folder, &mut database.clone(), &trail)?;
    drop(folder);

    // Once the folder is linked, the remains of a failed export would look like an interrupted one.
    let staging = data_dir.join(STAGING);
    if_present(fs::remove_dir_all(&staging)).map_err(cannot("remove", &staging))?;
    create_private_dir(&old)
        .and_then(|()| kgents_atomic_file::sync_parent(&old))
        .map_err(cannot("create", &old))?;
    Direction::Import.link(data_dir, &database, settings)?;
    State::in_database(data_dir, database.clone()).claim_caches()?;
    // Earlier releases ignore the link, so the state is moved before the database can run it.
    layout::move_state(Folders {
        from: data_dir,
        to: &old,
    })?;
    // Commands such as `kgents identity revoke` write documents without the folder's lock.
    let documents = document_digests(&Folder::open(&old)?)?;
    compare(&documents, &document_digests(&database)?)?;
    database.set_phase(Phase::Active).map_err(unavailable)?;
    finish(data_dir, trail)
}

/// Refuses a state key or a mesh folder among the state, because the import would move them away.
fn refuse_inputs_inside(data_dir: &Path, settings: &Settings) -> Result<(), Error> {
    let key = settings.key_file.canonicalize().ok();
    for file in layout::state_files(data_dir)? {
        let path = data_dir.join(file);
        let why = if key.is_some() && path.canonicalize().ok() == key {
            "it is the state key"
        } else if path.ends_with("mesh.yaml") {
            "it belongs to a mesh folder"
        } else {
            continue;
        };
        return Err(Error::Unsupported { path, why });
    }
    Ok(())
}

fn require_vacant(database: &Database) -> Result<(), Error> {
    match database.phase()? {
        None | Some(Phase::Importing) => Ok(()),
        Some(Phase::Active | Phase::Exported) => Err(Error::Occupied(database.place().to_owned())),
    }
}

/// Deletes what an earlier import wrote. The large parts go first, in short statements.
fn discard(database: &Database) -> Result<(), Error> {
    let trail = database.writable_trail().map_err(unavailable)?;
    for name in trail.list().map_err(unavailable)? {
        trail.remove(&name).map_err(unavailable)?;
    }
    for table in tables() {
        for_each_page(database, table, |rows| {
            let changes: Vec<_> = rows.into_iter().map(|(key, _)| table.delete(key)).collect();
            database.tables().commit(&changes).map_err(unavailable)
        })?;
    }
    database.discard_import().map_err(unavailable)
}

/// Gives the folder its state back, after an import that did not activate the database.
fn roll_back(data_dir: &Path) -> Result<(), Error> {
    let old = data_dir.join(IMPORTED);
    layout::move_state(Folders {
        from: &old,
        to: data_dir,
    })?;
    layout::unlink(data_dir)?;
    fs::remove_dir_all(&old).map_err(cannot("remove", &old))
}

fn finish(data_dir: &Path, trail: TrailSummary) -> Result<Transfer, Error> {
    let old = data_dir.join(IMPORTED);
    crate::replaced::redact_all(data_dir, &old, &old)
        .map_err(cannot("remove the keys in", &old))?;
    let replaced = swap::keep_replaced(data_dir, &old).map_err(cannot("move", &old))?;
    Ok(Transfer {
        mesh_files: Vec::new(),
        trail,
        replaced: Some(replaced),
    })
}

#[cfg(test)]
mod tests {
    use kgents_storage_backend::LINK_FILE;

    use super::*;

    #[test]
    fn a_state_key_or_mesh_folder_in_the_data_folder_is_refused() {
        for (name, is_refused) in [("key", true), ("my/mesh.yaml", true), ("holds.json", false)] {
            let dir = tempfile::tempdir().unwrap();
            kgents_atomic_file::write(&dir.path().join(name), b"", 0o600).unwrap();
            let settings = Settings {
                url: String::new(),
                key_file: dir.path().join("key"),
            };
            let result = refuse_inputs_inside(dir.path(), &settings);
            assert_eq!(result.is_err(), is_refused, "{name}");
        }
    }

    #[test]
    fn an_import_that_is_killed_while_it_moves_files_is_rolled_back() {
        let state = ["audit/vkey", "identity/key", STATE_FILE];
        for moved in 0..=state.len() {
            let dir = tempfile::tempdir().unwrap();
            let old = dir.path().join(IMPORTED);
            fs::create_dir(&old).unwrap();
            fs::write(dir.path().join(LINK_FILE), "").unwrap();
            for (index, name) in state.iter().enumerate() {
                let root = if index < moved { &*old } else { dir.path() };
                kgents_atomic_file::write(&root.join(name), b"", 0o600).unwrap();
            }
            assert_eq!(layout::unfinished(dir.path()), Some("kgents state import"));
            roll_back(dir.path()).unwrap();
            assert_eq!(layout::state_files(dir.path()).unwrap(), state);
            assert!(!old.exists() && !dir.path().join(LINK_FILE).exists());
        }
    }
}
