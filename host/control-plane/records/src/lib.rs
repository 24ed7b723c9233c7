//! The records that the nucleus stores. [`store`] has its typed tables, and [`chains`] the
//! delegation chains of open tasks. [`journal`] appends audit records and applies their effects on
//! budgets, [`tasks`] and chains; the audit log is the source of truth for all three.
//!
//! This crate defines what is stored, over the traits of `kgents-storage-api`.
//! `kgents-storage-backend` decides where: in PostgreSQL, or in the data folder, whose tables are
//! the redb file of [`store::FileTables`].
//!
//! Design:
//! - redb is one file, pure Rust and crash-safe, with no compaction thread. A call waits for it
//!   only to store a task that a stream announces, or restrictions that no audit record holds.

pub mod chains;
pub mod journal;
pub mod store;
pub mod tasks;
