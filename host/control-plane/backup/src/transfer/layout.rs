//! Classifies and moves the entries of a data folder.

use std::fs;
use std::io;
use std::path::Path;

use kgents_config::paths::STATE_FILE;
use kgents_config::run::{LISTEN_ERROR_FILE, RUN_FILE};
use kgents_storage_backend::LINK_FILE;

use crate::archive::{create_private_dir, is_state};
use crate::error::{Error, cannot, if_present};
use crate::swap;

pub(super) const AUDIT: &str = "audit";
pub(crate) const RESOURCES_FILE: &str = "resources.redb";
/// Holds the old state until the database is active.
pub(super) const IMPORTED: &str = ".import";
/// Holds an export until the database has given up the mesh.
pub(super) const STAGING: &str = ".export";
/// These hold the entries of a complete export that are not in place yet.
pub(super) const ENTERING_MESH: &str = ".export-mesh";
pub(super) const ENTERING_COPY: &str = ".export-copy";

/// The entries that stay on their machine, besides those that [`is_state`] excludes.
const CACHES: [&str; 11] = [
    RUN_FILE,
    LISTEN_ERROR_FILE,
    LINK_FILE,
    "vectors.redb",
    "report.cache",
    "history",
    REFLEXES,
    "pods.json",
    "gateway.token",
    "apps",
    "controller",
];
const REFLEXES: &str = "reflexes";
/// The state inside that cache.
const REFLEX_STATE: [&str; 3] = [COMPONENTS, "reflexes/elsewhere", "reflexes/in-force.json"];
/// It also holds machine code, which must not reach another machine.
const COMPONENTS: &str = "reflexes/deployed";
/// Locks, and what an interrupted write of a redb file leaves.
const TEMPORARY: [&str; 6] = [
    "identity/lock",
    "audit/lock",
    "state.new",
    "state.copy",
    "resources.new",
    "vectors.new",
];
/// A document is written in one statement. No file of a mesh is near this size.
const DOCUMENT_BYTES_MAX: u64 = 64 << 20;

/// The command that completes an interrupted transfer of this folder, if there is one.
pub fn unfinished(data_dir: &Path) -> Option<&'static str> {
    let commands = [
        (IMPORTED, "kgents state import"),
        (ENTERING_MESH, "kgents state export"),
        (ENTERING_COPY, "kgents state export --keep"),
        (STAGING, "kgents state export"),
    ];
    // Work folders hold state only while the folder is linked.
    let is_linked = data_dir.join(LINK_FILE).exists();
    commands
        .into_iter()
        .find(|(name, _)| is_linked && data_dir.join(name).exists())
        .map(|(_, command)| command)
}

/// Fails if one of these work folders belongs to an interrupted transfer.
pub(super) fn refuse_unfinished(data_dir: &Path, names: &[&str]) -> Result<(), Error> {
    let is_found = names.iter().any(|name| data_dir.join(name).exists());
    match unfinished(data_dir).filter(|_| is_found) {
        Some(command) => Err(Error::Unfinished {
            data_dir: data_dir.to_owned(),
            command,
        }),
        None => Ok(()),
    }
}

/// Locks a data folder, completes an interrupted restore, and removes what a transfer left before it
/// linked the folder or after it unlinked it.
pub(super) fn lock(data_dir: &Path) -> Result<fs::File, Error> {
    let lock = swap::lock(data_dir)?;
    swap::finish_restore(data_dir)?;
    if !data_dir.join(LINK_FILE).exists() {
        for path in [IMPORTED, ENTERING_MESH, ENTERING_COPY].map(|name| data_dir.join(name)) {
            if_present(fs::remove_dir(&path)).map_err(cannot("remove", &path))?;
        }
    }
    Ok(lock)
}

/// Makes the folder use its own state.
pub(super) fn unlink(data_dir: &Path) -> Result<(), Error> {
    let path = data_dir.join(LINK_FILE);
    fs::remove_file(&path)
        .and_then(|()| kgents_atomic_file::sync_parent(&path))
        .map_err(cannot("remove", &path))
}

fn is_local(name: &str) -> bool {
    !is_state(name)
        || CACHES.contains(&name)
        // The manual has users move damaged state to such names.
        || name.ends_with(".damaged")
}

/// The paths of the files and folders that hold state, none of which is inside another.
fn state_entries(data_dir: &Path) -> Result<Vec<String>, Error> {
    let mut entries = names(data_dir)?;
    entries.retain(|name| !is_local(name));
    let nested = REFLEX_STATE.into_iter();
    entries.extend(
        nested
            .filter(|path| data_dir.join(path).exists())
            .map(str::to_owned),
    );
    Ok(entries)
}

