//! Audit log errors, and what each means for the caller.

use std::io;
use std::sync::Arc;

/// A disk operation that did not succeed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot {operation} `{file}`")]
pub struct Failure {
    /// The operation: `write`, `sync`, `create`, `read`…
    pub operation: &'static str,
    /// The file, relative to the log's folder.
    pub file: String,
    /// The I/O error, shared because all records of a group fail together.
    #[source]
    pub source: Arc<io::Error>,
}

/// The operation name that marks a segment as moved, replaced or truncated.
const FIND: &str = "find";

impl Failure {
    /// Reports that `file` no longer is the segment that the writer has open.
    pub(crate) fn displaced(file: &str, why: io::Error) -> Self {
        Self::new(FIND, file, why)
    }

    /// Returns whether the file was removed, replaced or truncated while in use.
    #[must_use]
    pub fn is_displaced(&self) -> bool {
        self.operation == FIND
    }

    /// Reports that `operation` failed on `file`.
    #[must_use]
    pub fn new(operation: &'static str, file: &str, source: io::Error) -> Self {
        Self {
            operation,
            file: file.to_owned(),
            source: Arc::new(source),
        }
    }

    /// Whether the storage has found that the bytes were altered. A database authenticates them.
    #[must_use]
    pub fn is_altered(&self) -> bool {
        self.source.kind() == io::ErrorKind::InvalidData
    }

    /// Whether the cause is missing space or an exhausted quota.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }
}

/// The location and description of corruption in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Index of the first record concerned, counted from 0 over the whole log.
    pub index: u64,
    /// Name of the event there, if it can still be read.
    pub event: Option<String>,
    /// The file, relative to the log's folder.
    pub file: String,
    /// Bytes from the start of the file.
    pub offset: u64,
    /// A description of the damage.
    pub why: String,
}

/// An audit log operation failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A setting cannot be used.
    #[error("audit setting `{field}` {why}")]
    Config {
        /// The setting's name.
        field: &'static str,
        /// The problem, and the accepted values.
        why: String,
    },
    /// Another process has this log open for writing.
    #[error("the audit log in `{dir}` is open in another process; stop it first")]
    Locked {
        /// The log's folder.
        dir: String,
    },
    /// The folder holds no log.
    #[error("no audit log in `{dir}`: `{file}` is missing")]
    Absent {
        /// The log's folder.
        dir: String,
        /// The file that every log has.
        file: &'static str,
    },
    /// A key file cannot be read, created or trusted.
    #[error("audit key `{file}` {why}")]
    Key {
        /// The key's file.
        file: String,
        /// The problem, and how to fix it.
        why: String,
    },
    /// The log was signed with a different key than the current one.
    #[error(
        "the audit log was signed by `{found}`, but the current key is `{expected}`; restore \
         the key, or use a new audit directory"
    )]
    KeyChanged {
        /// The verifier key stored with the log.
        found: String,
        /// The verifier key of the current signer.
        expected: String,
    },
    /// A record is invalid.
    #[error("audit record field `{field}` {why}")]
    Record {
        /// The field's path.
        field: &'static str,
        /// The problem, and the accepted values.
        why: String,
    },
    /// The write buffer is full; retry later.
    #[error("audit write buffer is full ({buffered_bytes} bytes, limit {limit_bytes})")]
    Full {
        /// Bytes currently buffered.
        buffered_bytes: usize,
        /// The limit (`Config::buffer_bytes`).
        limit_bytes: usize,
    },
    /// The disk is full, and the record was not written. Writes resume once there is space.
    #[error("the audit log's disk is full; free some space")]
    DiskFull(#[source] Failure),
    /// An I/O error occurred, and the record was not written. Earlier records stay durable, and
    /// the log continues in a new segment once the disk recovers.
    #[error("audit log I/O failed")]
    DiskFailed(#[source] Failure),
    /// The active segment was removed or replaced, so the record was not written. Writes resume
    /// once the file is restored.
    #[error(
        "the audit log was removed or replaced while in use; restore its directory, or restart \
         the mesh"
    )]
    Displaced(#[source] Failure),
    /// The log was modified or damaged. Only a [`repair`](crate::repair) changes it.
    #[error("`{}` is damaged at byte {} (record {}): {}", .0.file, .0.offset, .0.index, .0.why)]
    Corrupt(Box<Damage>),
    /// The log was closed.
    #[error("the audit log is closed")]
    Closed,
}

impl Error {
    /// Whether the database with the trail cannot be reached, so that a retry may succeed.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::DiskFailed(failure) if failure.source.kind() == io::ErrorKind::NotConnected)
    }

    /// Whether the log's files are damaged or incomplete.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt(_) | Self::Absent { .. } => true,
            Self::DiskFailed(failure) => failure.is_altered(),
            _ => false,
        }
    }

    /// The stable name of this failure, for wire, metrics and logs.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Config { .. } => "audit-config",
            Self::Locked { .. } => "audit-locked",
            Self::Absent { .. } => "audit-absent",
            Self::Key { .. } => "audit-key",
            Self::KeyChanged { .. } => "audit-key-changed",
            Self::Record { .. } => "audit-record",
            Self::Full { .. } => "audit-buffer-full",
            Self::DiskFull(_) => "audit-disk-full",
            Self::DiskFailed(_) => "audit-disk-failed",
            Self::Displaced(_) => "audit-displaced",
            Self::Corrupt(_) => "audit-corrupt",
            Self::Closed => "audit-closed",
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        if failure.is_full() {
            Self::DiskFull(failure)
        } else if failure.is_displaced() {
            Self::Displaced(failure)
        } else {
            Self::DiskFailed(failure)
        }
    }
}

impl From<Damage> for Error {
    fn from(damage: Damage) -> Self {
        Self::Corrupt(Box::new(damage))
    }
}
