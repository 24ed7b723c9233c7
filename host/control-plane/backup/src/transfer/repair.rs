//! Repairs the audit log of a stopped mesh, in its data folder or its database.

use std::path::{Path, PathBuf};

use kgents_audit::anchor::Anchor;
use kgents_audit::repair::{self, Repaired};
use kgents_storage_backend::State;

use super::layout::{self, ENTERING_COPY, ENTERING_MESH, IMPORTED, STAGING};
use super::leadership::Leadership;
use crate::error::Error;
use crate::swap::folder_for_damaged_log;

/// Keeps the records before the first damage. Returns the result and the folder in `data_dir` with the
/// damaged files; `None` if the log is not damaged.
///
/// # Errors
/// If the folder is not a mesh's, a mesh is running, or a file cannot be read or written.
pub fn repair_log(data_dir: &Path) -> Result<Option<(Repaired, PathBuf)>, Error> {
    let state = State::of(data_dir)?;
    // Without its key, an auditor's copy would be set aside whole.
    let is_mesh = data_dir.join("identity").is_dir() && !data_dir.join("sidecar.json").exists();
    if state.database().is_none() && !is_mesh {
        crate::swap::check_not_interrupted(data_dir)?;
        return Err(Error::NotADataFolder(data_dir.to_owned()));
    }
    let _lock = layout::lock(data_dir)?;
    layout::refuse_unfinished(data_dir, &[IMPORTED, STAGING, ENTERING_MESH, ENTERING_COPY])?;
    let _leadership = state.database().map(Leadership::take).transpose()?;
    let documents = state.documents();
    let keys = documents.folder("identity");
    let aside = folder_for_damaged_log(data_dir);
    let disk = state.writable_trail()?;
    let repaired = repair::repair(&*disk, &keys, &Anchor::load(documents)?, &aside)?;
    Ok(repaired.map(|repaired| (repaired, aside)))
}
