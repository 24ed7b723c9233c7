//! Errors of backups, restores and transfers.

use std::io;
use std::path::{Path, PathBuf};

/// A backup, restore, import or export failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {action} `{}`: {cause}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// The folder holds no mesh.
    #[error(
        "`{}` is not the data folder of a mesh; choose another with --data", .0.display()
    )]
    NotADataFolder(PathBuf),
    /// The output file is inside the data folder, so the next backup would include it.
    #[error("`{}` is inside the data folder; write the backup elsewhere", .0.display())]
    InsideDataFolder(PathBuf),
    /// The running mesh did not copy its databases.
    #[error("the running mesh did not copy its databases: {0}")]
    Snapshot(String),
    /// The archive fails a check.
    #[error("the archive is not a complete kgents backup: {0}; use another copy")]
    Damaged(String),
    /// A later release wrote the archive.
    #[error("the backup is from kgents {0}, which is newer; restore it with that version")]
    Newer(String),
    /// The data folder is locked.
    #[error(
        "a mesh, backup or restore is running on `{}`; stop it first", .0.display()
    )]
    InUse(PathBuf),
    /// A restore was killed while it moved files.
    #[error(
        "a restore of `{}` was interrupted; start the mesh, which completes it", .0.display()
    )]
    Interrupted(PathBuf),
    /// A restore into an empty folder is still reading its backup, or was killed before it had.
    #[error(
        "a restore of `{0}` has not finished, so it holds no mesh; repeat `kgents restore`, or delete `{0}/.restore` to start a new mesh"
    )]
    NotRestored(PathBuf),
    /// The folder is linked to a database, so it has no state to replace.
    #[error("the state of `{}` is in a database", .0.display())]
    InDatabase(PathBuf),
    /// The database cannot be used.
    #[error(transparent)]
    State(#[from] kgents_storage_backend::Error),
    /// The audit trail cannot be read or written.
    #[error(transparent)]
    Trail(#[from] kgents_audit::Error),
    /// The audit trail does not verify.
    #[error("the audit trail in {place} is damaged at record {index}: {why}")]
    TrailDamaged {
        /// Where the trail is.
        place: String,
        /// The first bad record.
        index: u64,
        /// A description of the damage.
        why: String,
    },
    /// This part of the copy is not the same as in the source.
    #[error("{0} differs between the source and the copy")]
    Differs(String),
    /// An entry of the data folder cannot be moved to a database.
    #[error("cannot import `{}`: {why}", path.display())]
    Unsupported {
        /// The entry.
        path: PathBuf,
        /// The reason.
        why: &'static str,
    },
    /// The target of an import has a mesh, or has had one.
    #[error("the database {0} is not empty")]
    Occupied(String),
    /// The source of an import already uses a database.
    #[error("the mesh of `{}` is already in a database", .0.display())]
    AlreadyImported(PathBuf),
    /// The target of an export has this file.
    #[error("the data folder is not empty: it has `{}`", .0.display())]
    HasState(PathBuf),
    /// An export names no database, and the folder is linked to none.
    #[error("the data folder `{}` uses no database", .0.display())]
    NotLinked(PathBuf),
    /// The folder is linked to this database, and not to the given one.
    #[error("the data folder uses another database, {0}")]
    OtherDatabase(String),
    /// Another process holds the lease of this database.
    #[error("a replica, import or export is running on {0}")]
    Led(String),
    /// Another kind of transfer of this folder was interrupted.
    #[error("a transfer of `{}` was interrupted; run `{command}` again", data_dir.display())]
    Unfinished {
        /// The data folder.
        data_dir: PathBuf,
        /// The command that completes it.
        command: &'static str,
    },
}

impl Error {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Io { .. } => "BACKUP_IO",
            Self::NotADataFolder(_) => "NOT_A_DATA_FOLDER",
            Self::InsideDataFolder(_) => "BACKUP_INSIDE_DATA_FOLDER",
            Self::Snapshot(_) => "SNAPSHOT_FAILED",
            Self::Damaged(_) => "BACKUP_DAMAGED",
            Self::Newer(_) => "BACKUP_NEWER",
            Self::InUse(_) | Self::Led(_) => "ALREADY_RUNNING",
            Self::Interrupted(_) | Self::NotRestored(_) => "RESTORE_INTERRUPTED",
            Self::InDatabase(_) | Self::AlreadyImported(_) => "STATE_IN_DATABASE",
            Self::State(error) => error.code(),
            Self::Trail(_) => "STATE_TRAIL_FAILED",
            Self::TrailDamaged { .. } => "STATE_TRAIL_DAMAGED",
            Self::Differs(_) => "STATE_DIFFERS",
            Self::Unsupported { .. } => "STATE_UNSUPPORTED",
            Self::Occupied(_) => "STATE_NOT_EMPTY",
            Self::HasState(_) => "STATE_IN_FOLDER",
            Self::NotLinked(_) => "USAGE",
            Self::OtherDatabase(_) => "STATE_OTHER_DATABASE",
            Self::Unfinished { .. } => "STATE_UNFINISHED",
        }
    }

    /// Returns the fix, unless the message has it.
    pub const fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::InDatabase(_) => {
                "stop all replicas, run `kgents state export`, restore, and `kgents state import` \
                 into a new database; if the database is lost, restore to a new folder with --data"
            }
            Self::State(error) => error.hint(),
            Self::Trail(_) => "correct the cause, and repeat the command",
            Self::TrailDamaged { .. } => kgents_audit::repair::HINT,
            Self::Differs(_) => "stop all commands that use the mesh, and repeat this one",
            Self::Unsupported { .. } => {
                "move it out of the data folder; if a later version of kgents wrote it, use that version"
            }
            Self::Occupied(_) => "create a new database, and import into that",
            Self::AlreadyImported(_) => {
                "start it with `kgents up`; to change the database, run `kgents state export` first"
            }
            Self::HasState(_) => "choose a new folder with --data",
            Self::NotLinked(_) => "pass --state URL and --state-key FILE",
            Self::OtherDatabase(_) => {
                "pass its URL with --state, or choose another folder with --data"
            }
            Self::Led(_) => "stop all replicas, or wait for the other command",
            Self::Io { .. }
            | Self::NotADataFolder(_)
            | Self::InsideDataFolder(_)
            | Self::Snapshot(_)
            | Self::Damaged(_)
            | Self::Newer(_)
            | Self::InUse(_)
            | Self::Interrupted(_)
            | Self::NotRestored(_)
            | Self::Unfinished { .. } => return None,
        })
    }
}

/// Returns a function that adds the operation and path to an I/O error.
pub(crate) fn cannot(action: &'static str, path: &Path) -> impl Fn(io::Error) -> Error + use<> {
    let path = path.to_owned();
    move |cause| Error::Io {
        action,
        path: path.clone(),
        cause,
    }
}

/// Treats a missing file as `None`: a running mesh may remove one at any time.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
