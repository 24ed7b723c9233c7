//! Repairs the audit log of a stopped mesh, in its data folder or its database.

use std::path::{Path, PathBuf};

use kgents_audit::anchor::Anchor;
use kgents_audit::repair::{self, Repaired};
use kgents_storage_backend::State;

use super::layout::{self, ENTERING_COPY, ENTERING_MESH, IMPORTED, STAGING};
use super::leadership::Leadership;
use crate::error::Error;
use crate::swap::folder_for_damaged_log;

/// What [`repair_log`] did.
#[derive(Debug)]
pub enum Repair {
    /// The log is not damaged.
    Unneeded,
    /// Records would leave the log, so nothing was changed.
    Unconfirmed(Repaired),
    /// The result, and the folder with the damaged files.
    Done(Repaired, PathBuf),
}

/// Keeps the records before the first damage. Records leave the log only if that `is_confirmed`.
///
/// # Errors
/// If the folder is not a mesh's, a mesh is running, or a file cannot be read or written.
pub fn repair_log(data_dir: &Path, is_confirmed: bool) -> Result<Repair, Error> {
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
    if !is_confirmed
        && let Some(expected) = repair::preview(&*disk, &keys)?
        && expected.has_gap
    {
        return Ok(Repair::Unconfirmed(expected));
    }
    let repaired = repair::repair(&*disk, &keys, &Anchor::load(documents)?, &aside)?;
    Ok(repaired.map_or(Repair::Unneeded, |repaired| Repair::Done(repaired, aside)))
}
