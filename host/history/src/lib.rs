//! History: what the mesh saw and decided, kept for some days, so that a change can
//! be tried on what really happened. Never what is owed to anybody: that is in the
//! audit trail. Here a crash may lose a minute, and what would slow callers down is
//! left out and counted.
//!
//! A record is any type that can be written as JSON, with a name for its kind:
//!
//! ```
//! use kgents_history::{History, Limits, Record, Told, read};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Stimulus { reflex: String, intensity: f32 }
//! impl Record for Stimulus { const KIND: &'static str = "stimulus/1"; }
//!
//! let dir = tempfile::tempdir()?;
//! let history = History::open(dir.path(), Limits::default(), || 1_764_000_000_000)?;
//! history.record(Stimulus { reflex: "back-off".into(), intensity: 0.9 });
//! history.close();
//! for told in read(dir.path())? {
//!     if let Told::Record(entry) = told? && let Some(stimulus) = entry.get::<Stimulus>() {
//!         assert_eq!(stimulus?.reflex, "back-off");
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Taking a note costs its caller some hundred nanoseconds and never a wait. What is
//! made of it, [`History::note`] does on the writer's thread.
//!
//! Two sorts are written: questions with what decided them (`kgents_mesh::routing`), and
//! what wakes reflexes: pheromones, requests, changes of agents' health
//! (`kgents_mesh::reflexes`).
//!
//! Reading order: [`record`] (a line of a file), [`secret`] (texts that can be
//! forgotten), `files` (how much is kept), `cpu_budget`, [`book`] (what the writer's
//! thread does), `queue`, [`history`] (how notes get there), [`reader`].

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
pub use reader::{Reader, Told, read};
pub use record::{Again, Entry, Id, Record};
pub use secret::{Sealed, Secrets};
pub use writer::Book;
