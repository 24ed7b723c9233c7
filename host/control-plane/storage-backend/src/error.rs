//! Why the state cannot be opened.

use std::path::PathBuf;

/// The state cannot be opened. No message has the database's password.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database's URL is invalid, for this reason.
    #[error("invalid database URL: {0}")]
    Url(String),
    /// A file cannot be used: one that the URL names, or the link to the database.
    #[error("cannot use `{}`: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The file of the state key is unusable.
    #[error("cannot use `{}`: {why}", path.display())]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// A cache with callers' content cannot be deleted.
    #[error("cannot clear `{}`, which may hold erased data: {why}", path.display())]
    Cache {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The database cannot be reached, or refuses a statement.
    #[error(transparent)]
    Database(#[from] std::io::Error),
    /// The database has no mesh.
    #[error("the database {0} holds no mesh")]
    Empty(String),
    /// The database was encrypted with another key.
    #[error("the state key is not the one of the mesh in {0}")]
    WrongKey(String),
    /// A later version has changed the schema in a way that this one cannot use.
    #[error("the database {0} needs a later version of kgents")]
    TooNew(String),
    /// An import into the database has not finished.
    #[error("the import into {0} has not finished")]
    Importing(String),
    /// The mesh has moved from the database to a data folder.
    #[error("the mesh in {0} was exported to a data folder")]
    Exported(String),
    /// The data folder holds a mesh of its own.
    #[error("the data folder `{}` holds a mesh of its own", .0.display())]
    FolderInUse(PathBuf),
}

impl Error {
    /// The stable code.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Url(_) => "STATE_URL",
            Self::File { .. } | Self::KeyFile { .. } | Self::Cache { .. } => "STATE_FILE",
            Self::Database(_) => "STATE_UNAVAILABLE",
            Self::Empty(_) => "STATE_EMPTY",
            Self::WrongKey(_) => "STATE_KEY",
            Self::TooNew(_) => "STATE_TOO_NEW",
            Self::Importing(_) => "STATE_IMPORTING",
            Self::Exported(_) => "STATE_EXPORTED",
            Self::FolderInUse(_) => "STATE_IN_FOLDER",
        }
    }

    /// How to fix it.
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Url(_) => {
                "write postgres://USER:PASSWORD@HOST[:PORT][,HOST…]/DATABASE, and percent-encode special characters"
            }
            Self::Cache { .. } => "delete it; it is only a cache",
            Self::File { .. } => "check the file, its permissions, and the free space on its disk",
            Self::KeyFile { .. } => {
                "correct the file; `openssl rand -base64 32` makes a new state key"
            }
            Self::Database(_) => {
                "check the database, the URL, and the user's password and rights (commands use the URL that the last `kgents up --state` saved); for a private CA add `?sslrootcert=FILE`, and for a server without TLS `?sslmode=disable`"
            }
            Self::Empty(_) => {
                "start the mesh with `kgents up --state`, or run `kgents state import`"
            }
            Self::WrongKey(_) => "give every replica the same --state-key file",
            Self::TooNew(_) => "upgrade this replica",
            Self::Importing(_) => "wait for `kgents state import`, or run it again",
            Self::Exported(_) => {
                "start the mesh on that folder, or import the folder into an empty database"
            }
            Self::FolderInUse(_) => {
                "move it to the database with `kgents state import`, or use another folder with --data"
            }
        }
    }
}
