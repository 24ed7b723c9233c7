//! One interface to the whole state of a mesh, in a data folder or in a database.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_audit::{Disk, FsDisk};
use kgents_config::paths::STATE_FILE;
use kgents_records::store::{FileTables, Store, TABLES};
use kgents_storage_api::{Change, Documents, Rows, Table, Tables as _};
use kgents_storage_backend::postgres::Database;

use super::layout::{self, AUDIT, RESOURCES_FILE};
use crate::archive::create_private_dir;
use crate::error::{Error, cannot};

/// The table of the Kubernetes resources, by `KIND NAMESPACE/NAME`.
pub(crate) const RESOURCES: Table = Table("resources/1");
/// The files with tables, and the tables of each.
const TABLE_FILES: [(&str, &[Table]); 2] = [(STATE_FILE, &TABLES), (RESOURCES_FILE, &[RESOURCES])];
/// The cache of embeddings, which stays in the state file if it cannot be migrated.
const OLD_VECTORS: &str = "vectors/1";
/// A row has up to 256 KiB, and most have under 200 bytes.
const PAGE_ROWS: usize = 200;

/// All tables of a mesh.
pub(super) fn tables() -> impl Iterator<Item = Table> {
    TABLE_FILES
        .into_iter()
        .flat_map(|(_, tables)| tables.iter().copied())
}

pub(super) trait Storage {
    fn document_paths(&self) -> Result<Vec<String>, Error>;
    fn read_document(&self, path: &str) -> Result<Option<Vec<u8>>, Error>;
    fn write_document(&self, path: &str, bytes: &[u8]) -> Result<(), Error>;
    /// The rows that follow the key `after`, in the storage's own order. Empty at the end.
    fn page(&self, table: Table, after: Option<&str>) -> Result<Rows, Error>;
    fn commit(&mut self, table: Table, changes: &[Change]) -> Result<(), Error>;
    fn trail_names(&self) -> Result<Vec<String>, Error>;
    fn read_trail(&self) -> Arc<dyn Disk>;
    fn write_trail(&self) -> Result<Arc<dyn Disk>, Error>;
}

/// A locked data folder, or a folder with the same layout.
pub(super) struct Folder {
    dir: PathBuf,
    /// The files with tables that exist.
    files: Vec<(&'static [Table], FileTables)>,
}

impl Folder {
    /// Opens the state in a folder, and fails if a database could not hold all of it.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        layout::state_files(dir)?;
        let mut files = Vec::new();
        for (name, tables) in TABLE_FILES {
            let path = dir.join(name);
            if !path.exists() {
                continue;
            }
            if name == STATE_FILE {
                // This migrates the file of an earlier release.
                Store::open(&path).map_err(unusable(&path))?;
            }
            let file = FileTables::open(&path, tables).map_err(unusable(&path))?;
            let is_known =
                |name: &String| name == OLD_VECTORS || tables.iter().any(|table| table.0 == name);
            let found = file.table_names().map_err(cannot("read", &path))?;
            if !found.iter().all(is_known) {
                let why = "it has a table that this version of kgents does not know";
                return Err(Error::Unsupported { path, why });
            }
            files.push((tables, file));
        }
        Ok(Self {
            dir: dir.to_owned(),
            files,
        })
    }

    /// Creates a folder with an empty state file.
    pub fn create(dir: &Path) -> Result<Self, Error> {
        create_private_dir(dir)
            .and_then(|()| kgents_atomic_file::sync_parent(dir))
            .map_err(cannot("create", dir))?;
        let mut folder = Self {
            dir: dir.to_owned(),
            files: Vec::new(),
        };
        folder.add_file(STATE_FILE, &TABLES)?;
        Ok(folder)
    }

    fn add_file(&mut self, name: &str, tables: &'static [Table]) -> Result<(), Error> {
        let path = self.dir.join(name);
        let file = FileTables::open(&path, tables).map_err(unusable(&path))?;
        self.files.push((tables, file));
        Ok(())
    }

