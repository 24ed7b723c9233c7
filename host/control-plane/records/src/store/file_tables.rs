//! Tables in a redb file.

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use kgents_storage_api::{Change, Rows, Table, Tables};
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use redb::{
    Database, Key, ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition,
    TableHandle as _, Value, WriteTransaction,
};

use super::{CALLERS, Error, PHEROMONES, file, number_key};

/// Two tables have other types in the file than text keys and binary values.
const CALLERS_IN_FILE: TableDefinition<&str, &str> = TableDefinition::new(CALLERS.0);
const PHEROMONES_IN_FILE: TableDefinition<u64, &[u8]> = TableDefinition::new(PHEROMONES.0);

/// Reopening reads the whole file, so it waits for the space of a small commit. A commit that
/// fails leaves the disk full, so attempts do not repeat until more space is freed.
const REOPEN_FREE_BYTES_MIN: u64 = 32 * 1024;

/// Tables in a file that one process has open.
pub struct FileTables {
    /// Transactions hold the read lock. A scrub takes the write lock to replace the file.
    /// `None` after a failed attempt to reopen it.
    db: RwLock<Option<Database>>,
    /// Set once a commit finds the disk full. redb then fails everything until it is reopened.
    needs_reopening: AtomicBool,
    path: PathBuf,
    tables: &'static [Table],
}

const fn plain(table: Table) -> TableDefinition<'static, &'static str, &'static [u8]> {
    TableDefinition::new(table.0)
}

impl FileTables {
    /// Opens or creates the file, with these tables. A file left by a killed process is repaired.
    ///
    /// # Errors
    /// If the file cannot be opened, is corrupt, or is in use by another process.
    pub fn open(path: &Path, tables: &'static [Table]) -> Result<Self, Error> {
        let db = file::open(path, |db| {
            let write = db.begin_write()?;
            for table in tables {
                match *table {
                    CALLERS => drop(write.open_table(CALLERS_IN_FILE)?),
                    PHEROMONES => drop(write.open_table(PHEROMONES_IN_FILE)?),
                    table => drop(write.open_table(plain(table))?),
                }
            }
            Ok(write.commit()?)
        })?;
        Ok(Self {
            db: RwLock::new(Some(db)),
            needs_reopening: AtomicBool::new(false),
            path: path.canonicalize()?,
            tables,
        })
    }

