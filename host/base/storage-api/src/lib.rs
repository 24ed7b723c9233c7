//! Traits for storing bytes durably, so that the same code runs on a data folder and on PostgreSQL.
//! `kgents-storage-backend` chooses between those two, and `kgents-records` defines the rows.
//!
//! State has three forms: [`Documents`] that are replaced whole, rows in [`Tables`] that change in
//! atomic batches, and the audit trail's append-only files, whose trait is in the audit crate.
//!
//! Invariants:
//! - A write that returns `Ok` survives a crash. After an error it may or may not have happened.
//! - Every function blocks. With PostgreSQL that can last as long as the database's failover.

mod documents;
mod encrypted;
mod folder;
mod memory;
mod tables;

pub use documents::{DocumentStore, Documents};
pub use encrypted::{EncryptedRecords, random};
pub use memory::MemoryStore;
pub use tables::{Change, Rows, Table, Tables};
