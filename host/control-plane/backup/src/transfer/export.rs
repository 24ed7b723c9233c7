//! Moves or copies a mesh from its database to a data folder.

use std::fs;
use std::path::{Path, PathBuf};

use kgents_storage_backend::postgres::{Database, Phase, Settings};
use kgents_storage_backend::{Link, State};

use super::copy::{copy_and_check, verify_trail};
use super::layout::{self, ENTERING_COPY, ENTERING_MESH, Folders, IMPORTED, STAGING};
use super::leadership::{Direction, Leadership, require_same_database};
use super::storage::{Folder, unavailable};
use super::{TrailSummary, Transfer};
use crate::error::{Error, cannot, if_present};
use crate::{mesh_folder, swap};

/// The folder in the data folder with the mesh folder's files that an export has replaced.
pub const REPLACED_MESH_FILES: &str = "replaced/mesh-files";

/// The database to export.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// How to reach it; `None` for the one that the folder is linked to.
    pub settings: Option<&'a Settings>,
    /// Whether it stays active, so that the folder gets a copy of the mesh.
    pub is_kept: bool,
}

/// Moves the mesh of a database to a data folder, which is created if needed. Completes or repeats
/// an export that was interrupted.
///
/// # Errors
/// If a replica leads, the folder is in use or has state, or the copy fails a check.
pub fn export(data_dir: &Path, source: Source<'_>) -> Result<Transfer, Error> {
    kgents_config::paths::make_data_dir(data_dir).map_err(cannot("create", data_dir))?;
    let _lock = layout::lock(data_dir)?;
    let (own, other) = if source.is_kept {
        (ENTERING_COPY, ENTERING_MESH)
    } else {
        (ENTERING_MESH, ENTERING_COPY)
    };
    layout::refuse_unfinished(data_dir, &[IMPORTED, other])?;
    let staging = data_dir.join(STAGING);
    let entering = data_dir.join(own);
    let mut trail = None;
    let mut mesh_files = Vec::new();
    if !entering.exists() {
        trail = stage(data_dir, source, &mut mesh_files)?;
        swap::rename(&staging, &entering).map_err(cannot("move", &staging))?;
    }
    layout::move_state(Folders {
        from: &entering,
        to: data_dir,
    })?;
    layout::unlink(data_dir)?;
    fs::remove_dir_all(&entering).map_err(cannot("remove", &entering))?;
    Ok(Transfer {
        trail: trail.map_or_else(|| verify_trail(&Folder::open(data_dir)?), Ok)?,
        replaced: None,
        mesh_files,
    })
}

/// Writes a checked copy to [`STAGING`], links the folder, and has the database give up the mesh.
/// Returns `None` if an interrupted export has done so.
fn stage(
    data_dir: &Path,
    source: Source<'_>,
    mesh_files: &mut Vec<PathBuf>,
) -> Result<Option<TrailSummary>, Error> {
    if let Some(file) = layout::state_files(data_dir)?.first() {
        return Err(Error::HasState(data_dir.join(file)));
    }
    let link = Link::read(data_dir)?;
    let settings = source.settings.or(link.as_ref().map(|link| &link.settings));
    let settings = settings.ok_or_else(|| Error::NotLinked(data_dir.to_owned()))?;
    let database = Database::connect(settings)?;
    let staging = data_dir.join(STAGING);
    let is_staged = || -> Result<bool, Error> {
        Ok(staging.exists() && Direction::Export.has_moved(&database, link.as_ref())?)
    };
    if is_staged()? {
        // The database is no longer active, which `--keep` would claim.
        if source.is_kept {
            layout::refuse_unfinished(data_dir, &[STAGING])?;
        }
        return Ok(None);
    }
    if let Some(link) = &link {
        require_same_database(link, settings)?;
    }
    database.require_active()?;
    let _leadership = Leadership::take(&database)?;
    // Another export, or the last statement of a killed one, may have ended during the election.
    if !source.is_kept && is_staged()? {
        return Ok(None);
    }
    database.require_active()?;
    State::in_database(data_dir, database.clone()).clear_stale_caches()?;
    if let Some(stored) = super::live::stored_configuration(&database)? {
        *mesh_files = mesh_folder::update(data_dir, &stored, &data_dir.join(REPLACED_MESH_FILES))
            .map_err(cannot("update the mesh folder of", data_dir))?;
    }

    let remove_staging = || if_present(fs::remove_dir_all(&staging));
    remove_staging().map_err(cannot("remove", &staging))?;
    let trail = verify_trail(&database)?;
    Folder::create(&staging)
        .and_then(|mut folder| copy_and_check(&database, &mut folder, &trail))
        // It holds keys. If it cannot be removed now, the next export does so.
        .inspect_err(|_| drop(remove_staging()))?;
    Direction::Export.link(data_dir, &database, settings)?;
    if !source.is_kept {
        database.set_phase(Phase::Exported).map_err(unavailable)?;
    }
    Ok(Some(trail))
}

#[cfg(test)]
mod tests {
    use kgents_storage_backend::LINK_FILE;

    use super::*;

    #[test]
    fn an_export_that_is_killed_while_it_moves_files_is_completed_by_the_same_command() {
        let state = ["holds.json", "identity/key"];
        let source = |is_kept| Source {
            settings: None,
            is_kept,
        };
        for (work, is_kept) in [(ENTERING_MESH, false), (ENTERING_COPY, true)] {
            for moved in 0..=state.len() {
                let dir = tempfile::tempdir().unwrap();
                let work = dir.path().join(work);
                fs::create_dir(&work).unwrap();
                fs::write(dir.path().join(LINK_FILE), "").unwrap();
                for (index, name) in state.iter().enumerate() {
                    let root = if index < moved { dir.path() } else { &*work };
                    kgents_atomic_file::write(&root.join(name), b"", 0o600).unwrap();
                }
                let refused = export(dir.path(), source(!is_kept)).unwrap_err();
                assert_eq!(refused.code(), "STATE_UNFINISHED");
                export(dir.path(), source(is_kept)).unwrap();
                assert_eq!(layout::state_files(dir.path()).unwrap(), state);
                assert!(!work.exists() && !dir.path().join(LINK_FILE).exists());
                let again = export(dir.path(), source(is_kept)).unwrap_err();
                assert_eq!(again.code(), "STATE_IN_FOLDER");
            }
        }
    }
}
