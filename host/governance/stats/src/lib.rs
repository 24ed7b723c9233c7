//! Totals of calls, tokens and cost over time, derived from the audit trail.
//!
//! In reading order: `call` (what an event adds, and under which key), `totals` (sums and latencies),
//! `keys` and `day` (one UTC day of totals, with its limits), `counter` (reads the trail, and stores
//! the days), `range` and `selection` (the question), `summary` and `listing` (the answers), and
//! `model` (their form in the API).
//!
//! Invariants:
//! - Each call is in exactly one bucket of one day. A limit merges buckets or keys, and drops no call.
//! - Tokens and cost are counted as the compliance report counts them.
//! - The stored days are a cache. If one is missing or damaged, or belongs to another trail, all are
//!   counted again.
//! - Nothing here reads an event's data subject, task or resource.

mod call;
mod counter;
mod day;
mod error;
mod keys;
mod listing;
mod model;
mod page;
mod range;
mod selection;
mod summary;
mod totals;

pub use counter::Counter;
pub use error::Error;
pub use model::{CallList, Figures, Labels, ListedCall, Row, Series, Stats};
pub use selection::Viewer;
