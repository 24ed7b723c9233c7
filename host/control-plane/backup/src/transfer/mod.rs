//! Moves a mesh between its data folder and PostgreSQL.
//!
//! In reading order: `layout` (the entries of a data folder), `storage` (one interface to both
//! places), `copy` (copies and compares), `leadership`, the two directions, `live` (for backups), and
//! `repair`, which also must be the only writer.
//!
//! INVARIANT: while a folder's entries are moved, it is linked to the database, so it cannot run a
//! mesh of its own. The change of the database's phase is the one step that moves the mesh.
//!
//! INVARIANT: before that step, the database records which folder takes part. So only that folder
//! can complete an interrupted transfer.

mod copy;
mod export;
mod import;
mod layout;
mod leadership;
mod live;
mod repair;
mod storage;

use std::path::PathBuf;

use kgents_audit::Head;

pub use export::{REPLACED_MESH_FILES, Source, export};
pub use import::import;
pub(crate) use layout::RESOURCES_FILE;
pub use layout::unfinished;
pub(crate) use live::{copy_live_tables, stored_configuration};
pub use repair::{Repair, repair_log};
pub(crate) use storage::RESOURCES;

/// The result of a transfer.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The audit trail that both places have.
    pub trail: TrailSummary,
    /// The folder that keeps the old state without its keys, after an import.
    pub replaced: Option<PathBuf>,
    /// The files of the mesh folder that an export has changed to the stored configuration.
    pub mesh_files: Vec<PathBuf>,
}

/// A verified audit trail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrailSummary {
    /// The last checkpoint, with its number of records and their Merkle root.
    pub head: Option<Head>,
    /// The number of later records, which a killed mesh had not signed yet.
    pub unsigned: u64,
}
