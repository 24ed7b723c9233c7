//! Reads a database for a backup, while its leader writes.

use std::io;
use std::path::Path;

use kgents_config::snapshot::Snapshot;
use kgents_storage_api::Table;
use kgents_storage_backend::postgres::Database;

use super::copy::for_each_page;
use super::storage::{Folder, Storage as _, tables, unavailable};
use crate::error::Error;

const CONFIGURATION: Table = Table("configuration/1");
/// Has the ledger's checkpoint, and the registry's revision.
const META: Table = Table("meta/1");
const REVISION: &str = "revision";

/// The stored files of the mesh folder, if there are any.
pub(crate) fn stored_configuration(database: &Database) -> Result<Option<Snapshot>, Error> {
    let row = database.tables().get(CONFIGURATION, "files");
    let decode = |row: Vec<u8>| postcard::from_bytes(&row).map_err(io::Error::other);
    row.and_then(|row| row.map(decode).transpose())
        .map_err(unavailable)
}

/// Copies the tables to files in `dir`.
pub(crate) fn copy_live_tables(database: &Database, dir: &Path) -> Result<(), Error> {
    let mut folder = Folder::create(dir)?;
    // INVARIANT: the checkpoint is read first, so a replay from it adds what other tables lack.
    for table in std::iter::once(META).chain(tables().filter(|table| *table != META)) {
        for_each_page(database, table, |rows| {
            let changes = rows.into_iter().map(|(key, value)| table.put(key, value));
            folder.commit(table, &changes.collect::<Vec<_>>())
        })?;
    }
    // No card may be newer than the registry.
    let revision = database.tables().get(META, REVISION).map_err(unavailable)?;
    folder.commit(META, &[META.change(REVISION, revision)])
}