    fn file(&self, table: Table) -> Option<&FileTables> {
        self.files
            .iter()
            .find_map(|(tables, file)| tables.contains(&table).then_some(file))
    }
}

fn unusable(path: &Path) -> impl Fn(kgents_records::store::Error) -> Error + use<> {
    let failed = cannot("open", path);
    move |error| {
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        failed(io::Error::other(cause.unwrap_or_else(|| error.to_string())))
    }
}

impl Storage for Folder {
    fn document_paths(&self) -> Result<Vec<String>, Error> {
        let mut paths = layout::state_files(&self.dir)?;
        paths.retain(|path| layout::is_document(path));
        Ok(paths)
    }

    fn read_document(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        let read = Documents::from(&self.dir).read(path);
        read.map_err(cannot("read", &self.dir.join(path)))
    }

    fn write_document(&self, path: &str, bytes: &[u8]) -> Result<(), Error> {
        let write = || {
            let mut folder = self.dir.clone();
            for part in Path::new(path).parent().into_iter().flatten() {
                folder.push(part);
                if !folder.exists() {
                    create_private_dir(&folder)?;
                    kgents_atomic_file::sync_parent(&folder)?;
                }
            }
            Documents::from(&self.dir).write(path, bytes)
        };
        write().map_err(cannot("write", &self.dir.join(path)))
    }

    fn page(&self, table: Table, after: Option<&str>) -> Result<Rows, Error> {
        let Some(file) = self.file(table) else {
            return Ok(Rows::new());
        };
        let page = file.rows_after(table, after, PAGE_ROWS);
        page.map_err(cannot("read the tables in", &self.dir))
    }

    fn commit(&mut self, table: Table, changes: &[Change]) -> Result<(), Error> {
        for (name, tables) in TABLE_FILES {
            if tables.contains(&table) && self.file(table).is_none() {
                self.add_file(name, tables)?;
            }
        }
        let file = self.file(table);
        file.ok_or_else(|| io::Error::other("unknown table"))
            .and_then(|file| file.commit(changes))
            .map_err(cannot("write the tables in", &self.dir))
    }

    fn trail_names(&self) -> Result<Vec<String>, Error> {
        let paths = layout::state_files(&self.dir)?;
        let names = paths.iter().filter_map(|path| layout::trail_name(path));
        Ok(names.map(str::to_owned).collect())
    }

    fn read_trail(&self) -> Arc<dyn Disk> {
        Arc::new(FsDisk::read_only(&self.dir.join(AUDIT)))
    }

    fn write_trail(&self) -> Result<Arc<dyn Disk>, Error> {
        Ok(Arc::new(FsDisk::open(&self.dir.join(AUDIT))?))
    }
}

/// Converts the error of a statement.
pub(super) fn unavailable(error: io::Error) -> Error {
    Error::State(error.into())
}

impl Storage for Database {
    fn document_paths(&self) -> Result<Vec<String>, Error> {
        Database::document_paths(self).map_err(unavailable)
    }

    fn read_document(&self, path: &str) -> Result<Option<Vec<u8>>, Error> {
        self.documents().read(path).map_err(unavailable)
    }

    fn write_document(&self, path: &str, bytes: &[u8]) -> Result<(), Error> {
        self.documents().write(path, bytes).map_err(unavailable)
    }

    fn page(&self, table: Table, after: Option<&str>) -> Result<Rows, Error> {
        self.rows_after(table, after, PAGE_ROWS)
            .map_err(unavailable)
    }

    fn commit(&mut self, _table: Table, changes: &[Change]) -> Result<(), Error> {
        self.tables().commit(changes).map_err(unavailable)
    }

    fn trail_names(&self) -> Result<Vec<String>, Error> {
        self.trail().list().map_err(unavailable)
    }

    fn read_trail(&self) -> Arc<dyn Disk> {
        self.trail()
    }

    fn write_trail(&self) -> Result<Arc<dyn Disk>, Error> {
        self.writable_trail().map_err(unavailable)
    }
}
