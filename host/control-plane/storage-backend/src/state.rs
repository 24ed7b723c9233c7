//! Finds the state of a data folder.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_audit::{Disk, FsDisk};
use kgents_storage_api::{Documents, Tables};
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::postgres::{Database, Phase, Settings};

/// The file in a data folder that names the database with its state.
pub const LINK_FILE: &str = "state.json";
/// The audit trail's subfolder.
const TRAIL: &str = "audit";
/// Either of these shows that a data folder holds a mesh.
const OWN_STATE: [&str; 2] = ["state.redb", "audit/vkey"];

/// The contents of [`LINK_FILE`]. It may hold a password, so it has no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Link {
    /// How to reach the database.
    #[serde(flatten)]
    pub settings: Settings,
    /// A random name of the data folder, which its copies have too.
    pub folder_id: String,
}

impl Link {
    /// Reads the link of a data folder; `None` if it keeps its own state.
    ///
    /// # Errors
    /// If the file is unreadable.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, Error> {
        let path = data_dir.join(LINK_FILE);
        let read = match std::fs::read(&path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        read.map_err(|error| Error::File {
            path,
            why: error.to_string(),
        })
    }

    /// Names the folder's `lock` on the running kernel at `address`, as `FOLDER_ID/…`. A replica that
    /// restarts gets the same name, and need not wait for its own lease. A copy gets another name.
    ///
    /// # Errors
    /// If the lock file cannot be examined.
    pub fn lock_id(&self, lock: &std::fs::File, address: IpAddr) -> std::io::Result<String> {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .or_else(|_| crate::postgres::random_id())?;
        let folder = &self.folder_id;
        let boot = boot.trim();
        let file = lock.metadata()?;
        Ok(format!(
            "{folder}/{boot}/{address}/{}/{}",
            file.dev(),
            file.ino()
        ))
    }

    /// Links a data folder to a database, durably.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(data_dir: &Path, settings: &Settings) -> Result<Self, Error> {
        let folder_id = match Self::read(data_dir) {
            Ok(Some(earlier)) => earlier.folder_id,
            _ => crate::postgres::random_id()?,
        };
        let link = Self {
            settings: settings.absolute()?,
            folder_id,
        };
        let path = data_dir.join(LINK_FILE);
        let json = serde_json::to_vec_pretty(&link).map_err(std::io::Error::from);
        json.and_then(|json| kgents_atomic_file::write(&path, &json, kgents_atomic_file::PRIVATE))
            .map_err(|error| Error::File {
                path,
                why: error.to_string(),
            })?;
        Ok(link)
    }
}

/// The state of a mesh. Cheap to clone.
#[derive(Clone)]
pub struct State {
    data_dir: PathBuf,
    database: Option<Database>,
}

impl State {
    /// The state in a data folder itself.
    pub fn in_folder(data_dir: &Path) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            database: None,
        }
    }

    /// The state in a database. `data_dir` holds only caches.
    pub fn in_database(data_dir: &Path, database: Database) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            database: Some(database),
        }
    }

    /// The state of a data folder, for a command: the folder's own, or that of its database. Blocks.
    ///
    /// # Errors
    /// If the folder is linked to a database that cannot be used.
    pub fn of(data_dir: &Path) -> Result<Self, Error> {
        let Some(link) = Link::read(data_dir)? else {
            return Ok(Self::in_folder(data_dir));
        };
        let database = Database::connect(&link.settings)?;
        database.require_active()?;
        Ok(Self::in_database(data_dir, database))
    }

    /// The state for a mesh that starts, whose caller holds the folder's lock. With `settings`, the
    /// folder is linked to that database, and an empty database gets a new mesh. Blocks.
    ///
    /// # Errors
    /// If the database cannot be used, or the folder holds a mesh of its own.
    pub fn for_mesh(data_dir: &Path, settings: Option<&Settings>) -> Result<Self, Error> {
        let link = Link::read(data_dir)?;
        let Some(chosen) = settings.or(link.as_ref().map(|link| &link.settings)) else {
            return Ok(Self::in_folder(data_dir));
        };
        if link.is_none() && OWN_STATE.iter().any(|name| data_dir.join(name).exists()) {
            return Err(Error::FolderInUse(data_dir.to_owned()));
        }
        let database = Database::connect(chosen)?;
        // A linked folder has had a mesh, so an empty database is a mistake and not a first start.
        if link.is_none() || database.phase()?.is_some() {
            database.migrate(Phase::Active)?;
        }
        database.require_active()?;
        Link::write(data_dir, chosen)?;
        Ok(Self::in_database(data_dir, database))
    }

    /// The data folder. With a database it holds only caches.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The database, if the state is in one.
    pub const fn database(&self) -> Option<&Database> {
        self.database.as_ref()
    }

    /// The documents, with the paths that they have in a data folder.
    pub fn documents(&self) -> Documents {
        self.database
            .as_ref()
            .map_or_else(|| self.data_dir.as_path().into(), Database::documents)
    }

    /// The tables of the database. A data folder has them in files, which their users open.
    pub fn tables(&self) -> Option<Arc<dyn Tables>> {
        self.database.as_ref().map(Database::tables)
    }

    /// The audit trail, for reading while a mesh may write it.
    pub fn trail(&self) -> Arc<dyn Disk> {
        match &self.database {
            Some(database) => database.trail(),
            None => Arc::new(FsDisk::read_only(&self.data_dir.join(TRAIL))),
        }
    }

    /// The audit trail, for its only writer. In a database, that is the leader. Blocks.
    ///
    /// # Errors
    /// If another process writes it, or it cannot be opened.
    pub fn writable_trail(&self) -> Result<Arc<dyn Disk>, kgents_audit::Error> {
        match &self.database {
            Some(database) => {
                let opened = database.writable_trail();
                Ok(opened
                    .map_err(|error| kgents_audit::Failure::new("open", database.place(), error))?)
            }
            None => Ok(Arc::new(FsDisk::open(&self.data_dir.join(TRAIL))?)),
        }
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.documents().fmt(f)
    }
}
