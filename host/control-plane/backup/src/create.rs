//! Writes a backup: chooses the files, and reads them in an order that is consistent while the mesh
//! writes.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use kgents_audit::disk::{DiskFile, FileStat};
use kgents_audit::repair::FileReader;
use kgents_audit::segment::{Part, parse_name};
use kgents_audit::{Disk, Keyring, SegmentFile};
use kgents_config::paths::STATE_FILE;
use kgents_config::run::{LOCK_FILE, RUN_FILE};
use kgents_storage_backend::State;
use kgents_storage_backend::postgres::Database;

use crate::archive::{Contents, Damaged, Header, Writer, is_state};
use crate::damage::{self, TABLE_FILES};
use crate::error::{Error, cannot, if_present};
use crate::mesh_folder::{self, Collected};
use crate::{snapshots, swap, transfer};

const AUDIT: &str = "audit";
/// Folders with keys. They are read after the audit trail, so that every event's key is included.
const KEYS: [&str; 2] = ["identity", "subjects"];
/// Files that are not backed up: caches, state that only the running process needs, and approvals
/// and users' tokens, which a restore would make usable again.
const LEFT_OUT: [&str; 7] = [
    "vectors.redb",
    "classifier",
    "report.cache",
    "stats",
    RUN_FILE,
    "approvals",
    "connections",
];

/// The error number of a failed read, on Linux and macOS.
const EIO: i32 = 5;
/// Keeps the header within its size limit.
const LEFT_OUT_BYTES_MAX: usize = 8 * 1024;

/// The mesh to back up.
#[derive(Clone, Copy)]
pub struct Backup<'a> {
    /// Its data folder, which may use a database.
    pub data_dir: &'a Path,
    /// Its mesh folder, absolute; `None` for that of its last start.
    pub mesh_dir: Option<&'a Path>,
    /// The time, in milliseconds since the epoch.
    pub now_ms: u64,
}

/// Writes an archive to `file`, atomically and readable only by its owner. Returns the file too: an
/// archive with [damage](Contents::damaged) replaces no earlier one, and goes to `FILE.damaged` instead.
///
/// # Errors
/// As [`back_up`], and if `file` is in the data folder. An existing file is then unchanged.
pub fn back_up_to_file(backup: Backup<'_>, file: &Path) -> Result<(Contents, PathBuf), Error> {
    let data_dir = backup.data_dir;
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
    let contents = back_up(backup, temporary.as_file())?;
    temporary.as_file().sync_all().map_err(&failed)?;
    let file = if !contents.damaged.is_empty() && file.exists() {
        file.with_added_extension("damaged")
    } else {
        file
    };
    temporary
        .persist(&file)
        .map_err(|persist| failed(persist.error))?;
    kgents_atomic_file::sync_parent(&file).map_err(&failed)?;
    Ok((contents, file))
}

/// Streams an archive of a mesh. A stopped mesh without a database cannot start until this returns.
/// Damaged files are archived as they are, and listed in [`Contents::damaged`].
///
/// # Errors
/// If no mesh has run on the folder, its state cannot be read, or `output` fails.
pub fn back_up(backup: Backup<'_>, output: impl Write) -> Result<Contents, Error> {
    let data_dir = backup.data_dir;
    let state = State::of(backup.data_dir)?;
    let lock = File::open(data_dir.join(LOCK_FILE)).ok();
    let lock = lock.filter(|_| state.database().is_none());
    let is_running = match lock.as_ref().map(File::try_lock_shared) {
        Some(Err(TryLockError::Error(cause))) => return Err(cannot("lock", data_dir)(cause)),
        locked => matches!(locked, Some(Err(TryLockError::WouldBlock))),
    };
    swap::check_not_interrupted(data_dir)?;
    if state.database().is_none() && !data_dir.join(STATE_FILE).exists() {
        return Err(Error::NotADataFolder(data_dir.to_owned()));
    }
    let snapshot = is_running.then(|| snapshots::request(data_dir));
    let snapshot = snapshot.transpose()?;
    let audit_keys = || Keyring::read(&*state.trail()).ok();
    let keys_before = audit_keys();
    let mut writer = begin(backup, &state, BufWriter::new(output))?;
    if let Some(database) = state.database() {
        add_database(&mut writer, data_dir, database)?;
    } else {
        for name in list(data_dir)? {
            if is_archived_first(&name.to_string_lossy()) {
                let copy = snapshot.as_ref().map(|snapshot| snapshot.folder.path());
                let root = copy.filter(|copy| copy.join(&name).exists());
                add_tree(&mut writer, root.unwrap_or(data_dir), &name)?;
            }
        }
        let tables = snapshot.as_ref().map_or(data_dir, |it| it.folder.path());
        for name in TABLE_FILES {
            let found = damage::in_tables(tables, name, data_dir);
            let unchecked = |error| Some(Damaged::new(name, format!("cannot check it: {error}")));
            writer.note(found.unwrap_or_else(unchecked));
        }
        drop(snapshot);
        add_trail(&mut writer, &*state.trail())?;
        for name in KEYS {
            add_tree(&mut writer, data_dir, Path::new(name))?;
        }
    }
    // The archived trail and its keys could then be from different sides of the rotation.
    if audit_keys() != keys_before {
        let why = "the audit key was rotated meanwhile; repeat the backup";
        return Err(cannot("archive", data_dir)(io::Error::other(why)));
    }
    // Last, so that this finds all the damage that was copied.
    let paths = match state.database() {
        Some(database) => database.document_paths(),
        None => damage::document_paths(data_dir),
    };
    let paths = paths.map_err(cannot("list", data_dir))?;
    writer.note(damage::in_documents(&state.documents(), &paths));
    writer.note(damage::in_log(&state.documents(), &*state.trail()));
    writer.finish().map_err(cannot("archive", data_dir))
}

