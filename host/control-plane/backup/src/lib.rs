//! Backs up a running or stopped mesh, and restores it. All functions block.
//!
//! In reading order: `archive` (the file format), [`snapshots`] (copies of the open databases),
//! `mesh_folder`, `create` (a backup), `damage` and `set_aside` (damaged files),
//! `events`, `undone`, `kept` and `usage` (the changes that a restore
//! reverts and keeps), `restore`, `marker`, `swap` and `replaced` (putting an archive in place).
//! `owner` ties a data folder to one mesh.
//! [`transfer`] moves a mesh between its data folder and a database. [`unaudited`] gets offline commands
//! into the audit log.
//!
//! INVARIANT: an archive is crash-consistent. The databases are copied before the audit trail, so
//! the ledger's checkpoint is never ahead of the trail.
//!
//! INVARIANT: a restore changes nothing until it is confirmed, and a mesh never starts on a partial one.
//!
//! An archive holds every key, so no API serves it. A backup signals a running mesh through files in
//! its data folder, so only a process that can already read the keys can get one. Only the databases
//! need the mesh's help: the trail is append-only, and other files are replaced by renaming.

mod archive;
mod create;
mod damage;
mod error;
mod events;
mod exported_usage;
mod kept;
mod marker;
mod mesh_folder;
mod owner;
mod replaced;
mod restore;
mod set_aside;
pub mod snapshots;
mod swap;
pub mod transfer;
pub mod unaudited;
mod undone;
mod usage;

pub use archive::{Contents, Damaged, Header};
pub use create::{Backup, back_up, back_up_to_file};
pub use error::Error;
pub use kept::KeptChanges;
pub use marker::Marker;
pub use mesh_folder::{MeshFolder, last_mesh_folder, note_mesh_folder};
pub use owner::Owner;
pub use restore::{Plan, Restore, Target};
pub use swap::{check_not_awaiting_restore, check_not_interrupted, finish_restore};
pub use undone::RevertedChanges;
