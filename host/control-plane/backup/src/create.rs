//! Writes a backup: chooses the files, and reads them in an order that is consistent while the mesh
//! writes.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use kgents_audit::segment::{Part, parse_name};
use kgents_config::run::{LOCK_FILE, RUN_FILE};

use crate::archive::{Contents, Writer, is_state};
use crate::error::{Error, cannot};
use crate::{snapshots, swap};

const AUDIT: &str = "audit";
/// Folders with keys. They are read after the audit trail, so that every event's key is included.
const KEYS: [&str; 2] = ["identity", "subjects"];
/// Files that are not backed up: caches, state that only the running process needs, and approvals
/// and users' tokens, which a restore would make usable again.
const LEFT_OUT: [&str; 5] = [
    "vectors.redb",
    "report.cache",
    RUN_FILE,
    "approvals",
    "connections",
];

/// Writes an archive to `file`, atomically and readable only by its owner.
///
/// # Errors
/// As [`back_up`], and if `file` is in the data folder. An existing file is then unchanged.
pub fn back_up_to_file(data_dir: &Path, file: &Path, now_ms: u64) -> Result<Contents, Error> {
    let failed = cannot("write", file);
    let file = std::path::absolute(file).map_err(&failed)?;
    let parent = file.parent().unwrap_or(&file);
    let parent = parent.canonicalize().map_err(&failed)?;
    if data_dir
        .canonicalize()
        .is_ok_and(|data| parent.starts_with(data))
    {
        return Err(Error::InsideDataFolder(file));
    }
    // Renaming would replace a device or a pipe, rather than write to it.
    if file.metadata().is_ok_and(|found| !found.is_file()) {
        let why = "it is not a regular file; use `-` for standard output";
        return Err(failed(io::Error::other(why)));
    }
    let temporary = tempfile::NamedTempFile::new_in(parent).map_err(&failed)?;
    let contents = back_up(data_dir, temporary.as_file(), now_ms)?;
    temporary.as_file().sync_all().map_err(&failed)?;
    temporary
        .persist(&file)
        .map_err(|persist| failed(persist.error))?;
    kgents_atomic_file::sync_parent(&file).map_err(&failed)?;
    Ok(contents)
}

/// Streams an archive of the data folder. A stopped mesh cannot start until this returns.
///
/// # Errors
/// If no mesh has run on the folder, a file cannot be read, or `output` fails.
pub fn back_up(data_dir: &Path, output: impl Write, now_ms: u64) -> Result<Contents, Error> {
    let lock = File::open(data_dir.join(LOCK_FILE)).ok();
    let is_running = match lock.as_ref().map(File::try_lock_shared) {
        Some(Err(TryLockError::Error(cause))) => return Err(cannot("lock", data_dir)(cause)),
        locked => matches!(locked, Some(Err(TryLockError::WouldBlock))),
    };
    require_own_state(data_dir)?;
    if swap::is_interrupted(data_dir) {
        return Err(Error::Interrupted(data_dir.to_owned()));
    }
    if !data_dir.join("state.redb").exists() {
        return Err(Error::NotADataFolder(data_dir.to_owned()));
    }
    let snapshot = is_running.then(|| snapshots::request(data_dir));
    let snapshot = snapshot.transpose()?;
    let failed = cannot("archive", data_dir);
    let mut writer = Writer::new(BufWriter::new(output), now_ms).map_err(&failed)?;
    for name in list(data_dir)? {
        let text = name.to_string_lossy();
        let is_archived_last = text == AUDIT || KEYS.contains(&&*text);
        if !is_state(&text) || LEFT_OUT.contains(&&*text) || is_archived_last {
            continue;
        }
        let copy = snapshot.as_ref().map(|snapshot| snapshot.folder.path());
        let root = copy.filter(|copy| copy.join(&name).exists());
        add_tree(&mut writer, root.unwrap_or(data_dir), &name)?;
    }
    drop(snapshot);
    add_trail(&mut writer, data_dir)?;
    for name in KEYS {
        add_tree(&mut writer, data_dir, Path::new(name))?;
    }
    writer.finish().map_err(failed)
}

/// Refuses a folder that is linked to a database, since it holds only caches.
pub(crate) fn require_own_state(data_dir: &Path) -> Result<(), Error> {
    match data_dir.join(kgents_storage_backend::LINK_FILE).exists() {
        true => Err(Error::InDatabase(data_dir.to_owned())),
        false => Ok(()),
    }
}

/// Lists a folder without locks and temporary files.
fn list(dir: &Path) -> Result<BTreeSet<PathBuf>, Error> {
    let mut names = BTreeSet::new();
    let entries = if_present(fs::read_dir(dir)).map_err(cannot("list", dir))?;
    for entry in entries.into_iter().flatten() {
        let name = entry.map_err(cannot("list", dir))?.file_name();
        let text = name.to_string_lossy();
        let is_temporary =
            text.starts_with(".tmp") || text.ends_with(".new") || text == "state.copy";
        if !is_temporary && text != LOCK_FILE {
            names.insert(name.into());
        }
    }
    Ok(names)
}

/// Adds a file or folder. The mesh replaces these files by renaming, or appends to them.
fn add_tree(writer: &mut Writer<impl Write>, root: &Path, name: &Path) -> Result<(), Error> {
    let path = root.join(name);
    let failed = cannot("archive", &path);
    let Some(found) = if_present(path.metadata()).map_err(&failed)? else {
        return Ok(());
    };
    if found.is_dir() {
        for child in list(&path)? {
            add_tree(writer, root, &name.join(child))?;
        }
    } else if found.is_file()
        && let Some(file) = if_present(File::open(&path)).map_err(&failed)?
    {
        let bytes = file.metadata().map_err(&failed)?.len();
        writer.add(name, file, bytes).map_err(failed)?;
    }
    Ok(())
}

/// Adds the audit trail at its current length. The retention note is read last, because retention
/// writes it before emptying a segment.
fn add_trail(writer: &mut Writer<impl Write>, data_dir: &Path) -> Result<(), Error> {
    let dir = data_dir.join(AUDIT);
    for (name, measured) in measure_segments(&dir)? {
        let path = dir.join(&name);
        let add = |file: File| {
            let bytes = measured.min(file.metadata()?.len());
            writer.add(&Path::new(AUDIT).join(name), file, bytes)
        };
        let added = File::open(&path).and_then(add);
        added.map_err(cannot("archive", &path))?;
    }
    for name in list(&dir)?.iter().filter(|name| part(name).is_none()) {
        add_tree(writer, data_dir, &Path::new(AUDIT).join(name))?;
    }
    Ok(())
}

/// Returns the segment files with their lengths. Heads and leaf hashes are measured before the
/// records, so that they never refer to a record that is missing from the backup.
fn measure_segments(dir: &Path) -> Result<Vec<(PathBuf, u64)>, Error> {
    loop {
        let (names, mut lengths) = (list(dir)?, Vec::new());
        for wanted in [Part::Heads, Part::Leaves, Part::Log] {
            for name in names.iter().filter(|name| part(name) == Some(wanted)) {
                let found = dir.join(name).metadata().map_err(cannot("read", dir))?;
                lengths.push((name.clone(), found.len()));
            }
        }
        // Otherwise a new segment was created in the meantime.
        if list(dir)? == names {
            return Ok(lengths);
        }
    }
}

fn part(name: &Path) -> Option<Part> {
    parse_name(name.to_str()?).map(|(_, part)| part)
}

/// Treats a missing file as `None`: a running mesh may remove one at any time.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
