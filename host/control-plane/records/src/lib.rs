//! Durable state of the nucleus. [`store`] is the redb database. [`journal`] appends audit
//! records and applies their effects on budgets and [`tasks`]; the audit log is the source of
//! truth for both.
//!
//! Design:
//! - redb is one file, pure Rust and crash-safe, with no compaction thread. It is never on the
//!   request path.

pub mod chains;
pub mod journal;
pub mod store;
pub mod tasks;
