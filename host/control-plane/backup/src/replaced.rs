//! The folder `replaced/`, which keeps the state that a restore or an import has replaced.
//!
//! INVARIANT: it holds no private key of the mesh and no caller's content. Erasures and rotations do
//! not reach it, least of all from another replica. The restored or imported mesh has the keys.

use std::fs;
use std::io;
use std::path::Path;

use kgents_config::paths::STATE_FILE;
use kgents_config::walk::has_extension;
use kgents_records::store::Store;

use crate::archive::{FEDERATION_KEYS, REPLACED};
use crate::error::if_present;
use crate::undone::is_other_mesh;

/// The entries with keys or callers' content, besides the state file and `identity/`.
const PRIVATE: [&str; 13] = [
    FEDERATION_KEYS,
    "subjects",
    "erasures",
    "restored.json",
    "approvals",
    "connections",
    "mcp-sessions",
    "history",
    "classifier",
    "vectors.redb",
    "vectors.new",
    "gateway.token",
    "report.cache",
];
/// The files in `identity/` that are JSON and hold keys.
const KEYS_IN_JSON: [&str; 3] = ["ca.json", "former-cas.json", "mesh-key.json"];

/// Redacts `old` and all of `replaced/`, which an earlier release may have filled. `live` is the state
/// that replaces them. Another mesh's state stays whole, since no other copy of its keys may exist.
pub(crate) fn redact_all(data_dir: &Path, old: &Path, live: &Path) -> io::Result<()> {
    let mut folders = vec![old.to_owned()];
    for entry in if_present(fs::read_dir(data_dir.join(REPLACED)))?
        .into_iter()
        .flatten()
    {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("data") && entry.file_type()?.is_dir() {
            folders.push(entry.path());
        }
    }
    folders.retain(|folder| !is_other_mesh(folder, live));
    folders.iter().try_for_each(|folder| redact(folder))
}

/// Can be repeated.
fn redact(dir: &Path) -> io::Result<()> {
    for name in PRIVATE {
        remove(&dir.join(name))?;
    }
    // This includes the temporary files of interrupted writes.
    remove_matching(&dir.join("identity"), |name| {
        !has_extension(name.as_ref(), &["json"]) || KEYS_IN_JSON.contains(&name)
    })?;
    remove_matching(&dir.join("federation"), |name| name.starts_with(".tmp"))?;
    let state = dir.join(STATE_FILE);
    // Rows cannot be deleted from a damaged file, or scrubbed on a full disk.
    if state.exists()
        && Store::open(&state)
            .and_then(|store| store.delete_content())
            .is_err()
    {
        remove(&state)?;
    }
    // Unfinished copies, and damaged files that an operator has renamed.
    remove_matching(dir, |name| {
        name != STATE_FILE
            && ["state.", "vectors."]
                .iter()
                .any(|start| name.starts_with(start))
    })
}

fn remove_matching(dir: &Path, is_private: impl Fn(&str) -> bool) -> io::Result<()> {
    if !dir.is_dir() {
        return Ok(());
    }
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if is_private(&entry.file_name().to_string_lossy()) {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path)?,
        Ok(_) => fs::remove_file(path)?,
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            return Ok(());
        }
        Err(error) => return Err(error),
    }
    kgents_atomic_file::sync_parent(path)
}
