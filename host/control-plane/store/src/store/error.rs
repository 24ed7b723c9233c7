//! Failures of the store, and how to recover from a damaged file.

use std::path::PathBuf;

/// The store failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database did.
    #[error("the state store failed")]
    Database(#[source] Box<redb::Error>),
    /// The file is not as it was written.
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
        /// Where.
        key: String,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Database(_) => "store-failed",
            Self::Damaged { .. } => "store-damaged",
            Self::Unreadable { .. } => "store-unreadable",
        }
    }

    /// Whether it is open elsewhere, and nothing is wrong with it.
    pub fn is_in_use(&self) -> bool {
        match self {
            Self::Database(error) => matches!(**error, redb::Error::DatabaseAlreadyOpen),
            Self::Damaged { .. } | Self::Unreadable { .. } => false,
        }
    }

    /// How to go on without a damaged file, and what that costs; none of other failures.
    pub fn mend(&self) -> Option<String> {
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
