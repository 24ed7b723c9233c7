//! A best-effort log of the mesh's inputs and decisions, kept for some days so that a change
//! can be replayed against real traffic. Anything that must be durable belongs in the audit
//! log: here a crash may lose a minute, and records that would slow callers down are dropped
//! and counted.
//!
//! A record is any type that can be written as JSON, with a name for its kind:
//!
//! ```
//! use kgents_history::{History, Limits, Record, HistoryLine, read};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Stimulus { reflex: String, intensity: f32 }
//! impl Record for Stimulus { const KIND: &'static str = "stimulus/1"; }
//!
//! let dir = tempfile::tempdir()?;
//! let history = History::open(dir.path(), Limits::default(), || 1_764_000_000_000)?;
//! history.record(Stimulus { reflex: "back-off".into(), intensity: 0.9 });
//! history.close();
//! for line in read(dir.path())? {
//!     if let HistoryLine::Record(entry) = line? && let Some(stimulus) = entry.get::<Stimulus>() {
//!         assert_eq!(stimulus?.reflex, "back-off");
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Submitting a record takes a few hundred nanoseconds and never blocks: the closure given to
//! [`History::note`] runs on the writer thread.
//!
//! The mesh records routed questions with their evidence, and reflex triggers: pheromones,
//! requests and health changes.
//!
//! In reading order: [`record`] (file format), [`secret`] (erasable text), `files` (retention),
//! `cpu_budget`, [`writer`], `queue`, [`history`] (the handle), [`reader`].
//!
//! Design:
//! - The files are plain JSON lines, because another process reads them while the mesh runs.
//! - A question is stored with the evidence of every routing stage, and with what the model returns
//!   if the chosen agent is excluded. That lets a replay try another threshold without the text.
//!   Vectors are not stored, since they reveal the text.
//! - Pheromones are stored when emitted, not when sensed, and a reflex's reactions are not
//!   stored. Both can be recomputed.

mod counters;
mod cpu_budget;
mod files;
pub mod history;
mod queue;
pub mod reader;
pub mod record;
pub mod secret;
pub mod writer;

pub use counters::Counts;
pub use files::Limits;
pub use history::History;
pub use reader::{HistoryLine, Reader, read};
pub use record::{Again, Entry, Id, Record};
pub use secret::{Sealed, Secrets};
pub use writer::Writer;