/// Writes the header and the mesh folder.
fn begin<W: Write>(backup: Backup<'_>, state: &State, output: W) -> Result<Writer<W>, Error> {
    let given = backup.mesh_dir.map(Path::to_owned);
    let dir = given.or_else(|| mesh_folder::last_mesh_folder(backup.data_dir));
    let stored = state.database().map(transfer::stored_configuration);
    let collected = Collected::read(dir.as_deref(), stored.transpose()?.flatten().as_ref());
    let mut header = Header::new(backup.now_ms);
    let mut bytes = 0;
    header.mesh_dir = dir.map(|dir| dir.display().to_string());
    for name in collected.left_out {
        bytes += name.len();
        if bytes > LEFT_OUT_BYTES_MAX {
            header.left_out.push("and more".to_owned());
            break;
        }
        header.left_out.push(name);
    }
    Writer::new(output, header, &collected.files).map_err(cannot("archive", backup.data_dir))
}

/// Whether an entry at the top of the data folder is archived, and before the audit trail.
fn is_archived_first(name: &str) -> bool {
    is_state(name) && !LEFT_OUT.contains(&name) && name != AUDIT && !KEYS.contains(&name)
}

/// Adds the state in a database, with the layout of a data folder. The leader may go on writing.
fn add_database(
    writer: &mut Writer<impl Write>,
    data_dir: &Path,
    database: &Database,
) -> Result<(), Error> {
    let copy = tempfile::tempdir_in(data_dir).map_err(cannot("write to", data_dir))?;
    let failed = cannot("archive", Path::new(database.place()));
    match transfer::copy_live_tables(database, copy.path()) {
        Err(Error::State(kgents_storage_backend::Error::Database(error)))
            if is_unreadable(&error) =>
        {
            add_unreadable(writer, STATE_FILE, &error).map_err(&failed)?;
        }
        copied => {
            copied?;
            for name in list(copy.path())? {
                add_tree(writer, copy.path(), &name)?;
            }
        }
    }
    drop(copy);
    add_documents(writer, database, is_archived_first).map_err(&failed)?;
    add_trail(writer, &*database.trail())?;
    add_documents(writer, database, |top| KEYS.contains(&top)).map_err(failed)
}

