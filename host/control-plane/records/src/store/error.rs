//! Failures of the store, and how to recover from a damaged file.

use std::path::PathBuf;

/// The store failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A database operation failed.
    #[error("the state store failed")]
    Database(#[source] Box<redb::Error>),
    /// The file is corrupt.
    #[error("`{}` is damaged: {why}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The stored data is corrupt.
    #[error("the state store has an unreadable value under `{key}`")]
    Unreadable {
        /// The key of the value.
        key: String,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Database(_) => "store-failed",
            Self::Damaged { .. } => "store-damaged",
            Self::Unreadable { .. } => "store-unreadable",
        }
    }

    /// Converts the error for [`Tables`](kgents_storage_api::Tables), whose users convert it back.
    pub(super) fn into_io(self) -> std::io::Error {
        match self {
            Self::Database(error) => match *error {
                redb::Error::Io(error) => error,
                error => std::io::Error::other(error),
            },
            error => std::io::Error::other(error),
        }
    }

    /// Whether the store failed only because the file is already open.
    pub fn is_in_use(&self) -> bool {
        match self {
            Self::Database(error) => matches!(**error, redb::Error::DatabaseAlreadyOpen),
            Self::Damaged { .. } | Self::Unreadable { .. } => false,
        }
    }

    /// Returns recovery instructions for a corrupt file; `None` for other errors.
    pub fn recovery_hint(&self) -> Option<String> {
        let Self::Damaged { path, .. } = self else {
            return None;
        };
        let shown = path.display();
        Some(format!(
            "restore it from a backup, or start a new one: mv {shown} {shown}.damaged (the \
             ledger and task owners are rebuilt from the audit trail; you lose agents added at \
             run time, routing feedback, reflex state, push notification configs and \
             pheromones)"
        ))
    }
}

impl<E: Into<redb::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Database(Box::new(error.into()))
    }
}