    /// Locks the database for a transaction. Reopens it first if a full disk has room again.
    pub(super) fn database(&self) -> Result<MappedRwLockReadGuard<'_, Database>, Error> {
        let is_due = || {
            self.needs_reopening.load(Ordering::Acquire)
                && rustix::fs::statvfs(&self.path).is_ok_and(|disk| {
                    disk.f_bavail.saturating_mul(disk.f_frsize) >= REOPEN_FREE_BYTES_MIN
                })
        };
        if is_due() {
            let mut db = self.db.write();
            if is_due() {
                // The old handle holds the file's lock.
                *db = None;
                *db = Some(file::open(&self.path, |_| Ok(()))?);
                self.needs_reopening.store(false, Ordering::Release);
                tracing::info!("reopened the state store after a full disk");
            }
        }
        RwLockReadGuard::try_map(self.db.read(), Option::as_ref)
            .map_err(|_| io::Error::from(io::ErrorKind::StorageFull).into())
    }

    /// Copies the last commit to a file of the same name in `folder`. Writers wait only while the
    /// file's bytes are copied.
    ///
    /// A damaged file is copied as it is. redb verifies checksums only when it opens a file, so a copy
    /// of the rows would give the damage valid ones.
    pub fn copy_into(&self, folder: &Path) -> Result<(), Error> {
        let path = folder.join(self.path.file_name().unwrap_or_default());
        // Otherwise damage to the last commit would look like a torn write, which an open undoes.
        self.commit(&[])?;
        self.copy_bytes(&path)?;
        match file::open(&path, |_| Ok(())) {
            Err(Error::Damaged { .. }) => return self.copy_bytes(&path),
            checked => drop(checked?),
        }
        // Its free pages have deleted rows.
        fs::remove_file(&path)?;
        let copy = file::open(&path, |_| Ok(()))?;
        self.copy_all(&*self.database()?, &copy)
    }

    fn copy_bytes(&self, to: &Path) -> Result<(), Error> {
        let db = self.database()?;
        let no_commits = db.begin_write()?;
        fs::copy(&self.path, to)?;
        Ok(no_commits.abort()?)
    }

    /// The names of all tables in the file, including those that it was not opened with.
    pub fn table_names(&self) -> io::Result<Vec<String>> {
        self.read(|read| Ok(read.list_tables()?.map(|it| it.name().to_owned()).collect()))
    }

    /// Rewrites the file without deleted rows. redb neither clears free pages nor drops all of them
    /// when it compacts, so the live rows are copied to a new file, which replaces the old one.
    pub(super) fn scrub(&self) -> Result<(), Error> {
        drop(self.database()?);
        let mut db = self.db.write();
        let old = db
            .as_ref()
            .ok_or(io::Error::from(io::ErrorKind::StorageFull))?;
        let path = self.path.with_extension("copy");
        let replace = || -> Result<Database, Error> {
            file::make(&path)?;
            let copy = file::open(&path, |_| Ok(()))?;
            self.copy_all(old, &copy)?;
            fs::rename(&path, &self.path)?;
            Ok(copy)
        };
        *db = Some(replace().inspect_err(|_| drop(fs::remove_file(&path)))?);
        if let Some(folder) = self.path.parent() {
            File::open(folder)?.sync_all()?;
        }
        Ok(())
    }

    fn copy_all(&self, from: &Database, to: &Database) -> Result<(), Error> {
        let read = from.begin_read()?;
        let write = to.begin_write()?;
        for table in self.tables {
            match *table {
                CALLERS => copy_table(&read, &write, CALLERS_IN_FILE)?,
                PHEROMONES => copy_table(&read, &write, PHEROMONES_IN_FILE)?,
                table => copy_table(&read, &write, plain(table))?,
            }
        }
        Ok(write.commit()?)
    }

    fn read<T>(&self, work: impl FnOnce(&ReadTransaction) -> Result<T, Error>) -> io::Result<T> {
        let db = self.database().map_err(Error::into_io)?;
        let read = db.begin_read().map_err(io::Error::other)?;
        work(&read).map_err(Error::into_io)
    }
}