fn add_documents(
    writer: &mut Writer<impl Write>,
    database: &Database,
    is_wanted: fn(&str) -> bool,
) -> io::Result<()> {
    for path in database.document_paths()? {
        if !path.split('/').next().is_some_and(is_wanted) {
            continue;
        }
        match database.documents().read(&path) {
            Ok(Some(bytes)) => writer.add(Path::new(&path), &*bytes, bytes.len() as u64)?,
            Ok(None) => {}
            Err(error) if is_unreadable(&error) => add_unreadable(writer, &path, &error)?,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Adds an empty file in place of an unreadable one, so that a restore sees the damage too.
fn add_unreadable(writer: &mut Writer<impl Write>, path: &str, why: &io::Error) -> io::Result<()> {
    writer.note([Damaged::new(path, why)]);
    writer.add(Path::new(path), io::empty(), 0)
}

/// Lists a folder without locks and temporary files.
fn list(dir: &Path) -> Result<BTreeSet<PathBuf>, Error> {
    let mut names = BTreeSet::new();
    let entries = if_present(fs::read_dir(dir)).map_err(cannot("list", dir))?;
    for entry in entries.into_iter().flatten() {
        let name = entry.map_err(cannot("list", dir))?.file_name();
        if !is_temporary(&name.to_string_lossy()) {
            names.insert(name.into());
        }
    }
    Ok(names)
}

fn is_temporary(name: &str) -> bool {
    name.starts_with(".tmp") || name.ends_with(".new") || [LOCK_FILE, "state.copy"].contains(&name)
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
fn add_trail(writer: &mut Writer<impl Write>, disk: &dyn Disk) -> Result<(), Error> {
    let mut add_all = || -> io::Result<()> {
        let segments = measure_segments(disk)?;
        let mut add = |name: &str, file: &dyn DiskFile, bytes: u64| {
            let path = format!("{AUDIT}/{name}");
            let mut reader = FileReader::new(file, bytes, is_unreadable);
            let added = writer.add(Path::new(&path), &mut reader, bytes);
            writer.note(reader.skipped.map(|why| Damaged::new(&path, why)));
            added
        };
        for (name, measured) in segments {
            let (file, bytes) = match open_measured(disk, &name, measured) {
                Err(error) if is_unreadable(&error) => (disk.open(&name)?, measured.length),
                opened => opened?,
            };
            add(&name, &*file, bytes)?;
        }
        for name in trail_names(disk)?.iter().filter(|it| part(it).is_none()) {
            let file = disk.open(name)?;
            add(name, &*file, file.length()?)?;
        }
        Ok(())
    };
    add_all().map_err(cannot("archive", Path::new(&disk.place())))
}

/// Opens a segment's file in the form in which it was measured, and returns the length to archive.
/// The mesh may compress or empty a segment at any time.
fn open_measured<'a>(
    disk: &'a dyn Disk,
    name: &str,
    measured: FileStat,
) -> io::Result<(Box<dyn DiskFile + 'a>, u64)> {
    if part(name) != Some(Part::Log) {
        let file = disk.open(name)?;
        let bytes = measured.length.min(file.length()?);
        return Ok((file, bytes));
    }
    let plain = SegmentFile::open(disk, name)?;
    let is_replaced = plain.id()? != measured.file;
    let (file, limit): (Box<dyn DiskFile>, u64) = match (plain.is_compressed(), is_replaced) {
        (true, false) => (disk.open(name)?, u64::MAX),
        // It has expired, and only its header is left.
        (false, true) => (Box::new(plain), u64::MAX),
        // It was measured as a plain file, possibly while it was still growing.
        (false, false) | (true, true) => (Box::new(plain), measured.length),
    };
    let bytes = limit.min(file.length()?);
    Ok((file, bytes))
}

/// Whether a read failed because of an altered row or a bad sector.
fn is_unreadable(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || error.raw_os_error() == Some(EIO)
}

fn trail_names(disk: &dyn Disk) -> io::Result<BTreeSet<String>> {
    let names = if_present(disk.list())?.into_iter().flatten();
    Ok(names.filter(|name| !is_temporary(name)).collect())
}

/// Returns the segment files with their lengths. Heads and leaf hashes are measured before the
/// records, so that they never refer to a record that is missing from the backup.
fn measure_segments(disk: &dyn Disk) -> io::Result<Vec<(String, FileStat)>> {
    loop {
        let names = trail_names(disk)?;
        let mut lengths = Vec::new();
        for wanted in [Part::Heads, Part::Leaves, Part::Log] {
            for name in names.iter().filter(|name| part(name) == Some(wanted)) {
                lengths.push((name.clone(), disk.find(name)?));
            }
        }
        // Otherwise a new segment was created in the meantime.
        if trail_names(disk)? == names {
            return Ok(lengths);
        }
    }
}

fn part(name: &str) -> Option<Part> {
    parse_name(name).map(|(_, part)| part)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::sync::Arc;

    use kgents_audit::segment::file_name;
    use kgents_audit::{Config, FsDisk, Intent, Keys, Log, Record};

    use super::*;

    async fn append(log: &Log) {
        let position = log.append(Record::Intent(Intent {
            event: "evt-1".into(),
            timestamp_ms: 1,
            svid: "spiffe://eu.example/users/alice".into(),
            action: "INVOKE".into(),
            target: "parrot".into(),
            trace_id: None,
            details: None,
            carried: None,
        }));
        log.durable(position.unwrap()).await.unwrap();
    }

    #[tokio::test]
    async fn a_segment_that_is_replaced_during_a_backup_is_archived_in_one_form() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(FsDisk::open(dir.path()).unwrap());
        let config = Config::new("eu", Arc::new(|| 1));
        let (log, _) = Log::open(disk, config, Keys::from_secrets([1; 32], &[2; 32])).unwrap();
        let name = file_name(0, Part::Log);
        let stored = || fs::read(dir.path().join(&name)).unwrap();
        let archived = |measured| {
            let (file, length) = open_measured(log.disk(), &name, measured).unwrap();
            let mut bytes = Vec::new();
            let mut reader = FileReader::new(&*file, length, is_unreadable);
            reader.read_to_end(&mut bytes).unwrap();
            bytes
        };
        append(&log).await;
        let growing = log.disk().find(&name).unwrap();
        let prefix = stored();
        // An open file keeps its identity from being reused.
        let _held = log.disk().open(&name).unwrap();
        append(&log).await;
        assert_eq!(archived(growing), prefix);
        log.seal();
        append(&log).await;
        log.compress(0, u64::MAX).unwrap().unwrap();
        assert_eq!(archived(growing), prefix);
        let compressed = log.disk().find(&name).unwrap();
        assert_eq!(archived(compressed), stored());
        log.expire_before(2).unwrap();
        assert_eq!(archived(compressed), stored());
    }
}