/// The sorted paths of all files that hold the state of a folder's mesh.
///
/// # Errors
/// If an entry could not be stored in a database.
pub(super) fn state_files(data_dir: &Path) -> Result<Vec<String>, Error> {
    let mut files = Vec::new();
    let mut pending = state_entries(data_dir)?;
    while let Some(relative) = pending.pop() {
        let (folder, name) = relative.rsplit_once('/').unwrap_or(("", relative.as_str()));
        let is_temporary = name.starts_with(".tmp") || TEMPORARY.contains(&relative.as_str());
        // A database keeps no times of use, so these would be outdated after an export.
        let is_last_use = folder == "mcp-sessions" && name.ends_with(".used");
        if is_temporary || is_last_use || (folder == COMPONENTS && !name.ends_with(".wasm")) {
            continue;
        }
        let path = data_dir.join(&relative);
        let found = path.symlink_metadata().map_err(cannot("read", &path))?;
        if found.is_dir() && trail_name(&relative).is_none() {
            pending.extend(
                names(&path)?
                    .iter()
                    .map(|name| format!("{relative}/{name}")),
            );
            continue;
        }
        let unsupported = |why| Err(Error::Unsupported { path, why });
        if !found.is_file() {
            return unsupported("it is not a regular file");
        } else if is_document(&relative) && found.len() > DOCUMENT_BYTES_MAX {
            return unsupported("it is larger than 64 MiB");
        }
        files.push(relative);
    }
    files.sort_unstable();
    Ok(files)
}

/// The name within the audit trail, if the path is in it.
pub(super) fn trail_name(path: &str) -> Option<&str> {
    path.strip_prefix(AUDIT)?.strip_prefix('/')
}

pub(super) fn is_document(path: &str) -> bool {
    trail_name(path).is_none() && ![STATE_FILE, RESOURCES_FILE].contains(&path)
}

/// Moves the state from one folder to another. An interrupted call can be repeated.
pub(super) fn move_state(folders: Folders<'_>) -> Result<(), Error> {
    for name in &state_entries(folders.from)? {
        let from = folders.from.join(name);
        let to = folders.to.join(name);
        // A command may have created the folder for its lock. Any other content fails the rename.
        if TEMPORARY.contains(&format!("{name}/lock").as_str()) {
            let lock = to.join("lock");
            if_present(fs::remove_file(&lock)).map_err(cannot("remove", &lock))?;
        }
        if to.is_file() {
            return Err(cannot("create", &to)(io::ErrorKind::AlreadyExists.into()));
        }
        if REFLEX_STATE.contains(&name.as_str()) {
            let parent = folders.to.join(REFLEXES);
            create_private_dir(&parent)
                .and_then(|()| kgents_atomic_file::sync_parent(&parent))
                .map_err(cannot("create", &parent))?;
        }
        swap::rename(&from, &to).map_err(cannot("create", &to))?;
    }
    // A work folder must end up empty. In a data folder this fails, since caches remain.
    let _ = fs::remove_dir(folders.from.join(REFLEXES));
    Ok(())
}

/// The two ends of a move.
#[derive(Clone, Copy)]
pub(super) struct Folders<'a> {
    pub from: &'a Path,
    pub to: &'a Path,
}

fn names(dir: &Path) -> Result<Vec<String>, Error> {
    let name = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.map_err(cannot("list", dir))?;
        let name = entry.file_name().into_string();
        name.map_err(|_| Error::Unsupported {
            path: entry.path(),
            why: "its name is not UTF-8",
        })
    };
    let entries = fs::read_dir(dir).map_err(cannot("list", dir))?;
    entries.map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(names: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for name in names {
            kgents_atomic_file::write(&dir.path().join(name), name.as_bytes(), 0o600).unwrap();
        }
        dir
    }

    #[test]
    fn every_file_that_is_not_local_is_state() {
        let state = [
            "audit/vkey",
            "mcp-sessions/a",
            "reflexes/deployed/a.wasm",
            "reflexes/elsewhere/a.json",
            "reflexes/in-force.json",
            "sidecars.json",
            "tools/history",
        ];
        let local = [
            "lock",
            ".cache/a",
            "audit/lock",
            "audit.damaged/vkey",
            "history/keys/a",
            "identity/.tmp1234",
            "mcp-sessions/a.used",
            "reflexes/built/a.wasm",
            "reflexes/cache/a.wasm",
            "reflexes/deployed/a.cwasm",
            "sidecars/a/sidecar.json",
        ];
        let dir = folder(&[state.as_slice(), local.as_slice()].concat());
        assert_eq!(state_files(dir.path()).unwrap(), state);
    }

    #[test]
    fn an_entry_that_a_database_cannot_hold_is_refused() {
        let cases: [fn(&Path) -> io::Result<()>; 3] = [
            |dir| std::os::unix::fs::symlink("audit", dir.join("link")),
            |dir| fs::create_dir(dir.join("audit/folder")),
            |dir| fs::File::create(dir.join("large"))?.set_len(DOCUMENT_BYTES_MAX + 1),
        ];
        for add in cases {
            let dir = folder(&["audit/vkey"]);
            add(dir.path()).unwrap();
            let error = state_files(dir.path()).unwrap_err();
            assert_eq!(error.code(), "STATE_UNSUPPORTED");
        }
    }

    #[test]
    fn a_move_leaves_caches_and_replaces_only_locks() {
        let from = folder(&["identity/key", "history/a"]);
        let to = folder(&["identity/lock"]);
        let folders = Folders {
            from: from.path(),
            to: to.path(),
        };
        move_state(folders).unwrap();
        assert_eq!(names(from.path()).unwrap(), ["history"]);
        assert_eq!(state_files(to.path()).unwrap(), ["identity/key"]);

        for name in ["holds.json", "identity/key"] {
            let from = folder(&[name]);
            let to = folder(&[name]);
            let folders = Folders {
                from: from.path(),
                to: to.path(),
            };
            assert!(move_state(folders).is_err(), "{name}");
        }
    }
}