impl Tables for FileTables {
    /// Reads up to `count` rows that follow the key `after`, sorted by key.
    fn rows_after(&self, table: Table, after: Option<&str>, count: usize) -> io::Result<Rows> {
        let keys = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::<&str>::Unbounded,
        );
        self.read(|read| {
            let mut page = Rows::new();
            match table {
                CALLERS => {
                    let rows = read.open_table(CALLERS_IN_FILE)?;
                    for row in rows.range(keys)?.take(count) {
                        let (key, value) = row?;
                        page.push((key.value().into(), value.value().into()));
                    }
                }
                PHEROMONES => {
                    let rows = read.open_table(PHEROMONES_IN_FILE)?;
                    let after = after.map(number).transpose()?;
                    let numbers = (
                        after.map_or(Bound::Unbounded, Bound::Excluded),
                        Bound::<u64>::Unbounded,
                    );
                    for row in rows.range(numbers)?.take(count) {
                        let (key, value) = row?;
                        page.push((number_key(key.value()), value.value().into()));
                    }
                }
                table => {
                    let rows = read.open_table(plain(table))?;
                    for row in rows.range(keys)?.take(count) {
                        let (key, value) = row?;
                        page.push((key.value().into(), value.value().into()));
                    }
                }
            }
            Ok(page)
        })
    }

    fn get_many(&self, table: Table, keys: &[&str]) -> io::Result<Vec<Option<Vec<u8>>>> {
        self.read(|read| match table {
            CALLERS => {
                let rows = read.open_table(CALLERS_IN_FILE)?;
                keys.iter()
                    .map(|key| Ok(rows.get(*key)?.map(|row| row.value().into())))
                    .collect()
            }
            PHEROMONES => {
                let rows = read.open_table(PHEROMONES_IN_FILE)?;
                keys.iter()
                    .map(|key| Ok(rows.get(number(key)?)?.map(|row| row.value().into())))
                    .collect()
            }
            table => {
                let rows = read.open_table(plain(table))?;
                keys.iter()
                    .map(|key| Ok(rows.get(*key)?.map(|row| row.value().into())))
                    .collect()
            }
        })
    }

    fn scan(&self, table: Table, prefix: &str) -> io::Result<Rows> {
        fn starting_with(
            prefix: &str,
            rows: impl Iterator<Item = Result<(String, Vec<u8>), redb::StorageError>>,
        ) -> Result<Rows, Error> {
            let rows =
                rows.skip_while(|row| row.as_ref().is_ok_and(|(key, _)| key.as_str() < prefix));
            let rows = rows.take_while(|row| {
                row.as_ref()
                    .map_or(true, |(key, _)| key.starts_with(prefix))
            });
            Ok(rows.collect::<Result<_, _>>()?)
        }
        self.read(|read| match table {
            CALLERS => {
                let rows = read.open_table(CALLERS_IN_FILE)?;
                starting_with(
                    prefix,
                    rows.range(prefix..)?.map(|row| {
                        row.map(|(key, value)| (key.value().into(), value.value().into()))
                    }),
                )
            }
            PHEROMONES => {
                let rows = read.open_table(PHEROMONES_IN_FILE)?;
                starting_with(
                    prefix,
                    rows.iter()?.map(|row| {
                        row.map(|(key, value)| (number_key(key.value()), value.value().into()))
                    }),
                )
            }
            table => {
                let rows = read.open_table(plain(table))?;
                starting_with(
                    prefix,
                    rows.range(prefix..)?.map(|row| {
                        row.map(|(key, value)| (key.value().into(), value.value().into()))
                    }),
                )
            }
        })
    }

    fn commit(&self, changes: &[Change]) -> io::Result<()> {
        let db = self.database().map_err(Error::into_io)?;
        let commit = || -> Result<(), Error> {
            let write = db.begin_write()?;
            for run in changes.chunk_by(|a, b| a.table == b.table) {
                apply(&write, run)?;
            }
            Ok(write.commit()?)
        };
        commit().map_err(Error::into_io).inspect_err(|error| {
            if error.kind() == io::ErrorKind::StorageFull {
                self.needs_reopening.store(true, Ordering::Release);
            }
        })
    }
}

/// Applies changes to one table.
fn apply(write: &WriteTransaction, changes: &[Change]) -> Result<(), Error> {
    match changes.first().map(|change| change.table) {
        None => {}
        Some(CALLERS) => {
            let mut rows = write.open_table(CALLERS_IN_FILE)?;
            for Change { key, value, .. } in changes {
                match value {
                    Some(value) => rows.insert(key.as_str(), &*String::from_utf8_lossy(value))?,
                    None => rows.remove(key.as_str())?,
                };
            }
        }
        Some(PHEROMONES) => {
            let mut rows = write.open_table(PHEROMONES_IN_FILE)?;
            for Change { key, value, .. } in changes {
                match value {
                    Some(value) => rows.insert(number(key)?, value.as_slice())?,
                    None => rows.remove(number(key)?)?,
                };
            }
        }
        Some(table) => {
            let mut rows = write.open_table(plain(table))?;
            for Change { key, value, .. } in changes {
                match value {
                    Some(value) => rows.insert(key.as_str(), value.as_slice())?,
                    None => rows.remove(key.as_str())?,
                };
            }
        }
    }
    Ok(())
}

fn number(key: &str) -> io::Result<u64> {
    key.parse().map_err(io::Error::other)
}

fn copy_table<K: Key + 'static, V: Value + 'static>(
    read: &ReadTransaction,
    write: &WriteTransaction,
    table: TableDefinition<K, V>,
) -> Result<(), Error> {
    let mut copy = write.open_table(table)?;
    for row in read.open_table(table)?.iter()? {
        let (key, value) = row?;
        copy.insert(key.value(), value.value())?;
    }
    Ok(())
}
